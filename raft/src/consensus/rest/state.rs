//! What one group knows of pulses, and what follows from that for its core.

use super::pulse::Position;
use crate::consensus::evidence::Sample;
use crate::consensus::latency::Latencies;
use crate::limits::{
    ANSWER_ROUND_TRIPS, LEASE_ROUND_TRIPS, QUORUM_PROBE_LEASES, REST_AFTER, SUPERVISE_EVERY,
};
use crate::types::{LogId, Raft, ServerMetrics, TypeConfig, Vote, VoteResponse};
use crate::{NodeId, Timing};
use openraft::async_runtime::WatchReceiver;
use openraft::metrics::RaftDataMetrics;
use openraft::type_config::alias::WatchReceiverOf;
use openraft::{Instant as _, ServerState};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::time::Instant;

/// The [`State`] of one group. Shared with its heartbeat clients, which exist before the group's handle does.
#[derive(Clone)]
pub(crate) struct Rest(Arc<Mutex<State>>);

pub(super) struct State {
    core: Option<Core>,
    /// The core's current vote, role and membership; `None` until there is a core.
    period: Option<Period>,
    /// Whether the core was last told to tick.
    ticks: Option<bool>,
    /// How many [`Awake`](super::Awake) there are.
    holders: usize,
    /// The term of the last transfer. Every transfer ends its term.
    transfer: Option<u64>,
    /// When the group last showed that it does not hang.
    alive_at: Option<Instant>,
    /// True if there has been a holder since `alive_at`.
    was_held: bool,
    timing: Timing,
    latencies: Latencies,
}

struct Core {
    data: WatchReceiverOf<TypeConfig, RaftDataMetrics<TypeConfig>>,
    server: WatchReceiverOf<TypeConfig, ServerMetrics>,
}

/// The time for which the core keeps its vote, role and membership. No pulse counts beyond it.
struct Period {
    vote: Vote,
    role: ServerState,
    membership: Option<LogId>,
    began: Instant,
    /// The other voters.
    peers: Vec<NodeId>,
    /// True if the membership has voters, which that of an empty core has not.
    has_voters: bool,
    is_resting: bool,
    /// When this follower last confirmed a pulse, or this leader sent the last one that a quorum confirmed.
    pulsed_at: Option<Instant>,
    /// A follower's election timeout.
    timeout: Duration,
    /// A leader's last entry, and since when it is known to be the last.
    last_log: (Option<LogId>, Instant),
    /// When a leader sent the last pulse that each follower confirmed.
    confirmed: BTreeMap<NodeId, Instant>,
}

impl Rest {
    pub(crate) fn new(latencies: Latencies) -> Rest {
        Rest(Arc::new(Mutex::new(State {
            core: None,
            period: None,
            ticks: None,
            holders: 0,
            transfer: None,
            alive_at: None,
            was_held: false,
            timing: Timing::default(),
            latencies,
        })))
    }

    /// Follows a new core.
    pub(crate) fn attach(&self, raft: &Raft, timing: Timing) {
        let mut state = self.lock();
        state.core = Some(Core {
            data: raft.data_metrics(),
            server: raft.server_metrics(),
        });
        (state.period, state.ticks, state.timing) = (None, None, timing);
    }

    /// False while a leader without a quorum has to be silent, so that nodes that still hear it can elect another. It takes
    /// turns at that and at trying again. openraft can do the same, but would take a rest for the loss of the quorum.
    pub(crate) fn allows_heartbeat(&self) -> bool {
        let state = self.lock();
        let Some(leases) = state.leases_without_quorum() else {
            return true;
        };
        // Links that turn slow cost the lease before they are measured, and no other voter would do better.
        leases.is_multiple_of(u128::from(QUORUM_PROBE_LEASES) + 1)
            || state.latencies.keeps_up_on_slow_links(state.peers())
    }

    /// True if this node leads on slow links, and neither hands over nor has given up on its quorum, even if the core's lease has lapsed.
    pub(crate) fn expects_quorum(&self) -> bool {
        let state = self.lock();
        state.leases_without_quorum() == Some(0)
            && !state.round_trip().is_zero()
            && !state.is_transferring()
    }

    /// The core's vote; `None` until there is a core.
    pub(crate) fn vote(&self) -> Option<Vote> {
        self.lock().period.as_ref().map(|it| it.vote)
    }

