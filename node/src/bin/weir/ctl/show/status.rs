//! The output of `status`.

use super::{blocked, json, json_text, lines, span, table};
use crate::ctl::Form;
use std::collections::{BTreeMap, BTreeSet};
use weir_node::exit::Exit;
use weir_node::health::is_shut_out;
use weir_node::plural::{counted, named};
use weir_proto::v1 as wire;
use weir_raft::FeatureLevel;

/// A status is a success only if every shard can be used and its replicas agree.
pub(in crate::ctl) fn status_exit(status: &wire::StatusResponse) -> Exit {
    let shards = || (0..status.shards).map(|shard| ShardView::of(status, shard));
    if shards().any(|shard| shard.leader.is_none()) {
        Exit::Unavailable
    } else if shards().any(|shard| shard.diverged) {
        Exit::Failed
    } else {
        Exit::Success
    }
}

/// Nodes and shards.
pub(in crate::ctl) fn status(status: &wire::StatusResponse, form: Form) -> String {
    match form {
        Form::Json => json_text(&as_json(status)),
        Form::Table => {
            let nodes = counted(status.nodes.len(), "node");
            let shards = counted(status.shards, "shard");
            format!(
                "cluster {}, {nodes}, {shards}\n{}\n{}\n\n{}\n{}",
                status.cluster_id,
                rules_line(status),
                level_line(status),
                nodes_table(status),
                shards_table(status)
            ) + &blocked::among_nodes(&status.nodes)
        }
    }
}

fn as_json(status: &wire::StatusResponse) -> serde_json::Value {
    let shards = (0..status.shards).map(|shard| {
        let view = ShardView::of(status, shard);
        serde_json::json!({
            "shard": shard,
            "leader": view.leader,
            "term": view.term,
            "targets": view.targets,
            "rules": view.rules,
            "state": view.state(),
        })
    });
    serde_json::json!({
        "cluster_id": status.cluster_id,
        "feature_level": feature_level(status),
        "nodes": status.nodes.iter().map(json::node).collect::<Vec<_>>(),
        "shards": shards.collect::<Vec<_>>(),
    })
}

/// The oldest rules in force in any shard of which a replica answered.
fn rules_in_force(status: &wire::StatusResponse) -> Option<u32> {
    let shards = (0..status.shards).map(|shard| ShardView::of(status, shard));
    shards
        .filter(|it| !it.applied.is_empty())
        .map(|it| it.rules)
        .min()
}

/// Programs that report no level have levels 1 and 2, which are the versions of their rules.
fn feature_level(status: &wire::StatusResponse) -> u32 {
    let reported = status.nodes.iter().map(|node| node.feature_level);
    reported.chain(rules_in_force(status)).fold(1, u32::max)
}

/// The feature level, and what a higher one waits for.
fn level_line(status: &wire::StatusResponse) -> String {
    let level = feature_level(status);
    let highest = status.nodes.iter().map(|node| node.feature_level_max).max();
    let Some(highest) = highest.filter(|it| *it > level.max(FeatureLevel::REPLY_WINDOWS.0)) else {
        return format!("feature level {level}");
    };
    match behind(status, |node| node.feature_level_max < highest) {
        Some(behind) => format!("feature level {level}; level {highest} waits for {behind}"),
        None => format!("feature level {level}; `weir ctl upgrade` raises it to {highest}"),
    }
}

/// Names the nodes that are too old or refused, if any.
fn behind(
    status: &wire::StatusResponse,
    is_too_old: impl Fn(&wire::NodeStatus) -> bool,
) -> Option<String> {
    let behind = status
        .nodes
        .iter()
        .filter(|node| is_too_old(node) || !node.refused_by.is_empty());
    let behind: Vec<u64> = behind.map(|node| node.node_id).collect();
    (!behind.is_empty()).then(|| named("node", &behind))
}

