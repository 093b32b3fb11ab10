//! How one shard answers: how fast, and since when not at all.

use super::budget::RetryBudget;
use super::reports::Queue;
use super::resume::Window;
use super::{is_silence, lock};
use crate::delegate::admit::Admitting;
use crate::limits::{
    ASK_WITHIN, EVIDENCE_RECENT_FOR, FAILOVER_AFTER, OWN_DELAY_MIN, PROBE_EVERY, REVIEW_EVERY,
    SLOWNESS_COUNTS_FOR, STALLED_AFTER,
};
use crate::shards::RecentSlowness;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use tokio::sync::futures::Notified;
use tokio::sync::{Notify, OwnedSemaphorePermit};
use tokio::time::{Instant, sleep, sleep_until};
use weir_admission::ShardId;
use weir_proto::v1;

/// Tells when this node last had evidence that a shard is live.
type Evidence = Box<dyn Fn() -> Option<Instant> + Send + Sync>;

/// What a node knows of one shard.
pub(in crate::delegate) struct Watch {
    pub(in crate::delegate) shard: ShardId,
    evidence: Evidence,
    ungated_after: Duration,
    state: Mutex<State>,
    /// Notified when the [`Condition`] changes.
    changed: Notify,
    reports: Mutex<Queue>,
}

/// How a shard is doing, from good to bad.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::delegate) enum Condition {
    /// There has been an answer or evidence since an ask last failed.
    Live,
    /// An ask has failed since then, but they are recent. The shard may only be slow.
    Doubtful,
    /// They are old too, as during an election. Requests wait for the probe.
    Silent,
    /// That has lasted long enough for an outage, and a probe has failed.
    Out,
}

#[derive(Default)]
struct State {
    /// A running average of the time that decisions take, which rises faster than it falls.
    delay: Duration,
    /// The time that the leader needs, as the branch has last named it.
    leader_within: Duration,
    /// The time that an ask gets because the shard is slow, or has outlived the timeouts of others.
    slowness: RecentSlowness,
    answered_at: Option<Instant>,
    /// The present time without an answer. It is only set while a probe runs, so it cannot grow old unchecked.
    silence: Option<Silence>,
    is_probed: bool,
    retries: RetryBudget,
    /// Set from the end of a silence in which requests have waited.
    window: Option<Window>,
}

/// A time without an answer or evidence, during which this node was awake to hear them.
struct Silence {
    since: Instant,
    /// When the first ask failed. Evidence from before then does not end the silence, but only shortens it.
    noticed_at: Instant,
    /// True if an ask has failed for lack of time, and not of a leader.
    has_timed_out: bool,
    /// As it was at the last review.
    condition: Condition,
    /// True once a probe that began within this silence has failed.
    is_confirmed: bool,
    /// When the probe's timer last fired.
    awake_at: Instant,
}

impl Watch {
    pub(super) fn new(shard: ShardId, ungated_after: Duration, evidence: Evidence) -> Arc<Watch> {
        Arc::new(Watch {
            shard,
            evidence,
            ungated_after,
            state: Mutex::default(),
            changed: Notify::new(),
            reports: Mutex::default(),
        })
    }

