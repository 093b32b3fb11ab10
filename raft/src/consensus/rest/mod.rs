//! Lets idle groups rest, so that they cost next to nothing.
//!
//! A core *ticks* while its timers run: a leader's sends each follower heartbeats, and a follower's waits for them. A group
//! whose log has stood still for [`REST_AFTER`](crate::limits::REST_AFTER) does without. Instead, its leader's node names it in
//! the *pulse*, one message per heartbeat and peer for all such groups ([`pulse`]). A follower confirms the groups in which
//! it has the same vote and has applied the same log, and stops their ticks. Once all followers confirm, so does the leader.
//!
//! The cores know nothing of pulses, so their leases run out. [`state`] keeps for each group what stands in for them:
//!
//! | a core that ticks | a group that rests |
//! |---|---|
//! | refuses votes for a lease after a heartbeat | refuses them for a lease after a pulse |
//! | campaigns after a lease and an election timeout | ticks again that long after a pulse, and then campaigns at once |
//! | takes entries while a quorum answers its heartbeats | sends one round of heartbeats before its next entry |
//!
//! Nothing has to announce the end of a rest. A group with a new entry, a transfer or a silent follower is left out of the
//! next pulse, and its leader ticks again. A program that knows no pulses confirms none, so its groups stay awake.
//!
//! A pulse must not succeed where a heartbeat would fail, or a leader that cannot serve would never be replaced. So an answer
//! counts only if it is as prompt as that to a heartbeat has to be. And since pulses come from the main thread, a group has to
//! [show](Consensus::show_life) at each of its checks that its own thread runs, and that its core answers.
//!
//! None of this bears on safety: a pulse commits nothing, and confirms no read.

pub(crate) mod pulse;
mod state;

pub(crate) use state::Rest;

use self::state::State;
use super::Consensus;
use super::evidence::Sample;
use crate::NodeId;
use crate::limits::SUPERVISE_EVERY;
use crate::types::VoteResponse;
use openraft::ReadPolicy;
use std::time::Duration;

/// While this guard lives, a leader's core ticks, and so repeats heartbeats that were lost.
pub(crate) struct Awake<'a>(&'a Consensus);

impl Drop for Awake<'_> {
    fn drop(&mut self) {
        self.0.with_rest(State::release);
    }
}

impl Consensus {
    /// Ends the rest if the core has a new vote, role or membership. Call it after each such change, and for a new core.
    pub(crate) fn follow_core(&self) {
        self.with_rest(State::forget_ticks);
        self.election().follow_core();
    }

    /// Lets pulses speak for the group until its next check is overdue. Call it on the group's thread.
    pub(crate) async fn show_life(&self) {
        // A core may hang on its disk. It is woken to find out only if something has waited for it.
        if self.with_rest(|rest| rest.is_awaited()) {
            let raft = self.raft();
            let answer = tokio::time::timeout(SUPERVISE_EVERY, raft.with_raft_state(|_| ()));
            if !matches!(answer.await, Ok(Ok(()))) {
                return;
            }
        }
        self.with_rest(State::note_life);
    }

    /// Keeps a leader's core ticking until the guard is dropped. Hold the guard while something waits for the answers
    /// to heartbeats, as a linearizable read does.
    pub(crate) fn keep_awake(&self) -> Awake<'_> {
        self.with_rest(State::hold);
        Awake(self)
    }

    /// Renews the lease of a leader's core after a rest or on slow links, so that it takes entries. That takes up to two round trips.
    pub(crate) async fn renew_lease(&self) {
        if !self.with_rest(|rest| rest.needs_renewal()) {
            return;
        }
        let (_awake, raft) = (self.keep_awake(), self.raft());
        let confirm = Box::pin(raft.ensure_linearizable(ReadPolicy::ReadIndex));
        // If it fails, the core refuses the entry and says why.
        drop(tokio::time::timeout(self.lease(), confirm).await);
    }

    /// The answer to a candidate, if pulses show that the leader is alive.
    pub(crate) fn refusal_at_rest(&self) -> Option<VoteResponse> {
        self.with_rest(|rest| rest.refusal())
    }

    /// True if, less than `silence` ago, this follower confirmed a pulse, or a quorum confirmed one of this leader.
    pub(crate) fn pulsed_within(&self, silence: Duration) -> bool {
        self.with_rest(|rest| rest.pulsed_within(silence))
    }

    /// True if this node leads, and a peer has answered a heartbeat or a pulse within the shortest election timeout.
    pub(crate) fn has_contact_with(&self, peer: NodeId) -> bool {
        self.with_rest(|rest| rest.hears(peer))
    }

    /// Reads what the core and the pulses show of the quorum.
    pub(super) fn with_sample<R>(&self, f: impl FnOnce(Sample) -> R) -> R {
        let rest = self.inner.rest.lock();
        f(rest.sample())
    }

    /// True while the core does not tick.
    pub(crate) fn is_resting(&self) -> bool {
        self.inner.rest.is_resting()
    }

    /// Reads or changes the state, and then lets the core tick or not, as follows from it.
    fn with_rest<R>(&self, f: impl FnOnce(&mut State) -> R) -> R {
        let mut rest = self.inner.rest.lock();
        rest.note_transfer(self.contact().last_transfer().map(|(_, term)| term));
        let result = f(&mut rest);
        if let Some(ticks) = rest.change_of_ticks() {
            // This is the timer for heartbeats. That for elections has a switch of its own, which depends on more.
            self.raft().runtime_config().tick(ticks);
            drop(rest);
            self.update_campaigning();
        }
        result
    }
}
