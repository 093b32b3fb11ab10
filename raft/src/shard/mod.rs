//! One shard's Raft group on this node.
//!
//! [`Group`] is the handle that the node uses. Behind it are a [`Consensus`], which orders entries, and a
//! [`Replica`], which holds the [`State`] that they are applied to.
//!
//! # Proposing and applying
//!
//! 1. [`Group::submit`] takes the *order lock*, and checks that this node leads and has applied an entry of its own term.
//!    Only then does it know the last stamp in the log, from which [`cluster_time`] continues.
//! 2. [`upgrade`] first writes what the shard lacks: its random seed, or the switch to newer rules. The batch is then
//!    restricted to the rules in force, so that every voter can decode it.
//! 3. The batch is stamped, encoded and handed to openraft. The lock is released, and the caller waits on a [`Pending`]
//!    ([`propose`]), so many entries can be in flight.
//! 4. [`state_machine`] applies committed entries to the [`replica`]. A follower decodes them. The leader finds the
//!    operations among its [`proposals`] instead, and returns them with their outcomes.
//!
//! [`maintenance`] runs beside this. It takes snapshots, bounds the log, and deletes the replica once the shard has
//! moved away. On the leader it also runs [`timekeeping`], which proposes the [`wall_time`] for fixed windows, and ticks
//! while slots are held.
//!
//! # Invariants
//!
//! - Stamps never decrease along the log. The order lock is held from stamping to proposing, and an entry is bound to
//!   the term in which it was stamped.
//! - Leader and followers apply the same operations. What the encoding would leave out is removed before the leader
//!   keeps its copy.
//! - Entries and bytes in flight are bounded. Beyond that a batch is refused, not queued.

pub(crate) mod cluster_time;
pub(crate) mod maintenance;
mod planted;
pub(crate) mod proposals;
pub(crate) mod propose;
pub(crate) mod replica;
pub(crate) mod seam;
pub(crate) mod state_machine;
mod timekeeping;
mod upgrade;
mod wall_time;

pub use upgrade::UpgradeError;

use crate::consensus::reply::{InFlightPermit, Reply};
use crate::consensus::{Consensus, TransferReason, voters};
use crate::limits::{DIGEST_RECORDS_MAX, IN_FLIGHT_BYTES, IN_FLIGHT_ENTRIES};
use crate::shard::cluster_time::Anchor;
use crate::shard::proposals::Proposal;
use crate::shard::replica::Replica;
use crate::types::{Batch, CommittedLeaderId, Metrics, Raft, RaftError, ReadError, SnapshotMeta};
use crate::{
    GroupStatus, Leadership, NodeId, Pending, Positions, ProposeError, Role, TransferError,
};
use openraft::{Instant, ReadPolicy, ServerState};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::{Mutex, Semaphore, watch};
use weir_admission::planted::Bug;
use weir_admission::{Operation, Rules, ShardId, Stamp, State, TargetName};
use weir_proto::stored::batch_format;

/// An index that is never reached.
const UNKNOWN: u64 = u64::MAX;

/// A handle to one shard's group. Cheap to clone.
#[derive(Clone)]
pub struct Group {
    inner: Arc<Inner>,
}

struct Inner {
    replica: Arc<Replica>,
    consensus: Consensus,
    /// The first commit index that a leader confirmed after this replica started, or [`UNKNOWN`].
    first_commit: AtomicU64,
    /// The order lock. Held from stamping a batch until it is proposed, so that stamps and log have the same order.
    order: Mutex<()>,
    entries: Arc<Semaphore>,
    bytes: Arc<Semaphore>,
}

/// What a leader needs to propose in its term: the anchor for stamps, and its leader id.
struct LeaderTerm {
    anchor: Anchor,
    leader: CommittedLeaderId,
}

impl Group {
    pub(crate) fn new(replica: Arc<Replica>, consensus: Consensus) -> Self {
        let inner = Inner {
            replica,
            consensus,
            first_commit: AtomicU64::new(UNKNOWN),
            order: Mutex::new(()),
            entries: Arc::new(Semaphore::new(IN_FLIGHT_ENTRIES)),
            bytes: Arc::new(Semaphore::new(IN_FLIGHT_BYTES)),
        };
        Self {
            inner: Arc::new(inner),
        }
    }

    /// The shard.
    pub fn shard(&self) -> ShardId {
        self.inner.replica.shard()
    }

