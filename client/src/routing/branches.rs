//! Which node of its region a client uses as the branch of a shard. No socket, no clock.
//!
//! The region's nodes are ranked by rendezvous hashing, so its clients agree without talking to each other, and a node
//! that comes or goes moves only its own shards. Disagreeing is safe: it costs a second loan.

use crate::limits::{BRANCH_BYPASS_FOR, NODES_MAX};
use crate::routing::leaders::Address;
use crate::transport::failure::{Cause, Silence};
use std::collections::{BTreeMap, BTreeSet};
use tokio::time::Instant;
use weir_admission::ShardId;
use weir_admission::lean::{IntoTree as _, Tree as _};
use weir_proto::region::branch_rank;
use weir_proto::v1::RoutesResponse;

/// The released name of this module in log filters.
const LOG: &str = "weir_client::branches";

/// The nodes of a client's region.
#[derive(Debug)]
pub(crate) struct Branches {
    region: String,
    /// The region's nodes with their ids. Empty if the whole cluster is in this region: there is no distance to hide.
    nodes: BTreeMap<Address, u64>,
    /// The nodes that are left out until they answer a request that no caller waits for.
    down: BTreeSet<Address>,
    /// Nodes that run but could not get a decision from a shard, and until when another way is tried.
    bypassed: BTreeMap<(ShardId, Address), Instant>,
    /// True once the user was told that no node is in the region.
    has_warned: bool,
}

impl Branches {
    pub(crate) fn new(region: String) -> Branches {
        Branches {
            region,
            nodes: BTreeMap::new(),
            down: BTreeSet::new(),
            bypassed: BTreeMap::new(),
            has_warned: false,
        }
    }

    pub(crate) fn learn(&mut self, routes: &RoutesResponse) {
        let nodes = routes.nodes.iter().take(NODES_MAX);
        let regions = BTreeSet::of(nodes.clone().map(|node| node.region.as_str()));
        if !regions.contains(self.region.as_str()) && !std::mem::replace(&mut self.has_warned, true)
        {
            tracing::warn!(
                target: LOG,
                region = self.region,
                known = ?Vec::from_iter(regions.into_iter().filter(|it| !it.is_empty())),
                "no node is in this client's region, so it asks the leaders directly"
            );
        }
        let spans_regions = nodes.clone().any(|node| node.region != self.region);
        self.nodes = nodes
            .filter(|node| spans_regions && node.region == self.region)
            .map(|node| (node.address.as_str().into(), node.node_id))
            .into_tree();
        self.down.retain(|node| self.nodes.contains_key(node));
    }

    /// The branch of a shard; `None` if its leader has to be asked.
    pub(crate) fn of(&self, shard: ShardId, now: Instant) -> Option<&Address> {
        let usable = self.nodes.iter().filter(|(node, _)| {
            let bypassed = self.bypassed.get(&(shard, Address::clone(node)));
            !self.down.contains(*node) && bypassed.is_none_or(|until| *until <= now)
        });
        let best = usable.max_by_key(|(_, id)| branch_rank(**id, shard));
        best.map(|(node, _)| node)
    }

    pub(crate) fn down(&self) -> impl Iterator<Item = &Address> {
        self.down.iter()
    }

    /// Records that a node, of any region, answered.
    pub(crate) fn answered(&mut self, node: &Address) {
        self.down.remove(node);
    }

    /// Records that a node, of any region, did not answer.
    pub(crate) fn unanswered(&mut self, node: &Address) {
        if self.nodes.contains_key(node) {
            self.down.insert(node.clone());
        }
    }

    /// Records why an ask got no decision from a node of any region.
    pub(crate) fn undecided(&mut self, shard: ShardId, node: &Address, why: &Cause, now: Instant) {
        if !self.nodes.contains_key(node) {
            if matches!(why, Cause::Silent(_)) {
                // The direct way is no better, and a branch may still have a block.
                self.bypassed.retain(|(of, _), _| *of != shard);
            }
        } else if matches!(why, Cause::Silent(Silence::Shard) | Cause::NotLeader(_)) {
            self.bypassed.retain(|_, until| now < *until);
            self.bypassed
                .insert((shard, node.clone()), now + BRANCH_BYPASS_FOR);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use weir_proto::v1::NodeAddress;

    /// The view from `eu` of nodes in these regions. Their ids, from 1, are also their addresses.
    fn among(regions: &[&str]) -> Branches {
        let nodes = (1_u64..).zip(regions).map(|(node_id, region)| NodeAddress {
            node_id,
            address: node_id.to_string(),
            region: (*region).to_owned(),
        });
        let mut branches = Branches::new("eu".into());
        branches.learn(&RoutesResponse {
            nodes: nodes.collect(),
            ..RoutesResponse::default()
        });
        branches
    }

    #[test]
    fn a_branch_takes_a_node_in_the_region_and_one_outside() {
        for (regions, branch) in [
            (["us", "eu"], Some("2")),
            (["eu", ""], Some("1")),
            (["eu", "eu"], None),
            (["us", "au"], None),
        ] {
            let branches = among(&regions);
            let found = branches.of(ShardId(0), Instant::now());
            assert_eq!(found.map(|it| &**it), branch, "{regions:?}");
        }
    }

    #[test]
    fn a_node_that_is_down_moves_only_its_own_shards_until_it_answers() {
        let mut branches = among(&["eu", "eu", "eu", "us"]);
        let all = |branches: &Branches| -> Vec<Address> {
            let of = |shard| branches.of(ShardId(shard), Instant::now()).cloned();
            (0..64).filter_map(of).collect()
        };
        let (before, dead) = (all(&branches), Address::from("2"));
        assert_eq!(BTreeSet::from_iter(&before).len(), 3);
        branches.unanswered(&dead);
        for (before, after) in before.iter().zip(all(&branches)) {
            assert_eq!(*before == after, *before != dead);
        }
        branches.answered(&dead);
        assert_eq!(all(&branches), before);
    }

    #[test]
    fn a_branch_without_home_is_bypassed_unless_home_is_silent_too() {
        let (mut branches, now) = (among(&["eu", "us"]), Instant::now());
        let (shard, branch, home) = (ShardId(0), Address::from("1"), Address::from("2"));
        branches.undecided(shard, &branch, &Cause::Silent(Silence::Shard), now);
        assert_eq!(branches.of(shard, now), None);
        assert_eq!(branches.of(ShardId(1), now), Some(&branch));
        assert_eq!(branches.of(shard, now + BRANCH_BYPASS_FOR), Some(&branch));
        branches.undecided(shard, &home, &Cause::Silent(Silence::Timeout), now);
        assert_eq!(branches.of(shard, now), Some(&branch));
    }
}
