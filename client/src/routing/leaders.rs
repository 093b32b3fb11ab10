//! Where to send: what a client knows about the cluster's nodes and leaders. No socket, no clock.

use crate::limits::{NODES_MAX, PENALTY_TO_AVOID, SHARDS_MAX, SUSPECT_FOR};
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::time::Instant;
use weir_admission::lean::IntoTree as _;
use weir_admission::{ShardId, TargetName, shard_of};
use weir_proto::v1::RoutesResponse;

/// Address of a node's client API, with or without a scheme.
pub(crate) type Address = Arc<str>;

/// What is known about the cluster.
///
/// For every shard there is one *guess*: the node to ask next. Routes and hints set it to the leader they name.
/// If a node does not answer, or does not lead and names no leader, the guess moves to the next node, so that a
/// search reaches all of them. Guesses may be wrong at any time: a node that does not lead says so, and nothing
/// happens.
#[derive(Debug)]
pub(crate) struct Routes {
    seeds: Vec<Address>,
    known: Option<Known>,
    guesses: BTreeMap<ShardId, Guess>,
    /// The node to ask about the cluster itself.
    any: Address,
    /// Nodes that recently did not answer.
    suspects: BTreeMap<Address, Suspicion>,
    /// True if the last routes [may be those of an empty node](may_be_empty), so that another has to be asked.
    are_doubtful: bool,
}

#[derive(Debug)]
struct Known {
    cluster_id: String,
    drawn_id: String,
    restored_at_ms: u64,
    feature_level: u32,
    shards: u32,
    nodes: BTreeMap<u64, Address>,
    /// The leader of each shard, as the last routes have named it.
    leaders: BTreeMap<ShardId, u64>,
}

impl Known {
    /// Accepts a cluster with the same founding configuration and another id, if it was restored since or has most of
    /// the members' addresses. A founder that lost its directory and began again alone has neither.
    fn check_successor(&self, routes: &RoutesResponse) -> Result<(), RoutesError> {
        let is_taken = |address: &&Address| routes.nodes.iter().any(|it| *it.address == ***address);
        let taken = self.nodes.values().filter(is_taken).count();
        if routes.restored_at_ms > self.restored_at_ms || 2 * taken > self.nodes.len() {
            return Ok(());
        }
        Err(RoutesError::OtherCluster {
            ours: self.drawn_id.clone(),
            other: drawn_id(routes).to_owned(),
        })
    }
}

fn drawn_id(routes: &RoutesResponse) -> &str {
    match routes.drawn_id.as_str() {
        "" => &routes.cluster_id,
        drawn => drawn,
    }
}

/// True if the node has neither a drawn id nor a leader. One that has lost its directory answers so, with the founding members
/// and the first feature level.
fn may_be_empty(routes: &RoutesResponse) -> bool {
    drawn_id(routes) == routes.cluster_id && routes.routes.iter().all(|it| it.leader == 0)
}

#[derive(Clone, Debug)]
struct Guess {
    address: Address,
    /// Term in which a node named this leader; older information is ignored.
    term: u64,
}

/// A node that did not answer is tried last in a search, but hints to it are still followed until its penalty
/// reaches [`crate::limits::PENALTY_TO_AVOID`].
#[derive(Clone, Copy, Debug)]
struct Suspicion {
    penalty: u32,
    until: Instant,
}

/// Why the answer to a `Routes` request is rejected.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum RoutesError {
    #[error("node belongs to cluster {other}, not to {ours}")]
    OtherCluster { ours: String, other: String },
    #[error("routes have {shards} shards")]
    Shards { shards: u32 },
    #[error("the number of shards changed from {from} to {to}")]
    ShardsChanged { from: u32, to: u32 },
    #[error("routes have no node")]
    NoNodes,
}

impl Routes {
    /// Knows only the seeds. `None` if there are none.
    pub(crate) fn new(seeds: &[String]) -> Option<Routes> {
        let seeds: Vec<Address> = seeds.iter().map(|seed| Arc::from(seed.as_str())).collect();
        let any = seeds.first()?.clone();
        Some(Routes {
            are_doubtful: false,
            seeds,
            known: None,
            guesses: BTreeMap::new(),
            any,
            suspects: BTreeMap::new(),
        })
    }

