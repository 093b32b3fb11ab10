//! What to do after a failed try: retry, after a pause, or stop. No socket, no clock, no randomness.

use crate::limits::{
    BACKOFF_MAX, BACKOFF_MIN, HINTS_IN_A_ROW_MAX, RETRY_IN_MAX, SENDS_PER_DECISION_MAX,
    SENDS_PER_DELIVERY_MAX, STALE_IN_A_ROW_MAX, UNTRUSTED_TRIES_MAX,
};
use crate::transport::failure::{Cause, Failure, Silence};
use std::time::Duration;

/// Why a request is sent, which decides what overload does to it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Purpose {
    /// A decision: overload ends it with a deferral, to free the caller's slot.
    Decision,
    /// Something that must be delivered: overload only delays it.
    #[default]
    Delivery,
    /// A report, which frees nothing: overload ends its delivery, and its calls are kept for a later one.
    Report,
}

/// Counters of one decision or delivery.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct RetryState {
    purpose: Purpose,
    sends: u32,
    pauses: u32,
    hints_in_a_row: u32,
    was_late: bool,
    stale: u32,
    untrusted: u32,
    moved: bool,
}

impl RetryState {
    /// The state before the first send.
    pub(crate) fn new(purpose: Purpose) -> RetryState {
        RetryState {
            purpose,
            sends: 1,
            ..RetryState::default()
        }
    }

    /// The pause before a retry after `failure`, with `remaining` time left and a `jitter` below [`JITTER_STEPS`].
    ///
    /// `None` gives up: a retry will not help, the retries are used up, or the pause would use up the remaining time.
    pub(crate) fn after(
        &mut self,
        failure: &Failure,
        remaining: Duration,
        jitter: u32,
    ) -> Option<Duration> {
        let hints_in_a_row = std::mem::take(&mut self.hints_in_a_row);
        let pause = match failure.cause {
            Cause::NotLeader(Some(_)) if hints_in_a_row < HINTS_IN_A_ROW_MAX => {
                self.hints_in_a_row = hints_in_a_row + 1;
                Duration::ZERO
            }
            Cause::NotLeader(_) | Cause::Silent(_) | Cause::CutShort => {
                self.pause(failure.retry_in, jitter)
            }
            Cause::WindowTooShort => Duration::ZERO,
            Cause::Late if self.was_late => self.pause(None, jitter),
            Cause::Late => {
                self.was_late = true;
                Duration::ZERO
            }
            Cause::Stale => {
                self.stale += 1;
                (self.stale <= STALE_IN_A_ROW_MAX).then_some(Duration::ZERO)?
            }
            Cause::Overloaded | Cause::Expired => match self.purpose {
                Purpose::Decision | Purpose::Report => return None,
                Purpose::Delivery => {
                    self.pause(failure.retry_in.map(|it| with_jitter(it, jitter)), jitter)
                }
            },
            Cause::Crowd(_) | Cause::Full | Cause::Shortage => match self.purpose {
                Purpose::Decision => return None,
                Purpose::Delivery | Purpose::Report => self.pause(failure.retry_in, jitter),
            },
            Cause::Untrusted | Cause::Unconfirmed(_) => {
                self.untrusted += 1;
                (self.untrusted < UNTRUSTED_TRIES_MAX).then_some(Duration::ZERO)?
            }
            Cause::Fault(_) => return None,
        };
        let sends_max = match self.purpose {
            Purpose::Decision => SENDS_PER_DECISION_MAX,
            Purpose::Delivery | Purpose::Report => SENDS_PER_DELIVERY_MAX,
        };
        if self.sends >= sends_max || pause >= remaining {
            return None;
        }
        self.sends += 1;
        Some(pause)
    }

