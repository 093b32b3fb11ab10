//! Backoff from an overloaded shard: how often callers return to it. No socket, no clock.
//!
//! Waiting callers ask repeatedly. When so many ask that answers come too late to use, their own useless asks
//! keep the shard slow, and the overload outlives its cause. The retry budget limits retries within one
//! decision; this limits how often callers return for another.
//!
//! A decision is *wasted* if it ends with a late grant whose window cannot grow, a timeout, a connection refused for
//! lack of room, or an overload error that names no pause. A shard without a leader does not count: looking for one
//! puts no load on a leader, and a client's callers do it one at a time.

use crate::limits::{
    LOCAL_RETRY_MAX, LOCAL_RETRY_MIN, SHARD_BACKOFF_AFTER, SHARD_BACKOFF_DOUBLINGS_MAX,
    SHARD_BACKOFF_RESET,
};
use crate::transport::retry::doubled;
use std::time::Duration;
use tokio::time::Instant;

/// Backoff state for one shard, shared by all callers of a client.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct ShardBackoff {
    /// Rounds of wasted decisions since the last usable answer.
    rounds: u32,
    /// When the last of those rounds ended.
    ended_at: Option<Instant>,
}

impl ShardBackoff {
    /// Records a wasted decision that began at `started_at`.
    ///
    /// Decisions that overlap are one round, however many they are: the next round consists of decisions that
    /// began after a pause.
    pub(crate) fn wasted(&mut self, started_at: Instant, now: Instant) {
        let (shortest, _) = self.pause(now);
        if self.ended_at.is_none_or(|at| started_at >= at + shortest) {
            self.rounds = self.rounds.saturating_add(1);
            self.ended_at = Some(now);
        }
    }

    /// Ends the backoff, after a usable answer.
    pub(crate) fn reset(&mut self) {
        *self = ShardBackoff::default();
    }

    /// True if a decision should not retry wasted tries.
    pub(crate) fn is_backing_off(&mut self, now: Instant) -> bool {
        self.forget(now);
        self.rounds >= SHARD_BACKOFF_AFTER
    }

    /// The shortest and the longest pause before the next decision.
    pub(crate) fn pause(&mut self, now: Instant) -> (Duration, Duration) {
        self.forget(now);
        let rounds = self.rounds.saturating_sub(SHARD_BACKOFF_AFTER);
        let longer = |pause| doubled(pause, rounds.min(SHARD_BACKOFF_DOUBLINGS_MAX));
        (longer(LOCAL_RETRY_MIN), longer(LOCAL_RETRY_MAX))
    }

    fn forget(&mut self, now: Instant) {
        let is_old = |at: Instant| now.saturating_duration_since(at) >= SHARD_BACKOFF_RESET;
        if self.ended_at.is_some_and(is_old) {
            self.reset();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const LONGEST: Duration = LOCAL_RETRY_MAX.saturating_mul(1 << SHARD_BACKOFF_DOUBLINGS_MAX);
    /// The duration of a wasted decision.
    const DECISION: Duration = Duration::from_millis(250);

    /// Adds so many rounds, one after the other. Returns the longest pause after them, and the time.
    fn after_rounds(
        backoff: &mut ShardBackoff,
        rounds: u32,
        mut now: Instant,
    ) -> (Duration, Instant) {
        for _ in 0..rounds {
            let started_at = now + backoff.pause(now).1;
            now = started_at + DECISION;
            backoff.wasted(started_at, now);
        }
        (backoff.pause(now).1, now)
    }

    #[test]
    fn pauses_double_with_every_round_up_to_a_limit() {
        let created_at = Instant::now();
        let mut backoff = ShardBackoff::default();
        let mut now = created_at;
        let mut pauses = Vec::new();
        for _ in 0..10 {
            let (pause, later) = after_rounds(&mut backoff, 1, now);
            now = later;
            pauses.push(pause.as_millis());
        }
        assert_eq!(
            pauses,
            [
                400, 400, 800, 1_600, 3_200, 6_400, 6_400, 6_400, 6_400, 6_400
            ]
        );
    }

    #[test]
    fn one_usable_answer_ends_the_backoff() {
        let now = Instant::now();
        let mut backoff = ShardBackoff::default();
        let (pause, now) = after_rounds(&mut backoff, 20, now);
        assert!(backoff.is_backing_off(now) && pause == LONGEST);
        backoff.reset();
        assert!(!backoff.is_backing_off(now));
        assert_eq!(backoff.pause(now), (LOCAL_RETRY_MIN, LOCAL_RETRY_MAX));
        let (pause, now) = after_rounds(&mut backoff, 1, now);
        assert!(!backoff.is_backing_off(now) && pause == LOCAL_RETRY_MAX);
    }

    #[test]
    fn backoff_expires() {
        let (_, now) = after_rounds(&mut ShardBackoff::default(), 20, Instant::now());
        let mut backoff = ShardBackoff::default();
        let (_, now) = after_rounds(&mut backoff, 20, now);
        let nearly = now + SHARD_BACKOFF_RESET - Duration::from_millis(1);
        assert!(backoff.is_backing_off(nearly));
        assert!(!backoff.is_backing_off(now + SHARD_BACKOFF_RESET));
    }

    proptest! {
        /// Overlapping wasted decisions count as one round, and rounds follow each other no faster than pauses
        /// allow.
        #[test]
        fn concurrent_callers_back_off_no_faster_than_one(
            decisions in prop::collection::vec((0_u64..20_000, 1_u64..500), 1..400),
        ) {
            let created_at = Instant::now();
            let at = |ms: u64| created_at + Duration::from_millis(ms);
            let mut decisions: Vec<(u64, u64)> =
                decisions.into_iter().map(|(started, takes)| (started + takes, started)).collect();
            decisions.sort_unstable();
            let mut backoff = ShardBackoff::default();
            let (mut rounds, mut free_at) = (0, 0);
            for (ends, started) in decisions {
                // The rule of the backoff, written naively in milliseconds.
                if rounds == 0 || started >= free_at {
                    rounds += 1;
                    let doublings = u32::saturating_sub(rounds, SHARD_BACKOFF_AFTER).min(SHARD_BACKOFF_DOUBLINGS_MAX);
                    free_at = ends + (100 << doublings);
                }
                backoff.wasted(at(started), at(ends));
                prop_assert_eq!(backoff.rounds, rounds);
                let (shortest, longest) = backoff.pause(at(ends));
                prop_assert!(LOCAL_RETRY_MIN <= shortest && shortest * 4 == longest && longest <= LONGEST);
            }
        }
    }
}