    /// The shard of a target; `None` while the cluster is unknown.
    pub(crate) fn shard_of(&self, target: &TargetName) -> Option<ShardId> {
        Some(shard_of(target, self.shards()?))
    }

    /// Number of shards; `None` while the cluster is unknown.
    pub(crate) fn shards(&self) -> Option<u32> {
        self.known.as_ref().map(|known| known.shards)
    }

    /// The node to ask about a shard, or with `None` about the cluster.
    pub(crate) fn node_for(&self, shard: Option<ShardId>) -> Address {
        let guess = shard.and_then(|shard| self.guesses.get(&shard));
        guess.map_or(&self.any, |it| &it.address).clone()
    }

    /// The shard's leader by the last routes, wherever the search has moved since.
    pub(crate) fn named_leader(&self, shard: ShardId) -> Option<Address> {
        let known = self.known.as_ref()?;
        known.nodes.get(known.leaders.get(&shard)?).cloned()
    }

    /// All nodes of a search, beginning with the one to ask about the shard now.
    pub(crate) fn search_order(&self, shard: Option<ShardId>) -> Vec<Address> {
        let (mut nodes, first) = (self.nodes(), self.node_for(shard));
        let start = nodes.iter().position(|node| **node == first);
        nodes.rotate_left(start.unwrap_or(0));
        nodes.into_iter().cloned().collect()
    }

    /// Applies routes from a node. Only newer terms replace guesses: within a term, the search may have moved
    /// on from a leader that died.
    pub(crate) fn learn(&mut self, routes: &RoutesResponse) -> Result<(), RoutesError> {
        self.check(routes)?;
        let nodes: BTreeMap<u64, Address> = routes
            .nodes
            .iter()
            .filter(|node| !node.address.is_empty())
            .take(NODES_MAX)
            .map(|node| (node.node_id, Arc::from(node.address.as_str())))
            .into_tree();
        if nodes.is_empty() {
            return Err(RoutesError::NoNodes);
        }
        self.are_doubtful = may_be_empty(routes);
        if let Some(known) = &self.known
            && known.drawn_id != drawn_id(routes)
        {
            known.check_successor(routes)?;
            if self.are_doubtful {
                return Ok(());
            }
            // The terms of the new cluster say nothing about those of the cluster before.
            self.guesses.clear();
        }
        for route in &routes.routes {
            let Some(address) = nodes.get(&route.leader) else {
                continue;
            };
            let (shard, term) = (ShardId(route.shard), route.term);
            let is_newer = self.guesses.get(&shard).is_none_or(|it| it.term < term);
            if is_newer && route.shard < routes.shards {
                let address = address.clone();
                self.guesses.insert(shard, Guess { address, term });
            }
        }
        let is_member = |address: &Address| nodes.values().any(|node| node == address);
        self.guesses.retain(|_, guess| is_member(&guess.address));
        self.suspects
            .retain(|address, _| is_member(address) || self.seeds.contains(address));
        // A level never falls, but a node may lag behind, or not even have heard of the drawn id yet.
        let is_same = |it: &&Known| [&*it.drawn_id, &*it.cluster_id].contains(&drawn_id(routes));
        let before = self.known.as_ref().filter(is_same);
        let before = before.map_or(0, |it| it.feature_level);
        self.known = Some(Known {
            feature_level: routes.feature_level.max(before),
            cluster_id: routes.cluster_id.clone(),
            drawn_id: drawn_id(routes).to_owned(),
            restored_at_ms: routes.restored_at_ms,
            shards: routes.shards,
            nodes,
            leaders: (routes.routes.iter())
                .map(|it| (ShardId(it.shard), it.leader))
                .into_tree(),
        });
        Ok(())
    }

    /// The cluster's feature level; 0 while it is unknown.
    pub(crate) fn feature_level(&self) -> u32 {
        self.known.as_ref().map_or(0, |it| it.feature_level)
    }

    fn check(&self, routes: &RoutesResponse) -> Result<(), RoutesError> {
        let shards = routes.shards;
        if shards == 0 || shards > SHARDS_MAX {
            return Err(RoutesError::Shards { shards });
        }
        let Some(known) = &self.known else {
            return Ok(());
        };
        if known.cluster_id != routes.cluster_id {
            return Err(RoutesError::OtherCluster {
                ours: known.cluster_id.clone(),
                other: routes.cluster_id.clone(),
            });
        }
        let (from, to) = (known.shards, shards);
        if from != to {
            return Err(RoutesError::ShardsChanged { from, to });
        }
        Ok(())
    }