    /// The voters beside this node.
    pub(crate) fn other_voters(&self) -> Vec<NodeId> {
        self.lock().peers().to_vec()
    }

    /// The terms between that of the last applied entry and the present one.
    pub(crate) fn failed_terms(&self) -> u64 {
        let state = self.lock();
        let applied = (state.core.as_ref()).and_then(|it| it.data.borrow_watched().last_applied);
        let applied = applied.map_or(0, |it| it.leader_id.term);
        let term = (state.period.as_ref()).map_or(0, |it| it.vote.leader_id.term);
        term.saturating_sub(applied).saturating_sub(1)
    }

    /// The configured lease.
    pub(crate) fn lease(&self) -> Duration {
        self.lock().lease()
    }

    /// True while the core does not tick. It changes nothing and reads no clock.
    pub(super) fn is_resting(&self) -> bool {
        let state = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        state.ticks == Some(false)
    }

    /// The state, brought up to date with the core.
    pub(super) fn lock(&self) -> MutexGuard<'_, State> {
        let mut state = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        state.follow_core();
        state
    }
}

impl State {
    fn follow_core(&mut self) {
        let Some(core) = &self.core else { return };
        let server = core.server.borrow_watched();
        let membership = &server.membership_config;
        let now = (server.vote, server.state, *membership.log_id());
        let is_current = |it: &Period| (it.vote, it.role, it.membership) == now;
        if self.period.as_ref().is_some_and(is_current) {
            return;
        }
        let peers = membership.voter_ids().filter(|voter| *voter != server.id);
        self.period = Some(Period {
            vote: server.vote,
            role: server.state,
            membership: *membership.log_id(),
            began: Instant::now(),
            peers: peers.map(NodeId).collect(),
            has_voters: membership.voter_ids().next().is_some(),
            is_resting: false,
            pulsed_at: None,
            timeout: Duration::ZERO,
            last_log: (None, Instant::now()),
            confirmed: BTreeMap::new(),
        });
    }

    pub(super) fn note_transfer(&mut self, term: Option<u64>) {
        self.transfer = term;
    }

    pub(super) fn note_life(&mut self) {
        (self.alive_at, self.was_held) = (Some(Instant::now()), self.holders > 0);
    }

    /// True if something has waited for the core since the group last showed life.
    pub(super) fn is_awaited(&self) -> bool {
        self.was_held
    }

    pub(super) fn hold(&mut self) {
        self.holders += 1;
        self.was_held = true;
    }

    pub(super) fn release(&mut self) {
        self.holders -= 1;
    }

    pub(super) fn forget_ticks(&mut self) {
        self.ticks = None;
    }

    /// True if the core has to tick. Nothing but silence lets a resting follower tick, because its core would campaign
    /// at once.
    fn needs_ticks(&self) -> bool {
        self.period.as_ref().is_none_or(|period| {
            let is_held = period.role.is_leader() && self.holders > 0;
            period.has_voters && (is_held || !period.is_resting)
        })
    }

    /// Whether the core has to start (`true`) or stop (`false`) ticking; `None` if it was already told.
    pub(super) fn change_of_ticks(&mut self) -> Option<bool> {
        let needed = self.needs_ticks();
        (self.ticks.replace(needed) != Some(needed)).then_some(needed)
    }

    pub(super) fn pulsed_within(&self, silence: Duration) -> bool {
        let at = self.period.as_ref().and_then(|period| period.pulsed_at);
        at.is_some_and(|at| at.elapsed() < silence)
    }

    pub(super) fn sample(&self) -> Sample {
        let Some(core) = &self.core else {
            return Sample::default();
        };
        let acknowledged_at = self.leading().and_then(|period| {
            let now = Instant::now();
            if period.peers.is_empty() {
                return Some(now);
            }
            let by_heartbeat = self.core_silence().and_then(|ago| now.checked_sub(ago));
            by_heartbeat.max(period.pulsed_at)
        });
        let leader = core.server.borrow_watched().current_leader.map(NodeId);
        let data = core.data.borrow_watched();
        Sample {
            leader,
            applied: data.last_applied.map(|id| id.index),
            leads: self.leading().is_some(),
            has_backlog: data.last_applied != data.last_log,
            acknowledged_at,
        }
    }