    /// Stamps a batch and proposes it. Entries enter the log in the order of the calls.
    ///
    /// Waits only for a transfer, a renewal of the lease, and until a new leader's first entry is applied, which gets
    /// one lease. Operations that [need newer rules](Operation::rules_needed) must follow an [upgrade](Group::upgrade).
    ///
    /// # Errors
    /// Every [`ProposeError`] except `Unknown`: after an error here, nothing happened.
    pub async fn submit(&self, mut batch: Vec<Operation>) -> Result<Pending, ProposeError> {
        if batch.is_empty() {
            return Err(ProposeError::NotABatch("it is empty".to_owned()));
        }
        let _order = self.inner.order.lock().await;
        let leader_term = self.leader_term().await?;
        let rules = self.prepare(&leader_term).await?;
        let restricted = batch.iter_mut().try_for_each(|it| it.restrict_to(rules));
        // The encoder has the last word: an entry in a newer format would stop every voter that cannot read it.
        if restricted.is_err() || (!rules.is_newest() && !rules.includes(batch_format(&batch))) {
            return Err(ProposeError::NotABatch("it needs newer rules".to_owned()));
        }
        if Bug::AnswerBeforeCommit.is_planted()
            && let Some(early) = self.predict(&leader_term, &batch)
        {
            return self.write(&leader_term, batch).await.and(Ok(early));
        }
        self.write(&leader_term, batch).await
    }

    /// A linearizable read: sees every write that was answered before the call. Leader only.
    ///
    /// Confirms leadership with a quorum (read index) and does not rely on clocks.
    ///
    /// # Errors
    /// `NotLeader`, `NoQuorum` or `Stopped`.
    pub async fn read<R>(&self, f: impl FnOnce(&State) -> R) -> Result<R, ProposeError> {
        if Bug::DeposedLeaderAnswers.is_planted() && self.consensus().leads() {
            return Ok(self.peek(f));
        }
        let (raft, _awake) = (self.raft(), self.consensus().keep_awake());
        let confirm = raft.ensure_linearizable(ReadPolicy::ReadIndex);
        match tokio::time::timeout(self.lease(), confirm).await {
            Ok(Ok(_)) => Ok(self.peek(f)),
            Ok(Err(error)) => Err(self.read_error(error)),
            Err(_) => Err(ProposeError::NoQuorum),
        }
    }

    /// Reads this node's copy of the state, which may be stale.
    pub fn peek<R>(&self, f: impl FnOnce(&State) -> R) -> R {
        self.inner.replica.peek(f)
    }

    /// Has `hook` see the index of each entry that this node has proposed, and the state right after it. That happens once in the
    /// cluster at most, also if the proposer no longer waits. The state is locked meanwhile, so the hook must be brief and must not
    /// call this group. Hooks run in the order in which they were added.
    pub fn on_own_entry(&self, hook: impl Fn(u64, &State) + Send + Sync + 'static) {
        self.inner.replica.on_own_entry(Box::new(hook));
    }

    /// True while an entry that this node has proposed may yet be applied here.
    pub fn has_proposals(&self) -> bool {
        !self.inner.replica.proposals().is_empty()
    }

    /// Like [`Group::peek`], with the index of the last entry that the copy has applied.
    pub fn peek_at<R>(&self, f: impl FnOnce(u64, &State) -> R) -> R {
        self.inner.replica.peek_at(f)
    }

    /// True if this node leads, and has applied all that earlier leaders committed.
    pub fn leads_up_to_date(&self) -> bool {
        self.leader_time().is_some()
    }

    /// True once this node's copy holds everything that it had applied before the node started, and what a leader then
    /// reported as committed. It may still lag, like that of any follower.
    pub fn has_caught_up(&self) -> bool {
        self.note_first_commit();
        let applied = self.inner.replica.peek_at(|applied, _| applied);
        self.inner.first_commit.load(Ordering::Relaxed) <= applied && self.is_replica()
    }

    /// Remembers how far [`Group::has_caught_up`] requires the log to be applied, if that is known by now.
    pub(crate) fn note_first_commit(&self) {
        if self.inner.first_commit.load(Ordering::Relaxed) != UNKNOWN {
            return;
        }
        // A new leader knows all that is committed only when an entry of its own term is.
        let metrics = self.metrics();
        if let Some(commit) = metrics.cluster_committed
            && **commit.committed_leader_id() == metrics.current_term
        {
            self.inner
                .first_commit
                .store(commit.index, Ordering::Relaxed);
        }
    }

    /// Tickets of a target whose turn is near, by this leader's cluster time; used to wake waiters. See
    /// [`State::near`]. `None` unless this node leads and has applied an entry of its term.
    pub fn near(&self, target: &TargetName, most: usize) -> Option<Vec<u64>> {
        let now = self.leader_time()?;
        Some(self.peek(|state| state.near(target, now, most)))
    }

