//! One Raft group on this node, whatever it replicates: its core, its leader and its voters.
//!
//! openraft calls the task that runs the algorithm for one group its *core*. A node has one for every group. Where it
//! has no replica, the core is empty and waits for a leader to add it. [`cores`] starts them with Weir's settings,
//! [`state_machine`] connects each to a shard or to the catalog, and [`reply`] carries an entry's result back to its
//! proposer. [`Consensus`] is the handle through which the rest of the crate reaches a core. It stays valid when the
//! core is replaced, which happens when a replica is deleted.
//!
//! # Who leads
//!
//! Raft guarantees at most one leader in a term. It does not care which node that is, or how soon it is found. The
//! [`supervisor`], one task for each group, adds what an operator expects:
//!
//! - It publishes the leader that callers should be sent to. That is none while there is no contact with the one that
//!   the core names, and on a node without a vote it is the one that gossip names.
//! - [`failover`] campaigns early when the leader's process is gone, instead of waiting out the election timeout.
//! - An [`election`] gets more time where the measured [`latency`] of disks and links calls for it.
//! - [`leader_balance`] decides when the lead goes back to the preferred node, and [`transfer`] moves it.
//! - While this node leads, it carries out the group's move to other nodes, if the catalog has one.
//! - If the core dies, it fails the node.
//!
//! A node campaigns only while its [`leadership_gate`] is open, which it is not when the node is stopping, drained or out
//! of disk space, and only if its log reaches the group's vote fence. The gate does not keep it from voting.
//!
//! An idle group has no timers and sends no heartbeats of its own ([`rest`]), and the periodic [`checks`] of all groups share
//! a few moments of each second. Each node keeps its latest [`evidence`] that a group's quorum works, by which callers tell a slow
//! group from a lost one.
//!
//! Apart from the vote fence, none of this bears on safety. A wrong guess here costs an election, never an entry.

mod checks;
pub(crate) mod cores;
pub(crate) mod election;
pub(crate) mod evidence;
mod failover;
pub(crate) mod latency;
pub(crate) mod leader_balance;
pub(crate) mod leader_contact;
pub(crate) mod leadership_gate;
pub(crate) mod reply;
pub(crate) mod rest;
pub(crate) mod state_machine;
pub(crate) mod supervisor;
mod transfer;

pub(crate) use self::transfer::TransferReason;

use crate::consensus::election::Election;
use crate::consensus::evidence::Evidence;
use crate::consensus::leader_contact::LeaderContact;
use crate::consensus::leadership_gate::LeadershipGate;
use crate::consensus::rest::Rest;
use crate::limits::{ANSWER_ROUND_TRIPS, COMMIT_SYNCS, LEASE_ROUND_TRIPS};
use crate::membership::bootstrap;
use crate::membership::catalog::{GroupId, LogPosition, VoteFence};
use crate::transport::Connections;
use crate::types::{ForwardToLeader, Metrics, Raft, StoredMembership, Vote};
use crate::{Config, Leadership, NodeId, ProposeError};
use openraft::async_runtime::WatchReceiver;
use openraft::errors::ForwardReason;
use std::sync::{Arc, Mutex, PoisonError, RwLock};
use std::time::Duration;
use tokio::sync::watch;

/// A handle to one group's openraft core, with what this node knows of its leader and voters. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Consensus {
    inner: Arc<Inner>,
}

struct Inner {
    id: GroupId,
    /// Replaced by an empty one when the replica is deleted.
    raft: RwLock<Raft>,
    config: Arc<Config>,
    rest: Rest,
    evidence: Evidence,
    connections: Connections,
    gate: LeadershipGate,
    leadership: watch::Receiver<Leadership>,
    election: Election,
    /// Held from judging whether the core may campaign until it is told, or an older judgment of another thread could win.
    campaigning: Mutex<()>,
}

impl Consensus {
    pub(crate) fn new(
        id: GroupId,
        raft: Raft,
        config: Arc<Config>,
        connections: Connections,
        gate: LeadershipGate,
        leadership: watch::Receiver<Leadership>,
    ) -> Consensus {
        let inner = Inner {
            id,
            raft: RwLock::new(raft),
            config,
            rest: connections.rest(id),
            evidence: connections.evidence(id),
            election: connections.election(id),
            connections,
            gate,
            leadership,
            campaigning: Mutex::default(),
        };
        Consensus {
            inner: Arc::new(inner),
        }
    }

    pub(crate) fn id(&self) -> GroupId {
        self.inner.id
    }

    /// This node.
    pub(crate) fn node(&self) -> NodeId {
        self.inner.config.node
    }

    pub(crate) fn config(&self) -> &Config {
        &self.inner.config
    }

    pub(crate) fn connections(&self) -> &Connections {
        &self.inner.connections
    }

    pub(crate) fn gate(&self) -> &LeadershipGate {
        &self.inner.gate
    }

    pub(crate) fn contact(&self) -> &LeaderContact {
        self.election().contact()
    }

    pub(crate) fn election(&self) -> &Election {
        &self.inner.election
    }

    pub(crate) fn other_voters(&self) -> Vec<NodeId> {
        self.inner.rest.other_voters()
    }

    pub(crate) fn raft(&self) -> Raft {
        self.inner
            .raft
            .read()
            .unwrap_or_else(PoisonError::into_inner)
            .clone()
    }

    pub(crate) fn replace_raft(&self, raft: Raft) {
        *self
            .inner
            .raft
            .write()
            .unwrap_or_else(PoisonError::into_inner) = raft;
    }

    pub(crate) fn metrics(&self) -> Metrics {
        self.raft().metrics().borrow_watched().clone()
    }

