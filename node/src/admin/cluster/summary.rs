//! What tables and JSON conclude from the reports of all nodes.

use std::collections::{BTreeMap, BTreeSet};
use weir_admission::lean::IntoTree as _;
use weir_proto::v1 as wire;

/// One shard, combined from the reports of all nodes.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct ShardView {
    /// The node that leads the shard with a quorum, as far as the reports tell.
    pub leader: Option<u64>,
    /// The newest term that a replica reports.
    pub term: u64,
    /// Node to applied index.
    pub applied: BTreeMap<u64, u64>,
    /// Number of targets.
    pub targets: u64,
    /// Version of the rules at the replica that is furthest.
    pub rules: u32,
    /// A voter did not answer, or its peers refuse it.
    pub degraded: bool,
    /// Replicas that applied the same entries have different states.
    pub diverged: bool,
}

impl ShardView {
    /// Combines what the nodes in `status` report of a shard.
    pub fn of(status: &wire::StatusResponse, shard: u32) -> ShardView {
        let groups: Vec<(u64, &wire::GroupStatus)> = status
            .nodes
            .iter()
            .filter_map(|node| {
                let group = node.groups.iter().find(|group| group.shard == shard)?;
                Some((node.node_id, group))
            })
            .collect();
        let term = groups
            .iter()
            .map(|(_, group)| group.term)
            .max()
            .unwrap_or(0);
        let newest = || groups.iter().filter(|(_, group)| group.term == term);
        // A node's report about itself takes precedence. Other reports count only if the leader did not answer.
        let answered = |leader: &u64| groups.iter().any(|(node, _)| node == leader);
        let leader = newest()
            .find(|(node, group)| leads_itself(*node, group))
            .map(|(node, _)| *node)
            .or_else(|| {
                newest()
                    .map(|(_, group)| group.leader)
                    .find(|leader| *leader != 0 && !answered(leader))
            });
        let mut digests: BTreeMap<u64, BTreeSet<&str>> = BTreeMap::new();
        for (_, group) in groups.iter().filter(|(_, group)| !group.digest.is_empty()) {
            digests
                .entry(group.applied_index)
                .or_default()
                .insert(&group.digest);
        }
        // Replicas that lag, or that were left behind by a move, know earlier voters.
        let furthest = groups.iter().max_by_key(|(_, group)| group.applied_index);
        let mut voters = furthest.iter().flat_map(|(_, group)| &group.voters);
        ShardView {
            leader,
            term,
            applied: groups
                .iter()
                .map(|(node, group)| (*node, group.applied_index))
                .into_tree(),
            targets: groups
                .iter()
                .map(|(_, group)| group.targets)
                .max()
                .unwrap_or(0),
            rules: groups
                .iter()
                .map(|(_, group)| group.rules)
                .fold(1, u32::max),
            degraded: voters.any(|voter| {
                !answered(voter) || is_refused(status, *voter) || is_cut_off(status, *voter, leader)
            }),
            diverged: digests.values().any(|digests| digests.len() > 1),
        }
    }

    /// The most urgent thing to say of the shard: `REPLICAS DIFFER`, `no leader`, `degraded` or `ok`.
    pub fn state(&self) -> &'static str {
        if self.diverged {
            "REPLICAS DIFFER"
        } else if self.leader.is_none() {
            "no leader"
        } else if self.degraded {
            "degraded"
        } else {
            "ok"
        }
    }
}

/// True if too many peers refuse the node for it to be of any use to its shards.
fn is_refused(status: &wire::StatusResponse, node: u64) -> bool {
    let found = status.nodes.iter().find(|one| one.node_id == node);
    found.is_some_and(|found| is_shut_out(found.refused_by.len(), status.nodes.len()))
}

/// True if a shard's leader cannot connect to this voter, which therefore gets no entries.
fn is_cut_off(status: &wire::StatusResponse, voter: u64, leader: Option<u64>) -> bool {
    let voter = status.nodes.iter().find(|it| it.node_id == voter);
    voter
        .zip(leader)
        .is_some_and(|(voter, leader)| voter.unreachable_from.contains(&leader))
}

/// True if the node leads the shard with a quorum: a leader that lost its quorum reports no leader.
pub fn leads_itself(node: u64, group: &wire::GroupStatus) -> bool {
    group.role() == wire::GroupRole::Leader && group.leader == node
}

/// The oldest rules in force in any shard of which a replica answered.
pub fn rules_in_force(status: &wire::StatusResponse) -> Option<u32> {
    let shards = (0..status.shards).map(|shard| ShardView::of(status, shard));
    shards
        .filter(|it| !it.applied.is_empty())
        .map(|it| it.rules)
        .min()
}

/// The feature level of the cluster. Programs that report no level have levels 1 and 2, which are the versions of their rules.
pub fn feature_level(status: &wire::StatusResponse) -> u32 {
    let reported = status.nodes.iter().map(|node| node.feature_level);
    reported.chain(rules_in_force(status)).fold(1, u32::max)
}

/// True if the peers that accept this node are too few for a quorum. A single refusal means less: the peer itself may
/// be misconfigured.
pub fn is_shut_out(refused_by: usize, members: usize) -> bool {
    let quorum = members / 2 + 1;
    members.saturating_sub(refused_by) < quorum
}

/// The nodes that have replicas, and so may come to send notices, but say that they have no webhook.
pub fn without_webhook(nodes: &[wire::NodeStatus]) -> Vec<u64> {
    let is_lacking =
        |it: &&wire::NodeStatus| it.has_webhook == Some(false) && !it.groups.is_empty();
    nodes
        .iter()
        .filter(is_lacking)
        .map(|it| it.node_id)
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_is_shut_out_if_it_can_be_part_of_no_quorum() {
        let members_and_least = [
            (1, None),
            (2, Some(1)),
            (3, Some(2)),
            (4, Some(2)),
            (5, Some(3)),
        ];
        for (members, least) in members_and_least {
            let first = (0..members).find(|refused_by| is_shut_out(*refused_by, members));
            assert_eq!(first, least, "of {members}");
        }
    }
}