    /// True if a retry after `failure` is charged to the retry budget: if the failed try may have left work
    /// behind, which a slow node would then do twice.
    ///
    /// Free retries are bounded in other ways. A node that does not lead did no work, and only three hints are
    /// followed in a row; a node that names a pause has chosen its own load; a try that was never sent is
    /// followed by a backoff; stale answers are retried twice; a late grant has paid when it was found late. The
    /// calls of a session that ended move to the next one together: the first of them pays, and so does every call
    /// that has to move again.
    pub(crate) fn costs(&mut self, failure: &Failure) -> bool {
        let moves = failure.cause == Cause::Silent(Silence::Session)
            && failure.may_have_happened
            && failure.retry_in.is_none();
        failure.is_wasted() || (moves && std::mem::replace(&mut self.moved, true))
    }

    /// See [`backoff`]; at least as long as the node asked for.
    fn pause(&mut self, at_least: Option<Duration>, jitter: u32) -> Duration {
        let pause = backoff(self.pauses, jitter);
        self.pauses += 1;
        pause.max(at_least.unwrap_or(Duration::ZERO))
    }
}

/// The pause after `pauses` others: doubles from [`BACKOFF_MIN`] to [`BACKOFF_MAX`]; half of it is jitter.
pub(crate) fn backoff(pauses: u32, jitter: u32) -> Duration {
    let full = doubled(BACKOFF_MIN, pauses).min(BACKOFF_MAX);
    jittered(full / 2, full, jitter)
}

/// A pause that was doubled so many times, but at most ten.
pub(crate) fn doubled(pause: Duration, times: u32) -> Duration {
    pause.saturating_mul(1 << times.min(10))
}

/// A pause that a node has named, and up to half as much again, so that those whom it refused together do not return together.
pub(crate) fn with_jitter(pause: Duration, jitter: u32) -> Duration {
    let pause = pause.min(RETRY_IN_MAX);
    jittered(pause, pause + pause / 2, jitter)
}

/// Jitter is a number from 0 to one less than this.
pub(crate) const JITTER_STEPS: u32 = 1_024;

