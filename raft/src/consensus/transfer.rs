//! Moves the lead of a group to another voter.

use super::{Consensus, voters};
use crate::limits::{READY_LAG_ENTRIES, TRANSFER_LEASES};
use crate::types::{Metrics, TransferRequest, TransferResponse, TypeConfig, Vote, VoteRequest};
use crate::{NodeId, TransferError};
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use openraft::ServerState;
use openraft::async_runtime::WatchReceiver;
use openraft::errors::Fatal;
use openraft::raft::TransferLeaderError;
use std::time::Duration;
use tokio::time::Instant;

/// Why the lead is transferred. The giver says so, since gossip may not show a drain that lasts only a moment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TransferReason {
    /// An operator has chosen the receiver, which keeps the lead for a while.
    Chosen,
    /// The giver cannot keep the lead or is not meant to, so it goes to the preferred leader as soon as that is ready.
    Routine,
}

impl Consensus {
    /// See [`Group::transfer`](crate::Group::transfer).
    pub(crate) async fn transfer(
        &self,
        to: NodeId,
        reason: TransferReason,
    ) -> Result<(), TransferError> {
        let metrics = self.metrics();
        if metrics.state != ServerState::Leader {
            return Err(TransferError::NotLeader {
                leader: self.route().leader,
            });
        }
        if metrics.id == to.0 {
            // Without a quorum this node may have been replaced without knowing it.
            let leader = self.leader();
            return match leader {
                Some(leader) if leader == to => Ok(()),
                Some(_) | None => Err(TransferError::NotLeader { leader }),
            };
        }
        if !voters(&metrics).contains(&to) {
            return Err(TransferError::NotVoter(to));
        }
        if !self.is_ready(&metrics, to) {
            return Err(TransferError::NotReady(to));
        }
        self.offer_lead(to, reason, self.election_min()).await?;
        match self.claim_transfer() {
            Some(term) => self.order_transfer(to, term).await,
            None => self.taken_over_by(to).await,
        }
    }

    /// Returns the term if this node leads, and nobody has claimed that term's transfer. A second order could split the vote.
    fn claim_transfer(&self) -> Option<u64> {
        let term = self.metrics().current_term;
        (self.leads() && self.contact().claim_transfer(term)).then_some(term)
    }

    /// Asks a peer whether it takes the lead. If it refused the transfer itself, the shard would have no leader.
    async fn offer_lead(
        &self,
        to: NodeId,
        reason: TransferReason,
        within: Duration,
    ) -> Result<NodeId, TransferError> {
        let connection = self
            .connections()
            .to(to)
            .map_err(|_| TransferError::NotReady(to))?;
        match connection
            .takes_lead_of(self.id(), reason, within)
            .await
            .ok()
        {
            Some(true) => Ok(to),
            Some(false) if self.connections().peer_view().gossip_arrives(to) => {
                Err(TransferError::Declined(to))
            }
            // A node whose gossip does not arrive has declined because it could not ask for votes.
            Some(false) | None => Err(TransferError::NotReady(to)),
        }
    }

    /// Has a peer that has accepted the offer campaign, and waits until it leads.
    async fn order_transfer(&self, to: NodeId, term: u64) -> Result<(), TransferError> {
        self.election().back(to);
        // A task of its own, since the caller may give up, even before the order is out.
        tokio::spawn(self.clone().step_down_at_deadline(term, to));
        let ordered = self.raft().trigger().transfer_leader(to.0).await;
        ordered.map_err(|_| TransferError::Stopped)?;
        self.taken_over_by(to).await
    }

    async fn taken_over_by(&self, to: NodeId) -> Result<(), TransferError> {
        match self.successor().await? {
            Some(leader) if leader == to => Ok(()),
            // A third node may have won.
            Some(_) | None => Err(TransferError::Timeout(to)),
        }
    }

    /// Passes a leader's order to the core. The chosen node's core refuses it unless its log is synced within an election timeout,
    /// so on slow disks it gets the order again.
    pub(crate) async fn obey_transfer(
        self,
        order: TransferRequest,
    ) -> Result<TransferResponse, Fatal<TypeConfig>> {
        let began = Instant::now();
        loop {
            let answer = self.raft().handle_transfer_leader(order.clone()).await?;
            let is_unsynced = matches!(answer, Err(TransferLeaderError::LogNotFlushed { .. }));
            if !is_unsynced || began.elapsed() >= self.commit_syncs() {
                return Ok(answer);
            }
        }
    }

    /// How long a transfer may take.
    pub(crate) fn transfer_within(&self) -> Duration {
        TRANSFER_LEASES * self.lease() + 2 * self.election().step()
    }

    /// Waits until another node leads, for as long as a transfer may take.
    async fn successor(&self) -> Result<Option<NodeId>, TransferError> {
        let mut leadership = self.leadership();
        let taken = leadership.wait_for(|now| self.is_other(now.leader));
        match tokio::time::timeout(self.transfer_within(), taken).await {
            Ok(Ok(now)) => Ok(now.leader),
            Ok(Err(_)) => Err(TransferError::Stopped),
            Err(_) => Ok(None),
        }
    }