    /// Records that `from` does not lead the shard. Follows its hint, unless the node it names is avoided;
    /// otherwise the search moves on to the node after `from`. True if the hint is followed: there is a node to
    /// ask at once.
    pub(crate) fn not_leader(
        &mut self,
        shard: ShardId,
        from: &Address,
        hint: Option<&Address>,
        now: Instant,
    ) -> bool {
        let guess = self.node_for(Some(shard));
        if guess != *from {
            // Another call has moved the guess in the meantime.
            return hint == Some(&guess);
        }
        let is_avoided = |node| self.penalty_of(node, now) >= Some(PENALTY_TO_AVOID);
        let usable = hint.filter(|hint| *hint != from && !is_avoided(*hint));
        let next = usable.cloned().unwrap_or_else(|| self.after(from, now));
        let followed = hint == Some(&next) && next != *from;
        if followed && !self.nodes().contains(&&next) {
            // A new member, which may outlive all that are known.
            self.any = next.clone();
        }
        self.set_guess(shard, next);
        followed
    }

    /// Records that `from` did not answer. It is tried last for a while.
    pub(crate) fn unanswered(
        &mut self,
        shard: Option<ShardId>,
        from: &Address,
        penalty: u32,
        now: Instant,
    ) {
        self.suspects.retain(|_, suspicion| now < suspicion.until);
        let before = self.penalty_of(from, now).unwrap_or(0);
        let (penalty, until) = (before.saturating_add(penalty), now + SUSPECT_FOR);
        self.suspects
            .insert(from.clone(), Suspicion { penalty, until });
        let next = self.after(from, now);
        if self.any == *from {
            self.any = next.clone();
        }
        if let Some(shard) = shard
            && self.node_for(Some(shard)) == *from
        {
            self.set_guess(shard, next);
        }
    }

    /// Records that `from` answered.
    pub(crate) fn answered(&mut self, from: &Address) {
        self.suspects.remove(from);
    }

    /// Records that `by` has committed a request, and so is not empty. True if the routes are to be fetched again, from it.
    pub(crate) fn committed(&mut self, by: &Address) -> bool {
        if self.are_doubtful {
            self.any = by.clone();
        }
        std::mem::take(&mut self.are_doubtful)
    }

    /// Records that `by` has decided an ask, and so leads the shard.
    pub(crate) fn decided(&mut self, shard: ShardId, by: &Address) {
        self.set_guess(shard, by.clone());
    }

    /// The sum of a node's penalties; `None` unless it is suspect.
    fn penalty_of(&self, address: &Address, now: Instant) -> Option<u32> {
        let suspicion = self.suspects.get(address).filter(|it| now < it.until)?;
        Some(suspicion.penalty)
    }

    fn set_guess(&mut self, shard: ShardId, address: Address) {
        let term = self.guesses.get(&shard).map_or(0, |guess| guess.term);
        self.guesses.insert(shard, Guess { address, term });
    }

    /// The nodes to search: the members, or the seeds while no member is known.
    fn nodes(&self) -> Vec<&Address> {
        match &self.known {
            Some(known) => known.nodes.values().collect(),
            None => self.seeds.iter().collect(),
        }
    }

    /// The node after `from`, in a cycle. Members that recently did not answer come after the seeds: the
    /// addresses of all members may have changed while this client was idle.
    fn after(&self, from: &Address, now: Instant) -> Address {
        let nodes = self.nodes();
        let start = (nodes.iter().position(|node| *node == from)).map_or(0, |at| at + 1);
        let round = || {
            let others = nodes.iter().copied().cycle().skip(start).take(nodes.len());
            others.filter(|node| *node != from)
        };
        let fresh = |node: &&Address| *node != from && self.penalty_of(node, now).is_none();
        round()
            .find(fresh)
            .or_else(|| self.seeds.iter().find(fresh))
            .or_else(|| round().next())
            .unwrap_or(from)
            .clone()
    }
}

#[cfg(test)]
mod tests;