/// A duration from `low` to `high`, by a `jitter` below [`JITTER_STEPS`].
pub(crate) fn jittered(low: Duration, high: Duration, jitter: u32) -> Duration {
    low + high.saturating_sub(low) * (jitter % JITTER_STEPS) / JITTER_STEPS
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::borrow::Cow;

    const NOW: Option<Duration> = Some(Duration::ZERO);
    const LONG: Duration = Duration::from_secs(60);
    const NO_HINT: Failure = failure(Cause::NotLeader(None), None);
    const SILENT: Failure = failure(Cause::Silent(Silence::Timeout), None);
    const LATE: Failure = failure(Cause::Late, None);
    const STALE: Failure = failure(Cause::Stale, None);
    const FULL: Failure = failure(Cause::Overloaded, Some(Duration::from_millis(70)));

    const fn failure(cause: Cause, retry_in: Option<Duration>) -> Failure {
        Failure {
            cause,
            message: Cow::Borrowed(""),
            may_have_happened: true,
            retry_in,
            lacks_token: false,
        }
    }

    fn hint() -> Failure {
        let address = "b:1".into();
        Failure::not_leader(Some(address))
    }

    fn no_answer(retry_in: Option<Duration>, silence: Silence) -> Failure {
        failure(Cause::Silent(silence), retry_in)
    }

    fn ms(n: u64) -> Option<Duration> {
        Some(Duration::from_millis(n))
    }

    /// Applies failures one after the other and checks what follows each, with zero jitter (the shortest
    /// pauses).
    fn check(claim: &str, purpose: Purpose, steps: &[(Failure, Option<Duration>)]) {
        let mut retries = RetryState::new(purpose);
        for (step, (failure, expected)) in steps.iter().enumerate() {
            assert_eq!(
                retries.after(failure, LONG, 0),
                *expected,
                "{claim}: step {step}"
            );
        }
    }

    #[test]
    fn each_failure_is_followed_by_the_right_retry() {
        check(
            "hints are followed at once, but not forever",
            Purpose::Decision,
            &[
                (hint(), NOW),
                (hint(), NOW),
                (hint(), NOW),
                (hint(), ms(5)),
                (hint(), NOW),
            ],
        );
        check(
            "missing answers double the pause up to its maximum",
            Purpose::Decision,
            &[
                (SILENT, ms(5)),
                (NO_HINT, ms(10)),
                (SILENT, ms(20)),
                (SILENT, ms(40)),
                (SILENT, ms(80)),
                (SILENT, ms(100)),
                (SILENT, ms(100)),
            ],
        );
        check(
            "a node may ask for a longer pause",
            Purpose::Decision,
            &[(
                no_answer(Some(Duration::from_millis(300)), Silence::Shard),
                ms(300),
            )],
        );
        check(
            "the first late grant is retried at once",
            Purpose::Decision,
            &[(LATE, NOW), (LATE, ms(5)), (LATE, ms(10))],
        );
        check(
            "stale answers are retried twice",
            Purpose::Decision,
            &[(STALE, NOW), (STALE, NOW), (STALE, None)],
        );
        check(
            "overload ends a decision",
            Purpose::Decision,
            &[(FULL, None)],
        );
        check(
            "overload delays a delivery",
            Purpose::Delivery,
            &[(FULL, ms(70)), (FULL, ms(70))],
        );
    }

    #[test]
    fn only_failures_that_may_leave_work_cost_a_retry() {
        let requested = Some(Duration::from_millis(70));
        let rows = [
            ("a hint", hint(), false),
            ("no hint", NO_HINT, false),
            ("a timeout", SILENT, true),
            ("no connection", Failure::unsendable(String::new()), false),
            (
                "no quorum",
                no_answer(requested, Silence::Shard).unsent(),
                false,
            ),
            (
                "a requested pause",
                no_answer(requested, Silence::Shard),
                false,
            ),
            ("a late grant", LATE, true),
            ("a stale answer", STALE, false),
            ("overload with a pause", FULL, false),
            ("overload", Failure::overloaded(None), true),
        ];
        let mut retries = RetryState::new(Purpose::Delivery);
        for (claim, failure, costs) in rows {
            assert_eq!(retries.costs(&failure), costs, "{claim}");
        }
        let ended = no_answer(None, Silence::Session);
        assert!(!retries.costs(&ended), "the first move is free");
        assert!(retries.costs(&ended), "the second one is not");
    }

    #[test]
    fn a_pause_never_uses_up_the_remaining_time() {
        for jitter in 0..1_024 {
            for remaining_ms in [0, 1, 5, 9, 10, 50, 99, 1_000] {
                let remaining = Duration::from_millis(remaining_ms);
                let mut retries = RetryState::new(Purpose::Delivery);
                for _ in 0..10 {
                    match retries.after(&SILENT, remaining, jitter) {
                        Some(pause) => assert!(pause < remaining && pause < BACKOFF_MAX),
                        None => assert!(remaining <= BACKOFF_MAX),
                    }
                }
            }
        }
    }

    #[test]
    fn sends_are_bounded_for_every_failure() {
        let bounds = [
            (Purpose::Decision, SENDS_PER_DECISION_MAX),
            (Purpose::Delivery, SENDS_PER_DELIVERY_MAX),
        ];
        for (purpose, most) in bounds {
            for failure in [hint(), NO_HINT, SILENT, LATE] {
                let mut retries = RetryState::new(purpose);
                let goes_on = |_: &u32| retries.after(&failure, LONG, 512).is_some();
                let repeats = (0..2 * most).take_while(goes_on).count();
                assert_eq!(repeats + 1, most as usize, "{failure:?}");
            }
        }
    }

    #[test]
    fn jitter_stays_in_its_range() {
        let (low, high) = (Duration::from_millis(100), Duration::from_millis(400));
        assert_eq!(jittered(low, high, 0), low);
        assert!(jittered(low, high, 1_023) < high);
        assert!(jittered(low, high, 512) > low);
    }
}