    /// Cluster time now if this node leads, otherwise that of the last entry applied.
    pub fn now(&self) -> Stamp {
        self.leader_time().unwrap_or_else(|| self.peek(State::now))
    }

    fn leader_time(&self) -> Option<Stamp> {
        let term = self.raft().as_leader().ok()?.term();
        let anchor = *self.inner.replica.anchors().borrow();
        let anchor = anchor.filter(|anchor| anchor.term == term)?;
        Some(anchor.stamp(self.inner.replica.now()))
    }

    /// Positions, term and role. Reads the whole state for its digest, unless it is large.
    pub fn status(&self) -> GroupStatus {
        let (applied_index, digest, targets, rules) =
            self.inner.replica.peek_at(|applied, state| {
                let small = state.record_count() <= DIGEST_RECORDS_MAX;
                let digest = small.then(|| state.digest());
                (applied, digest, state.target_count() as u64, state.rules())
            });
        let metrics = self.metrics();
        GroupStatus {
            shard: self.shard(),
            role: role(metrics.state),
            leader: self.consensus().leader(),
            term: metrics.current_term,
            last_log_index: metrics.last_log_index.unwrap_or(0),
            applied_index,
            snapshot_index: metrics.snapshot.map_or(0, |id| id.index),
            purged_index: metrics.purged.map_or(0, |id| id.index),
            voters: voters(&metrics),
            digest,
            targets,
            rules,
        }
    }

    /// Role, term and log positions. Cheap enough for every metrics scrape.
    pub fn positions(&self) -> Positions {
        let metrics = self.metrics();
        Positions {
            role: role(metrics.state),
            leader: self.consensus().leader(),
            term: metrics.current_term,
            last_log_index: metrics.last_log_index.unwrap_or(0),
            commit_index: metrics.cluster_committed.map_or(0, |id| id.index),
            applied_index: self.inner.replica.peek_at(|applied, _| applied),
        }
    }

    /// Follows changes of the leader.
    pub fn leadership(&self) -> watch::Receiver<Leadership> {
        self.consensus().leadership()
    }

    /// The leader to which callers are sent. This gives up on a silent leader sooner than [`Group::leadership`], whose
    /// changes wake all waiting calls and decide readiness. Callers would otherwise go back and forth between this node
    /// and a dead one. They are not told that there is no quorum, since only this node may be cut off.
    pub fn route(&self) -> Leadership {
        self.consensus().route()
    }

    /// When this node last had evidence that the shard has a quorum which commits what it is given, however slowly; `None`
    /// if it has had none. It reads only memory, and works without a replica too. While the shard is idle, the evidence of a
    /// node that does not lead is as old as the leader's last gossip, and a leader of version 1.0 gives it none.
    pub fn quorum_seen_at(&self) -> Option<tokio::time::Instant> {
        self.consensus().quorum_seen_at()
    }

    /// True while this node hears from a leader, or leads and is answered by a quorum. That leader may commit nothing.
    pub fn has_leader(&self) -> bool {
        self.consensus().has_leader()
    }

    /// The latest moment since which this node has heard the gossip of a majority of the shard's voters. They were running
    /// and within reach then, whether or not they had a leader.
    pub fn majority_heard_at(&self) -> Option<tokio::time::Instant> {
        self.consensus().majority_heard_at()
    }

    /// True if this node has a replica of the shard, or is getting one. Otherwise its state is empty, and it knows only the
    /// leader.
    pub fn is_replica(&self) -> bool {
        self.consensus().is_replica()
    }

    /// Transfers leadership to another voter and waits until it leads. Does nothing if it already leads.
    ///
    /// # Errors
    /// [`TransferError::Timeout`] means that this transfer, or one that was already under way, did not complete in time, or
    /// that a third node won the election.
    pub async fn transfer(&self, to: NodeId) -> Result<(), TransferError> {
        self.consensus().transfer(to, TransferReason::Chosen).await
    }

    pub(crate) fn consensus(&self) -> &Consensus {
        &self.inner.consensus
    }

    pub(crate) fn raft(&self) -> Raft {
        self.consensus().raft()
    }

    pub(crate) fn replica(&self) -> &Arc<Replica> {
        &self.inner.replica
    }

    /// Empties the replica while no core runs, and returns its state.
    pub(crate) fn clear(&self) -> State {
        self.inner.first_commit.store(UNKNOWN, Ordering::Relaxed);
        self.inner
            .replica
            .install(&SnapshotMeta::default(), State::with_rules(Rules::V1), 0)
    }