    pub(super) fn reports(&self) -> MutexGuard<'_, Queue> {
        lock(&self.reports)
    }

    /// Notes a decision that took this long.
    pub(in crate::delegate) fn answered(&self, took: Duration, leader_within: Duration) {
        let mut state = lock(&self.state);
        // One decision across a pause of this node must not lengthen the next hundred reply windows.
        let usual = took.min(ASK_WITHIN.max(leader_within));
        let weight = if usual > state.delay { 4 } else { 32 };
        state.delay = (state.delay * (weight - 1) + usual) / weight;
        state.leader_within = leader_within;
        state.answered_at = Some(Instant::now());
        state.retries.earn();
        if let Some(window) = &mut state.window {
            window.grow();
        }
        state.window.take_if(|it| it.is_over());
        self.end_silence(&mut state);
        (state.slowness).record(SLOWNESS_COUNTS_FOR, |it| it.committed(took));
    }

    /// The part of a reply window to set aside for the way to the leader and back. What is not needed costs no capacity once the
    /// call is released or confirmed.
    pub(in crate::delegate) fn own_delay(&self) -> Duration {
        let state = lock(&self.state);
        OWN_DELAY_MIN + (state.delay * 2).max(state.slowness.get().unusual())
    }

    /// How long a commit may take on slow disks; zero on others.
    pub(in crate::delegate) fn slow_commit(&self) -> Duration {
        lock(&self.state).slowness.get().unusual()
    }

    /// How long to wait for one decision.
    pub(in crate::delegate) fn patience(&self, fails_over: bool) -> Duration {
        let state = lock(&self.state);
        let least = if fails_over {
            FAILOVER_AFTER
        } else {
            ASK_WITHIN
        };
        (least.max(state.delay * 4)).max(state.leader_within.max(state.slowness.get().needed()))
    }

    /// True if a new ask has nothing to wait for.
    pub(in crate::delegate) fn is_clear(&self) -> bool {
        let state = lock(&self.state);
        state.silence.is_none() && state.window.is_none()
    }

    /// The shard's condition, by the latest evidence.
    pub(in crate::delegate) fn review(&self) -> Condition {
        let evidence = (self.evidence)();
        let state = &mut *lock(&self.state);
        let Some(silence) = &mut state.silence else {
            return Condition::Live;
        };
        if evidence > Some(silence.noticed_at) {
            self.end_silence(state);
            return Condition::Live;
        }
        silence.since = evidence.map_or(silence.since, |at| at.max(silence.since));
        let heard_at = evidence.max(state.answered_at);
        let is_out = silence.is_confirmed
            && silence.since.elapsed() >= self.ungated_after
            && silence.awake_at.elapsed() < STALLED_AFTER;
        let condition = if is_out {
            Condition::Out
        } else if heard_at.is_some_and(|at| at.elapsed() < EVIDENCE_RECENT_FOR) {
            Condition::Doubtful
        } else {
            Condition::Silent
        };
        if std::mem::replace(&mut silence.condition, condition) != condition {
            state.window.take_if(|_| condition >= Condition::Silent);
            self.changed.notify_waiters();
        }
        condition
    }

    /// Resolves at the next change of the condition after this call.
    pub(in crate::delegate) fn changed(&self) -> Notified<'_> {
        self.changed.notified()
    }

    /// The way into the window through which asks return after a silence, if there is one. See [`Window::enter`].
    pub(in crate::delegate) fn resumption(
        &self,
    ) -> Option<impl Future<Output = Option<OwnedSemaphorePermit>> + use<>> {
        let mut state = lock(&self.state);
        state.window.take_if(|it| it.is_over());
        state.window.as_ref().map(Window::enter)
    }

    /// Takes one retry from the shard's budget. False if none is left.
    pub(in crate::delegate) fn draw_retry(&self) -> bool {
        lock(&self.state).retries.draw()
    }

    /// Gives back a retry that has succeeded.
    pub(in crate::delegate) fn pay_back_retry(&self) {
        lock(&self.state).retries.pay_back();
    }

    fn end_silence(&self, state: &mut State) {
        let Some(silence) = state.silence.take() else {
            return;
        };
        if silence.has_timed_out {
            // The time without a quorum says nothing about that of a commit.
            let commit = (silence.condition < Condition::Silent).then(|| silence.since.elapsed());
            let least = FAILOVER_AFTER.max(commit.unwrap_or_default());
            (state.slowness).record(SLOWNESS_COUNTS_FOR, |it| {
                it.outlived(it.needed().max(least))
            });
        }
        if silence.condition >= Condition::Silent {
            state.window = Some(Window::new());
        }
        self.changed.notify_waiters();
    }

    /// Notes that an ask has got no answer. True if the caller is to start the probe.
    fn missed(&self, asked_at: Instant) -> bool {
        let (mut state, now) = (lock(&self.state), Instant::now());
        // An ask can only be older if this node has stood still.
        let waited = asked_at.elapsed().min(ASK_WITHIN);
        let since = (state.answered_at.into_iter()).fold(now - waited, Instant::max);
        state.silence.get_or_insert(Silence {
            since,
            noticed_at: now,
            has_timed_out: false,
            condition: Condition::Doubtful,
            is_confirmed: false,
            awake_at: now,
        });
        !std::mem::replace(&mut state.is_probed, true)
    }

    /// Notes that the ask which was last missed has run out of time.
    pub(in crate::delegate) fn timed_out(&self) {
        if let Some(silence) = &mut lock(&self.state).silence {
            silence.has_timed_out = true;
        }
    }

    /// Notes how a probe has ended that began at `begun`.
    fn probed(&self, begun: Instant, was_answered: bool) {
        let mut state = lock(&self.state);
        if was_answered {
            state.answered_at = Some(Instant::now());
            self.end_silence(&mut state);
        } else if let Some(silence) = &mut state.silence {
            silence.is_confirmed |= silence.since <= begun;
        }
    }

    /// True if the probe has to go on. Otherwise the next ask that fails starts another.
    fn needs_probe(&self) -> bool {
        let mut state = lock(&self.state);
        state.is_probed = state.silence.is_some();
        state.is_probed
    }

    /// Follows the evidence, and begins the silence anew whenever this node has stood still, as a paused virtual machine does.
    /// Never resolves.
    async fn stay_awake(&self) {
        loop {
            sleep(REVIEW_EVERY).await;
            if let Some(silence) = &mut lock(&self.state).silence {
                if silence.awake_at.elapsed() >= STALLED_AFTER {
                    (silence.since, silence.is_confirmed) = (Instant::now(), false);
                }
                silence.awake_at = Instant::now();
            }
            self.review();
        }
    }

    /// Watches the shard until its silence ends. `request` resolves to whether it was answered.
    ///
    /// While there is recent evidence, the shard gets no request. Without any, only a request shows that a branch decides alone,
    /// or that a leader of version 1.0 is back.
    async fn probe<F: Future<Output = bool>>(&self, request: impl Fn() -> F) {
        let probes = async {
            while self.needs_probe() {
                let begun = Instant::now();
                if self.review() < Condition::Silent {
                    sleep(REVIEW_EVERY).await;
                    continue;
                }
                self.probed(begun, request().await);
                sleep_until(begun + PROBE_EVERY).await;
            }
        };
        tokio::select! {
            biased;
            () = self.stay_awake() => {}
            () = probes => {}
        }
    }
}

impl Admitting<'_> {
    /// Notes that an ask has got no answer, and watches its shard until that is live again. Any probe is a dry run of the ask.
    pub(in crate::delegate) fn suspect(&self, asked_at: Instant) {
        if !self.watch.missed(asked_at) {
            return;
        }
        let (delegate, caller) = (self.delegate.clone(), self.caller.clone());
        let watch = self.watch.clone();
        let dry_run = v1::AdmitRequest {
            ask: 1,
            dry_run: true,
            ..self.terms.clone()
        };
        self.delegate.spawn(async move {
            let is_answered = || async {
                let context = delegate.context(&caller, watch.patience(false) * 3 / 2);
                let decided = delegate.handler.admit(&context, dry_run.clone().into());
                !decided.await.is_err_and(|error| is_silence(&error))
            };
            watch.probe(is_answered).await;
        });
    }
}

#[cfg(test)]
mod tests;