    /// The core's vote, as it was last published.
    pub(crate) fn vote(&self) -> Vote {
        self.raft().server_metrics().borrow_watched().vote
    }

    /// Follows changes of the leader.
    pub(crate) fn leadership(&self) -> watch::Receiver<Leadership> {
        self.inner.leadership.clone()
    }

    /// The leader, as in [`Leadership`].
    pub(crate) fn leader(&self) -> Option<NodeId> {
        self.inner.leadership.borrow().leader
    }

    /// True until the core has ended.
    pub(crate) fn is_running(&self) -> bool {
        self.raft().metrics().borrow_watched().running_state.is_ok()
    }

    /// True while this node leads.
    pub(crate) fn leads(&self) -> bool {
        self.raft().metrics().borrow_watched().state.is_leader()
    }

    /// See [`Group::route`](crate::Group::route).
    pub(crate) fn route(&self) -> Leadership {
        let Leadership { leader, term } = *self.inner.leadership.borrow();
        let leader =
            leader.filter(|_| self.has_leader_contact() || self.leads() || !self.is_voter());
        Leadership { leader, term }
    }

    /// The error for a request that is for the leader. openraft names a dead one until the next is elected.
    pub(crate) fn redirect(&self, forward: ForwardToLeader) -> ProposeError {
        if forward.reason == ForwardReason::NotLeader && !self.has_leader_contact() {
            return ProposeError::NotLeader {
                leader: self.leader().filter(|_| !self.is_voter()),
            };
        }
        forward.into()
    }

    /// The node that should lead.
    pub(crate) fn preferred_leader(&self) -> Option<NodeId> {
        let GroupId::Shard(shard) = self.id() else {
            return None;
        };
        let planned = self
            .connections()
            .catalog()
            .placement(self.id(), |placement| placement.leader);
        planned.unwrap_or_else(|| bootstrap::preferred_leader(shard, &self.config().members))
    }

    /// True if this node has a replica or is getting one. The catalog decides, unless the group's own log is newer.
    pub(crate) fn is_replica(&self) -> bool {
        let own = self.node();
        let is_placed = self
            .connections()
            .catalog()
            .placement(self.id(), |placement| placement.involves(own));
        is_placed.unwrap_or(true)
            || LogPosition::at(*self.membership().log_id()) > self.vote_fence()
    }

    /// True if this node votes, as far as it knows. Only then does it know the leader at first hand.
    pub(crate) fn is_voter(&self) -> bool {
        self.is_replica()
            && self
                .membership()
                .voter_ids()
                .any(|voter| voter == self.node().0)
    }

    pub(crate) fn vote_fence(&self) -> VoteFence {
        self.connections().catalog().vote_fence(self.id())
    }

    /// True if this node's log reaches the [`VoteFence`].
    pub(crate) fn reaches_vote_fence(&self) -> bool {
        let last = self.raft().data_metrics().borrow_watched().last_log;
        LogPosition::at(last) >= self.vote_fence()
    }

    /// Lets the core campaign, or not, as is right now. One that rests gets no heartbeats, so it would campaign in vain.
    pub(crate) fn update_campaigning(&self) {
        let _turn = self.inner.campaigning.lock();
        let (raft, campaigns) = (self.raft(), self.may_campaign() && !self.is_resting());
        // Setting it wakes the core, even if nothing changes.
        if raft.runtime_config().is_elect_enabled() != campaigns {
            raft.runtime_config().elect(campaigns);
        }
    }

    fn may_campaign(&self) -> bool {
        self.gate().accepts_leadership() && self.reaches_vote_fence()
    }

    /// False if this node cannot connect to enough voters to win an election. It may follow a leader all the same.
    pub(crate) fn reaches_quorum(&self) -> bool {
        let (membership, peer_view) = (self.membership(), self.connections().peer_view());
        let voters = || membership.voter_ids().map(NodeId);
        let missing = voters()
            .filter(|voter| peer_view.is_missing(*voter))
            .count();
        missing == 0 || 2 * missing < voters().count()
    }

    /// True if a majority of the voters cannot connect to this node, although it connects to them.
    pub(crate) fn is_blocked_from_quorum(&self) -> bool {
        let (membership, reachability) = (
            self.membership(),
            self.connections().peer_view().reachability(),
        );
        let blocked = &reachability.borrow().blocked_from;
        let voters = || membership.voter_ids().map(NodeId);
        2 * voters().filter(|voter| blocked.contains(voter)).count() > voters().count()
    }

    /// The leader's lease, which is also the longest election timeout. Slow links lengthen it.
    pub(crate) fn lease(&self) -> Duration {
        let configured = Duration::from_millis(self.config().timing.election_max_ms);
        configured.max(LEASE_ROUND_TRIPS * self.election().round_trip())
    }

    /// The shortest election timeout. Slow links lengthen it.
    pub(crate) fn election_min(&self) -> Duration {
        let configured = Duration::from_millis(self.config().timing.election_min_ms);
        configured.max(ANSWER_ROUND_TRIPS * self.election().round_trip())
    }

    /// How much longer than a round trip a commit can take on the group's disks.
    pub(crate) fn commit_syncs(&self) -> Duration {
        COMMIT_SYNCS * self.election().sync()
    }

    fn membership(&self) -> Arc<StoredMembership> {
        Arc::clone(
            &self
                .raft()
                .server_metrics()
                .borrow_watched()
                .membership_config,
        )
    }

    fn has_leader_contact(&self) -> bool {
        self.contact().is_within(self.election_min())
    }
}

pub(crate) fn voters(metrics: &Metrics) -> Vec<NodeId> {
    metrics.membership_config.voter_ids().map(NodeId).collect()
}
