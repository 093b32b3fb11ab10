//! How one shard answers: how fast, and since when not at all.

use super::reports::Unreported;
use super::{is_silence, lock};
use crate::delegate::admit::Admitting;
use crate::limits::{ASK_WITHIN, FAILOVER_AFTER, OWN_DELAY_MIN, PROBE_EVERY};
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;
use tokio::time::{Instant, sleep};
use weir_admission::ShardId;
use weir_proto::v1;

/// What a node knows of one shard.
pub(in crate::delegate) struct Watch {
    pub(in crate::delegate) shard: ShardId,
    state: Mutex<State>,
    unreported: Mutex<Unreported>,
}

#[derive(Default)]
struct State {
    /// A running average of the time that decisions take, which rises faster than it falls.
    delay: Duration,
    /// What the branch has last named as the time that the leader needs.
    leader_within: Duration,
    answered_at: Option<Instant>,
    /// When the first ask was sent that is followed by no answer. Only set while a probe runs, so it cannot grow old unchecked.
    silent_since: Option<Instant>,
    is_probed: bool,
}

impl Watch {
    pub(super) fn new(shard: ShardId) -> Watch {
        Watch {
            shard,
            state: Mutex::default(),
            unreported: Mutex::default(),
        }
    }

    pub(super) fn unreported(&self) -> MutexGuard<'_, Unreported> {
        lock(&self.unreported)
    }

    /// Notes a decision that took this long.
    pub(in crate::delegate) fn answered(&self, took: Duration, leader_within: Duration) {
        let mut state = lock(&self.state);
        let weight = if took > state.delay { 4 } else { 32 };
        state.delay = (state.delay * (weight - 1) + took) / weight;
        state.leader_within = leader_within;
        (state.answered_at, state.silent_since) = (Some(Instant::now()), None);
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

    /// True if the shard has been silent for this long.
    pub(in crate::delegate) fn is_out(&self, after: Duration) -> bool {
        let since = lock(&self.state).silent_since;
        since.is_some_and(|it| it.elapsed() >= after)
    }

    /// Notes that an ask has got no answer. True if the caller is to start the probe.
    fn missed(&self, asked_at: Instant) -> bool {
        let mut state = lock(&self.state);
        let since = state.answered_at.map_or(asked_at, |it| it.max(asked_at));
        state.silent_since.get_or_insert(since);
        !std::mem::replace(&mut state.is_probed, true)
    }

    /// Ends the silence if the probe was answered. True if the probe is over.
    fn probed(&self, was_answered: bool) -> bool {
        let mut state = lock(&self.state);
        if was_answered {
            (state.answered_at, state.silent_since) = (Some(Instant::now()), None);
        }
        state.is_probed = state.silent_since.is_some();
        !state.is_probed
    }
}

impl Admitting<'_> {
    /// Notes that an ask has got no answer, and probes its shard with dry runs of it until that answers.
    pub(in crate::delegate) fn suspect(&self, asked_at: Instant) {
        if !self.watch.missed(asked_at) {
            return;
        }
        let (delegate, caller) = (self.delegate.clone(), self.caller.clone());
        let probe = v1::AdmitRequest {
            ask: 1,
            dry_run: true,
            ..self.terms.clone()
        };
        let shard = self.watch.shard;
        self.delegate.spawn(async move {
            let Ok(watch) = delegate.outages.of(shard) else {
                return;
            };
            loop {
                let context = delegate.context(&caller, watch.patience(false) * 2);
                let decided = delegate.handler.admit(&context, probe.clone().into()).await;
                if watch.probed(!decided.is_err_and(|error| is_silence(&error))) {
                    return;
                }
                sleep(PROBE_EVERY).await;
            }
        });
    }
}