    pub(super) fn refusal(&self) -> Option<VoteResponse> {
        if !self.pulsed_within(self.lease()) || self.is_transferring() {
            return None;
        }
        let last_log = self.core.as_ref()?.data.borrow_watched().last_log;
        let vote = self.period.as_ref()?.vote;
        Some(VoteResponse::new(vote, last_log, false))
    }

    /// True if pulses or slow links prolong this leader's lease, while that of its core has ended or may end before an entry reaches it.
    pub(super) fn needs_renewal(&self) -> bool {
        let is_stale = |silence| silence >= self.election_min() / 2;
        let (lease, lasts, silence) = (self.lease(), self.contact_lasts(), self.core_silence());
        let has_rested = self.pulsed_within(lasts) && silence.is_none_or(is_stale);
        // The core's lease counts from a heartbeat's start, so on slow links it can end just before the next answer.
        let awaits_answer =
            lasts > lease && silence.is_some_and(|it| it >= lease / 8 * 7 && it < lasts);
        self.leading().is_some() && (has_rested || awaits_answer)
    }

    pub(super) fn hears(&self, peer: NodeId) -> bool {
        let by_heartbeat = || {
            let data = self.core.as_ref()?.data.borrow_watched();
            Some(data.heartbeat.as_ref()?.get(&peer.0)?.as_ref()?.elapsed())
        };
        self.confirms(peer) || by_heartbeat().is_some_and(|ago| ago < self.answer_lasts())
    }

    /// Decides whether a leader rests until the next pulse. Returns what that is to say and to whom, if the group is idle.
    ///
    /// A group whose quorum is not `near` stays awake: the round trip that ends a rest would double the time of a call.
    pub(super) fn review(
        &mut self,
        is_near: impl Fn(NodeId) -> bool,
    ) -> Option<(Position, Vec<NodeId>)> {
        self.leading()?;
        let last_log = self.core.as_ref()?.data.borrow_watched().last_log;
        let period = self.period.as_mut()?;
        period.is_resting = false;
        if period.last_log.0 != last_log {
            period.last_log = (last_log, Instant::now());
        }
        let (vote, last_log) = (period.vote, last_log?);
        if period.last_log.1.elapsed() < REST_AFTER {
            return None;
        }
        let peers = period.peers.clone();
        let near = peers.iter().filter(|peer| is_near(**peer)).count();
        let is_idle = near >= peers.len().div_ceil(2)
            && self.may_rest_at(last_log)
            && self.is_everywhere(last_log, &peers)
            && peers.iter().all(|peer| self.hears(*peer));
        let is_resting = is_idle && peers.iter().all(|peer| self.confirms(*peer));
        self.period.as_mut()?.is_resting = is_resting;
        is_idle.then_some((Position { vote, last_log }, peers))
    }

    /// Notes whether a follower has confirmed a pulse that was sent under this vote. If not, it gets heartbeats again.
    pub(super) fn answered(&mut self, vote: Vote, peer: NodeId, sent: Option<Instant>) {
        let is_current = |it: &&mut Period| it.role.is_leader() && it.vote == vote;
        let Some(period) = self.period.as_mut().filter(is_current) else {
            return;
        };
        let Some(sent) = sent else {
            period.confirmed.remove(&peer);
            period.is_resting = false;
            return;
        };
        period.confirmed.insert(peer, sent);
        let as_recent = period.confirmed.values().filter(|at| **at >= sent).count();
        if as_recent >= period.peers.len().div_ceil(2) {
            period.pulsed_at = period.pulsed_at.max(Some(sent));
        }
    }

    /// Takes a pulse. True if this node follows its sender and has nothing left to learn from it. It rests then.
    pub(super) fn confirm(&mut self, at: Position, timeout: impl FnOnce() -> Duration) -> bool {
        if !self.may_rest_at(at.last_log) {
            return false;
        }
        let follows = |it: &&mut Period| it.role.is_follower() && it.vote == at.vote;
        let Some(period) = self.period.as_mut().filter(follows) else {
            return false;
        };
        if !std::mem::replace(&mut period.is_resting, true) {
            period.timeout = timeout();
        }
        period.pulsed_at = Some(Instant::now());
        true
    }

