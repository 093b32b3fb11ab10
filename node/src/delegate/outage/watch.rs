//! How one shard answers: how fast, and since when not at all.

use super::reports::Unreported;
use super::{is_silence, lock};
use crate::delegate::admit::Admitting;
use crate::limits::{ASK_WITHIN, FAILOVER_AFTER, OWN_DELAY_MIN, PROBE_EVERY, STALLED_AFTER};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use tokio::time::{Instant, sleep};
use weir_admission::ShardId;
use weir_proto::v1;

/// What a node knows of one shard.
pub(in crate::delegate) struct Watch {
    pub(in crate::delegate) shard: ShardId,
    state: Mutex<State>,
    unreported: Mutex<Unreported>,
    /// Held during the release of an ungated call. A repetition on another thread would find its report neither running nor
    /// released, and charge it again.
    pub(super) releasing: Mutex<()>,
}

#[derive(Default)]
struct State {
    /// A running average of the time that decisions take, which rises faster than it falls.
    delay: Duration,
    /// The time that the leader needs, as the branch has last named it.
    leader_within: Duration,
    answered_at: Option<Instant>,
    /// The present time without an answer. It is only set while a probe runs, so it cannot grow old unchecked.
    silence: Option<Silence>,
    is_probed: bool,
}

/// A time without an answer, during which this node was awake to hear one.
struct Silence {
    since: Instant,
    /// True once a probe that began within this silence has failed.
    is_confirmed: bool,
    /// When the probe's timer last fired.
    awake_at: Instant,
}

impl Silence {
    fn since(since: Instant) -> Silence {
        Silence {
            since,
            is_confirmed: false,
            awake_at: Instant::now(),
        }
    }
}

impl Watch {
    pub(super) fn new(shard: ShardId) -> Arc<Watch> {
        Arc::new(Watch {
            shard,
            state: Mutex::default(),
            unreported: Mutex::default(),
            releasing: Mutex::default(),
        })
    }

    pub(super) fn unreported(&self) -> MutexGuard<'_, Unreported> {
        lock(&self.unreported)
    }

    /// Notes a decision that took this long.
    pub(in crate::delegate) fn answered(&self, took: Duration, leader_within: Duration) {
        let mut state = lock(&self.state);
        // One decision across a pause of this node must not lengthen the next hundred reply windows.
        let took = took.min(ASK_WITHIN.max(leader_within));
        let weight = if took > state.delay { 4 } else { 32 };
        state.delay = (state.delay * (weight - 1) + took) / weight;
        state.leader_within = leader_within;
        (state.answered_at, state.silence) = (Some(Instant::now()), None);
    }

    /// The part of a reply window to set aside for the way to the leader and back. What is not needed costs no capacity once the
    /// call is released or confirmed.
    pub(in crate::delegate) fn own_delay(&self) -> Duration {
        OWN_DELAY_MIN + lock(&self.state).delay * 2
    }

    /// How long to wait for one decision.
    pub(in crate::delegate) fn patience(&self, fails_over: bool) -> Duration {
        let state = lock(&self.state);
        let least = if fails_over {
            FAILOVER_AFTER
        } else {
            ASK_WITHIN
        };
        least.max(state.delay * 4).max(state.leader_within)
    }

    /// True if the shard is known to have been silent for this long.
    pub(in crate::delegate) fn is_out(&self, after: Duration) -> bool {
        lock(&self.state).silence.as_ref().is_some_and(|it| {
            it.is_confirmed && it.since.elapsed() >= after && it.awake_at.elapsed() < STALLED_AFTER
        })
    }

    /// Notes that an ask has got no answer. True if the caller is to start the probe.
    fn missed(&self, asked_at: Instant) -> bool {
        let mut state = lock(&self.state);
        // An ask can only be older if this node has stood still.
        let waited = asked_at.elapsed().min(ASK_WITHIN);
        let since = state
            .answered_at
            .into_iter()
            .fold(Instant::now() - waited, Instant::max);
        state.silence.get_or_insert_with(|| Silence::since(since));
        !std::mem::replace(&mut state.is_probed, true)
    }

    /// Notes how a probe has ended that began at `begun`. True if no further one is needed.
    fn probed(&self, begun: Instant, was_answered: bool) -> bool {
        let mut state = lock(&self.state);
        if was_answered {
            (state.answered_at, state.silence) = (Some(Instant::now()), None);
        } else if let Some(silence) = &mut state.silence {
            silence.is_confirmed |= silence.since <= begun;
        }
        state.is_probed = state.silence.is_some();
        !state.is_probed
    }

    /// Begins the silence anew whenever this node has stood still, as a paused virtual machine does. Never resolves.
    async fn stay_awake(&self) {
        loop {
            sleep(PROBE_EVERY).await;
            if let Some(silence) = &mut lock(&self.state).silence {
                if silence.awake_at.elapsed() >= STALLED_AFTER {
                    *silence = Silence::since(Instant::now());
                }
                silence.awake_at = Instant::now();
            }
        }
    }

    /// Repeats a request until it is answered, or another is. It resolves to whether it was.
    async fn probe<F: Future<Output = bool>>(&self, request: impl Fn() -> F) {
        let probes = async {
            loop {
                let begun = Instant::now();
                if self.probed(begun, request().await) {
                    return;
                }
                sleep(PROBE_EVERY).await;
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
    /// Notes that an ask has got no answer, and probes its shard with dry runs of it until that answers.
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
mod tests {
    use super::*;
    use tokio::time::advance;

    const AFTER: Duration = Duration::from_secs(3);

    /// A shard that has missed an ask, and whose probes fail after `fail_after`.
    fn silent(asked_at: Instant, fail_after: Duration) -> Arc<Watch> {
        let watch = Watch::new(ShardId(0));
        assert!(watch.missed(asked_at));
        let probed = watch.clone();
        let fails = move || async move {
            sleep(fail_after).await;
            false
        };
        tokio::spawn(async move { probed.probe(fails).await });
        watch
    }

    async fn time_until_out(watch: &Watch) -> u128 {
        let begun = Instant::now();
        while !watch.is_out(AFTER) {
            sleep(Duration::from_millis(50)).await;
        }
        begun.elapsed().as_millis()
    }

    #[tokio::test(start_paused = true)]
    async fn an_outage_needs_both_its_time_and_a_failed_probe() {
        for (fail_after_ms, out_after_ms) in [(10, 3000), (4990, 5000)] {
            let watch = silent(Instant::now(), Duration::from_millis(fail_after_ms));
            assert_eq!(time_until_out(&watch).await, out_after_ms);
            watch.answered(Duration::ZERO, Duration::ZERO);
            assert!(!watch.is_out(Duration::ZERO));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn the_time_that_the_node_stood_still_is_no_silence() {
        let asked_at = Instant::now();
        advance(AFTER * 2).await;
        let watch = silent(asked_at, Duration::from_millis(10));
        assert_eq!(time_until_out(&watch).await, 2000);
        advance(AFTER * 2).await;
        assert_eq!(time_until_out(&watch).await, 3000);
    }
}