    /// True if another node is known to lead. That this one does not says less: it may have stepped down.
    pub(crate) fn is_led_by_other(&self) -> bool {
        self.is_other(self.leader())
    }

    fn is_other(&self, leader: Option<NodeId>) -> bool {
        leader.is_some_and(|leader| leader.0 != *self.raft().node_id())
    }

    /// Ends a transfer that has not ended by itself. openraft's leader ends it by campaigning. One that may not, or
    /// that loses the pre-vote, would wait for ever without serving, and no other node may be able to win.
    ///
    /// It has no call to step down, so it gets the vote request that the chosen node did not send. That is safe: the
    /// vote counts for nobody until that node does ask, and its log is checked then.
    async fn step_down_at_deadline(self, term: u64, to: NodeId) {
        let mut leadership = self.leadership();
        let ended = leadership.wait_for(|now| now.term > term);
        if tokio::time::timeout(self.transfer_within(), ended)
            .await
            .is_ok()
        {
            return;
        }
        let last_log_id = self.raft().data_metrics().borrow_watched().last_log;
        if self.leads() {
            tracing::warn!(shard = self.id().shard(), %to, "a transfer of leadership timed out; stepping down");
            let request = VoteRequest {
                vote: Vote::new(term + 1, to.0),
                last_log_id,
                leadership_transfer_from: Some(Vote::new_committed(term, self.node().0)),
            };
            // A refusal means that the term has moved on, an error that the group has ended.
            drop(self.raft().vote(request).await);
        }
    }

    /// Transfers leadership to any peer that accepts it.
    pub(crate) async fn hand_over(&self) {
        self.hand_over_to(|_| true).await;
    }

    /// Transfers leadership to the first suitable peer that accepts it.
    pub(crate) async fn hand_over_to(&self, suits: impl Fn(NodeId) -> bool) {
        let Some(to) = self.first_to_accept(self.successors(suits)).await else {
            return;
        };
        if self.leads() && !voters(&self.metrics()).contains(&to) {
            return;
        }
        if let Some(term) = self.claim_transfer() {
            let Err(error) = self.order_transfer(to, term).await else {
                return;
            };
            tracing::info!(shard = self.id().shard(), %error, "leadership not transferred");
        }
        // The term is over or ending. If this node wins the next, the caller tries again.
        drop(self.successor().await);
    }

    /// Offers the lead to the `peers` in turn. A silent one holds up the next only briefly, and may still accept: its link may have
    /// turned slow, and not be measured yet.
    async fn first_to_accept(&self, peers: Vec<NodeId>) -> Option<NodeId> {
        let offer = |to| self.offer_lead(to, TransferReason::Routine, self.lease());
        let (mut peers, mut offers) = (peers.into_iter(), FuturesUnordered::new());
        loop {
            offers.extend(peers.next().map(offer));
            if let Ok(answer) = tokio::time::timeout(self.election_min() / 2, offers.next()).await {
                match answer? {
                    Ok(to) => return Some(to),
                    Err(error) => {
                        tracing::info!(shard = self.id().shard(), %error, "leadership not transferred");
                    }
                }
            }
        }
    }

    /// The suitable peers to which the lead is offered. After the preferred leader the order depends on the shard, so that
    /// leadership of all shards does not go to one node.
    fn successors(&self, suits: impl Fn(NodeId) -> bool) -> Vec<NodeId> {
        let (metrics, mut peers) = (self.metrics(), self.ready_peers());
        // On links that have just become slow no peer seems ready, and a node that stops cannot wait until it has measured them.
        if peers.is_empty() && self.gate().is_stopping() {
            let peer_view = self.connections().peer_view();
            peers = voters(&metrics);
            peers.retain(|it| {
                *it != self.node() && has_log(&metrics, *it) && !peer_view.is_missing(*it)
            });
        }
        peers.retain(|peer| suits(*peer));
        let first = (self.id().shard().unwrap_or(0) as usize)
            .checked_rem(peers.len())
            .unwrap_or(0);
        peers.rotate_left(first);
        let preferred = self.preferred_leader();
        peers.sort_by_key(|peer| Some(*peer) != preferred);
        peers
    }

    /// The voters that are ready to lead now.
    pub(crate) fn ready_peers(&self) -> Vec<NodeId> {
        let metrics = self.metrics();
        let own = NodeId(metrics.id);
        let mut ready = voters(&metrics);
        ready.retain(|node| *node != own && self.is_ready(&metrics, *node));
        ready
    }

    /// Whether a peer answered recently and has nearly all of the log.
    pub(crate) fn is_ready(&self, metrics: &Metrics, peer: NodeId) -> bool {
        self.has_contact_with(peer) && has_log(metrics, peer)
    }
}

/// Whether a peer has nearly all of this leader's log.
fn has_log(metrics: &Metrics, peer: NodeId) -> bool {
    let stored = metrics
        .replication
        .as_ref()
        .and_then(|by_node| by_node.get(&peer.0));
    let stored = stored.and_then(Option::as_ref).map(|id| id.index);
    stored.is_some_and(|stored| {
        metrics.last_log_index.unwrap_or(0) <= stored.saturating_add(READY_LAG_ENTRIES)
    })
}