/// The rules in force, and the nodes that newer ones wait for.
fn rules_line(status: &wire::StatusResponse) -> String {
    let level = FeatureLevel(feature_level(status));
    let in_force = rules_in_force(status).unwrap_or(level.rules().number());
    // Shards switch to no later rules by themselves.
    let allowed = level.max(FeatureLevel::REPLY_WINDOWS).rules().number();
    let newest = status
        .nodes
        .iter()
        .map(|node| node.newest_rules.min(allowed))
        .max();
    let Some(newest) = newest.filter(|newest| *newest > in_force) else {
        return format!("rules version {in_force}");
    };
    match behind(status, |node| node.newest_rules < newest) {
        Some(behind) => format!("rules version {in_force}; version {newest} waits for {behind}"),
        None => format!("rules version {in_force}, switching to {newest}"),
    }
}

fn nodes_table(status: &wire::StatusResponse) -> String {
    let mut table = table(&[
        "NODE", "CLIENTS", "PEERS", "STATE", "VERSION", "UP", "LEADS",
    ]);
    for node in &status.nodes {
        let id = node.node_id.to_string();
        let leads = node
            .groups
            .iter()
            .filter(|group| leads_itself(node.node_id, group))
            .count();
        let (state, version, up, leads) = if node.reachable {
            (
                node_state(node),
                version(node),
                span(node.uptime_us),
                leads.to_string(),
            )
        } else {
            ("no answer".into(), "-".into(), "-".into(), "-".into())
        };
        table.add_row([
            &id,
            &node.address,
            &node.peer_address,
            &state,
            &version,
            &up,
            &leads,
        ]);
    }
    lines(&table)
}

/// As `--version` prints it. Older programs tell no commit.
fn version(node: &wire::NodeStatus) -> String {
    if node.commit.is_empty() {
        node.version.clone()
    } else {
        format!("{} ({})", node.version, node.commit)
    }
}

fn node_state(node: &wire::NodeStatus) -> String {
    match (node.refused_by.is_empty(), node.drained) {
        (false, _) => format!("refused by {}", named("node", &node.refused_by)),
        (true, _) if !node.unreachable_from.is_empty() => blocked::state(&node.unreachable_from),
        (true, true) => "drained".to_owned(),
        (true, false) => "up".to_owned(),
    }
}

/// True if the node leads the shard with a quorum: a leader that lost its quorum reports no leader.
fn leads_itself(node: u64, group: &wire::GroupStatus) -> bool {
    group.role() == wire::GroupRole::Leader && group.leader == node
}

fn shards_table(status: &wire::StatusResponse) -> String {
    let mut table = table(&["SHARD", "LEADER", "TERM", "APPLIED", "TARGETS", "STATE"]);
    for shard in 0..status.shards {
        let view = ShardView::of(status, shard);
        let applied: Vec<String> = view
            .applied
            .iter()
            .map(|(node, index)| format!("{node}:{index}"))
            .collect();
        let leader = view.leader.map_or("-".into(), |leader| leader.to_string());
        table.add_row([
            shard.to_string(),
            leader,
            view.term.to_string(),
            if applied.is_empty() {
                "-".into()
            } else {
                applied.join(" ")
            },
            view.targets.to_string(),
            view.state().to_owned(),
        ]);
    }
    lines(&table)
}

/// One shard, combined from the reports of all nodes.
pub(super) struct ShardView {
    pub(super) leader: Option<u64>,
    pub(super) term: u64,
    /// Node to applied index.
    pub(super) applied: BTreeMap<u64, u64>,
    pub(super) targets: u64,
    /// Version of the rules at the replica that is furthest.
    pub(super) rules: u32,
    /// A voter did not answer, or its peers refuse it.
    degraded: bool,
    /// Replicas that applied the same entries have different states.
    diverged: bool,
}

impl ShardView {
    pub(super) fn of(status: &wire::StatusResponse, shard: u32) -> ShardView {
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
                .collect(),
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
                !answered(voter)
                    || is_refused(status, *voter)
                    || blocked::is_cut_off(status, *voter, leader)
            }),
            diverged: digests.values().any(|digests| digests.len() > 1),
        }
    }

    pub(super) fn state(&self) -> &'static str {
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