    fn read_error(&self, error: RaftError<ReadError>) -> ProposeError {
        match error {
            RaftError::APIError(ReadError::ForwardToLeader(forward)) => {
                self.consensus().redirect(forward)
            }
            RaftError::APIError(_) => ProposeError::NoQuorum,
            // The group's core is being replaced.
            RaftError::Fatal(_) if !self.is_replica() => ProposeError::NotLeader {
                leader: self.consensus().leader(),
            },
            RaftError::Fatal(_) => ProposeError::Stopped,
        }
    }

    fn metrics(&self) -> Metrics {
        self.consensus().metrics()
    }

    fn lease(&self) -> Duration {
        self.consensus().lease()
    }

    /// What this node needs to propose in the current term, if it leads. Waits until the term's first entry is
    /// applied, which sets the anchor.
    async fn leader_term(&self) -> Result<LeaderTerm, ProposeError> {
        self.consensus().await_transfer().await;
        self.consensus().renew_lease().await;
        let leader = self
            .raft()
            .as_leader()
            .map_err(|to| self.consensus().redirect(to))?;
        let term = leader.term();
        let leader = leader.to_committed_leader_id();
        let mut anchors = self.inner.replica.anchors();
        let known = *anchors.borrow();
        let anchor = match known {
            Some(anchor) if anchor.term >= term => Some(anchor),
            Some(_) | None => {
                if !self.consensus().leads() {
                    return Err(ProposeError::NotLeader { leader: None });
                }
                let newer = anchors.wait_for(|now| now.is_some_and(|now| now.term >= term));
                match tokio::time::timeout(self.lease(), newer).await {
                    Ok(Ok(anchor)) => *anchor,
                    Ok(Err(_)) => return Err(ProposeError::Stopped),
                    Err(_) => return Err(ProposeError::NoQuorum),
                }
            }
        };
        match anchor {
            Some(anchor) if anchor.term == term => Ok(LeaderTerm { anchor, leader }),
            Some(_) | None => Err(ProposeError::NotLeader { leader: None }),
        }
    }

    /// Stamps, encodes and proposes one entry. Call it with the order lock held.
    async fn write(
        &self,
        leader_term: &LeaderTerm,
        batch: Vec<Operation>,
    ) -> Result<Pending, ProposeError> {
        let stamp = leader_term.anchor.stamp(self.inner.replica.now());
        let proposal = Proposal::new(stamp, batch)
            .map_err(|error| ProposeError::NotABatch(error.to_string()))?;
        let encoded = proposal.encoded().clone();
        let permit = self.permit(proposal)?;
        let (reply, result) = Reply::new(Some(permit));
        // Bound to the leader that stamped it: it must not enter the log in a later term.
        let raft = self.raft();
        let write = raft.write(Batch(encoded));
        let sent = write.with_leader(leader_term.leader).responder(reply).await;
        sent.map_err(|_| ProposeError::Stopped)?;
        Ok(Pending::new(
            result,
            2 * self.lease() + self.consensus().commit_syncs(),
        ))
    }

    fn permit(&self, proposal: Proposal) -> Result<InFlightPermit, ProposeError> {
        let bytes =
            u32::try_from(proposal.encoded().len()).map_err(|_| ProposeError::Overloaded)?;
        let entry = Arc::clone(&self.inner.entries).try_acquire_owned();
        let bytes = Arc::clone(&self.inner.bytes).try_acquire_many_owned(bytes);
        match (entry, bytes) {
            (Ok(entry), Ok(bytes)) => Ok(InFlightPermit {
                _entry: entry,
                _bytes: bytes,
                _proposal: self.inner.replica.proposals().keep(proposal),
                _proposed: self.consensus().evidence().propose(),
            }),
            (Err(_), _) | (_, Err(_)) => Err(self.limit_error()),
        }
    }

    /// Why nothing more can be proposed. Without contact with a quorum for a lease, entries in flight stay there, and
    /// a retry on this node is useless.
    fn limit_error(&self) -> ProposeError {
        let metrics = self.metrics();
        let last_contact = metrics.last_quorum_acked.as_ref();
        let no_contact = last_contact.is_none_or(|at| at.elapsed() >= self.lease());
        if voters(&metrics).len() > 1 && no_contact {
            return ProposeError::NoQuorum;
        }
        ProposeError::Overloaded
    }
}

fn role(state: ServerState) -> Role {
    match state {
        ServerState::Leader => Role::Leader,
        ServerState::Candidate => Role::Candidate,
        ServerState::Learner => Role::Learner,
        ServerState::Follower | ServerState::Shutdown => Role::Follower,
    }
}