    /// Ends a follower's rest when its core would campaign, had pulses been heartbeats. Otherwise returns when that will be.
    pub(super) fn watch_silence(&mut self) -> Option<Instant> {
        // A transfer ends the lease.
        let lease = (!self.is_transferring()).then(|| self.lease());
        let period = self.period.as_mut()?;
        if !period.is_resting || period.role.is_leader() {
            return None;
        }
        let until = period.pulsed_at? + lease.unwrap_or_default() + period.timeout;
        period.is_resting = Instant::now() < until;
        period.is_resting.then_some(until)
    }

    fn leading(&self) -> Option<&Period> {
        self.period.as_ref().filter(|it| it.role.is_leader())
    }

    /// True if the conditions for a rest that leader and follower share are met: the group has recently shown life, no
    /// transfer is under way, and `last` is applied.
    fn may_rest_at(&self, last: LogId) -> bool {
        let silence_max = SUPERVISE_EVERY + self.answer_lasts();
        self.alive_at.is_some_and(|at| at.elapsed() < silence_max)
            && !self.is_transferring()
            && self.has_applied(last)
    }

    fn is_transferring(&self) -> bool {
        let term = self.period.as_ref().map(|it| it.vote.leader_id.term);
        self.transfer == term
    }

    fn confirms(&self, peer: NodeId) -> bool {
        let sent = self.leading().and_then(|it| it.confirmed.get(&peer));
        sent.is_some_and(|sent| sent.elapsed() < self.answer_lasts())
    }

    /// True if this is the last entry, and it is applied. A node that has restarted must also have heard of its commit.
    fn has_applied(&self, last: LogId) -> bool {
        self.core.as_ref().is_some_and(|core| {
            let data = core.data.borrow_watched();
            [data.last_log, data.cluster_committed, data.last_applied] == [Some(last); 3]
        })
    }

    /// True if these peers have stored the entry, and there are no learners beside them.
    fn is_everywhere(&self, last: LogId, peers: &[NodeId]) -> bool {
        self.core.as_ref().is_some_and(|core| {
            let data = core.data.borrow_watched();
            data.replication.as_ref().is_some_and(|stored| {
                stored.len() == peers.len() + 1 && stored.values().all(|it| *it == Some(last))
            })
        })
    }

    /// How often [contact](State::contact_lasts) has lapsed since a quorum last answered; `None` unless this node leads other voters.
    ///
    /// With slow disks and links, the first lapse does not count while a quorum gossips. Few entries renew the lease there, so a
    /// few lost packets end it, and an election would take much longer than this wait.
    fn leases_without_quorum(&self) -> Option<u128> {
        let period = self.leading().filter(|it| !it.peers.is_empty())?;
        let since = period.pulsed_at.unwrap_or(period.began).elapsed();
        let silence = self.core_silence().map_or(since, |core| core.min(since));
        let leases = silence.as_nanos() / self.contact_lasts().as_nanos().max(1);
        let is_excused = leases > 0 && self.latencies.has_slow_quorum(&period.peers);
        Some(leases - u128::from(is_excused))
    }

    /// The age of the last heartbeat or append that a quorum has answered.
    fn core_silence(&self) -> Option<Duration> {
        let data = self.core.as_ref()?.data.borrow_watched();
        data.last_quorum_acked.map(|at| at.elapsed())
    }

    fn peers(&self) -> &[NodeId] {
        self.period.as_ref().map_or(&[], |it| &it.peers)
    }

    fn round_trip(&self) -> Duration {
        self.latencies.round_trip(self.peers())
    }

    /// True if the answer to a pulse is too late to count after this time. That to a heartbeat would be too, so the core could not
    /// renew its lease over this link.
    pub(super) fn is_late(&self, took: Duration, interval: Duration) -> bool {
        took > interval && took > ANSWER_ROUND_TRIPS * self.round_trip()
    }

    /// How long a quorum's answer shows that the group works: a lease, or more on slow links.
    fn contact_lasts(&self) -> Duration {
        self.lease().max(LEASE_ROUND_TRIPS * self.round_trip())
    }

    /// How long a peer's answer shows that it keeps up: the shortest election timeout, or more on slow links.
    fn answer_lasts(&self) -> Duration {
        (self.election_min()).max(LEASE_ROUND_TRIPS * self.round_trip())
    }

    fn lease(&self) -> Duration {
        Duration::from_millis(self.timing.election_max_ms)
    }

    fn election_min(&self) -> Duration {
        Duration::from_millis(self.timing.election_min_ms)
    }
}
