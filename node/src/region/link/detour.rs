//! Chooses the node through which a request goes while this node lacks its link to the leader.

use crate::limits::DETOUR_AFTER_STALL_FOR;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use tokio::sync::watch;
use tokio::time::Instant;
use weir_admission::ShardId;
use weir_raft::catalog::GroupId;
use weir_raft::{Groups, NodeId, Reachability};

/// The metadata that opens a link of [`Hop::Through`]. Nodes of 1.1 ignore it, and answer `NOT_LEADER` unless they lead.
pub(crate) const PASS_ON_HEADER: &str = "weir-pass-on";

/// Where a forwarded request goes next. A node passes a request on only with [`Hop::To`], so none makes more than two hops.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Hop {
    /// To a node that decides it, or else refuses it.
    To(NodeId),
    /// To a node that passes it on to the leader.
    Through(NodeId),
}

impl Hop {
    pub(crate) fn node(self) -> NodeId {
        match self {
            Hop::To(node) | Hop::Through(node) => node,
        }
    }
}

/// What this node knows of its broken links, and of the way round them.
pub(crate) struct Detours {
    groups: Groups,
    reachability: watch::Receiver<Reachability>,
    /// Picks one of the peers. It moves on when that fails, so requests stay with one that works.
    turn: AtomicUsize,
    /// When each leader has last left a request without an answer. Gossip misses a link that comes and goes.
    stalled: Mutex<BTreeMap<NodeId, Instant>>,
}

impl Detours {
    pub(super) fn new(groups: Groups) -> Detours {
        Detours {
            reachability: groups.reachability(),
            turn: AtomicUsize::new(0),
            stalled: Mutex::default(),
            groups,
        }
    }

    /// The hop to a leader, unless this node has failed for some seconds to reach it. While this node's disk hangs, its
    /// groups learn of no new leader, so none is reached in this way.
    pub(crate) fn direct(&self, leader: NodeId) -> Option<Hop> {
        let links = self.reachability.borrow();
        let is_cut = links.silent.contains(&leader) || links.blocked_to.contains(&leader);
        (!is_cut && !self.groups.space().get().hangs()).then_some(Hop::To(leader))
    }

    /// True if the link to a leader has lately lost a request, and no way round it has failed since.
    pub(crate) fn stalls(&self, leader: NodeId) -> bool {
        (self.stalled().get(&leader)).is_some_and(|at| at.elapsed() < DETOUR_AFTER_STALL_FOR)
    }

    /// Notes that a leader has had ample time for a request, and has not answered.
    pub(super) fn note_stall(&self, leader: NodeId) {
        self.stalled().insert(leader, Instant::now());
    }

    fn stalled(&self) -> MutexGuard<'_, BTreeMap<NodeId, Instant>> {
        self.stalled.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// A hop through a voter of the shard that answers, other than the `former` leader. `None` while the links to all voters work:
    /// a shard without a known leader is then electing one, and no peer knows more.
    pub(crate) fn around(&self, shard: ShardId, former: Option<NodeId>) -> Option<Hop> {
        let catalog = self.groups.catalog().get()?;
        let voters = &catalog.placement(GroupId::Shard(shard))?.voters;
        let is_cut = |voter: &NodeId| self.direct(*voter).is_none() || self.stalls(*voter);
        voters.iter().any(is_cut).then_some(())?;
        let mut peers = self.groups.peers();
        peers.retain(|node, _| voters.contains(node) && Some(*node) != former);
        let position = self.turn.load(Ordering::Relaxed).checked_rem(peers.len())?;
        peers.into_keys().nth(position).map(Hop::Through)
    }

    /// Notes that a hop from [`Detours::around`] has not led to the leader. Requests that fail together move the turn once.
    pub(crate) fn failed(&self, hop: Hop, shard: ShardId, former: Option<NodeId>) {
        if self.around(shard, former) == Some(hop) {
            self.turn.fetch_add(1, Ordering::Relaxed);
        }
        self.stalled()
            .retain(|it, _| former.is_some_and(|former| *it != former));
    }
}
