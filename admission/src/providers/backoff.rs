//! Slows an account down while its provider is overloaded, and speeds it up again.
//!
//! It decides once in each *round* of calls, by the share of bad responses. A provider that says it is overloaded often
//! is so whatever we do, so the pace falls only if most calls fail, and recovers fast. Slow responses under a policy
//! with `slow_after` are our own doing: a few of them lower the pace, and it rises in small steps (AIMD).

use super::scaled;
use crate::Micros;
use crate::encoding::codec::canonical;
use crate::types::time::Time;

/// The whole pace.
const FULL: u64 = 1_024;
/// The least part of it, 1/16: enough calls to notice the recovery.
const LEAST: u64 = FULL / 16;
/// The additive step under `slow_after`.
const STEP: u64 = FULL / 128;
/// A round has this many starts, so that chance does not decide it.
const ROUND_STARTS: u64 = 16;
/// After this time, two starts are enough.
const ROUND_LONG: Micros = 7_500_000;
const LONG_ROUND_STARTS: u64 = 2;
/// Without those, the pace doubles in this time.
const ROUND_QUIET: Micros = 60_000_000;
/// Reporters whose bad responses are counted apart. With more, no single one matters.
const TALLIES_MAX: usize = 16;

/// The backoff of one account.
#[derive(Clone, Debug)]
pub(super) struct Backoff {
    /// What is left of the pace, in parts of [`FULL`].
    factor: u64,
    lowered_at: Option<Time>,
    round: Round,
}

#[derive(Clone, Debug, Default)]
struct Round {
    began: Time,
    starts: u64,
    /// Bad responses by reporter.
    tallies: Vec<(u64, Tally)>,
    /// Those of further reporters.
    rest: Tally,
}

/// Bad responses.
#[derive(Clone, Copy, Debug, Default)]
struct Tally {
    all: u64,
    /// Those whose calls started at the present pace.
    fresh: u64,
}

canonical!(Backoff {
    factor,
    lowered_at,
    round
});
canonical!(Round {
    began,
    starts,
    tallies,
    rest
});
canonical!(Tally { all, fresh });

impl Backoff {
    pub(super) fn off(now: Time) -> Backoff {
        Backoff {
            factor: FULL,
            lowered_at: None,
            round: Round::from(now),
        }
    }

    pub(super) fn is_off(&self) -> bool {
        self.factor >= FULL
    }

    /// What it leaves of a pace.
    pub(super) fn apply(&self, pace: u64) -> u64 {
        scaled(pace, self.factor.min(FULL), FULL)
    }

    pub(super) fn started(&mut self, calls: u32) {
        self.round.starts = self.round.starts.saturating_add(calls.into());
    }

    /// Counts an overloaded or slow response to some calls with this start.
    pub(super) fn count_bad(&mut self, reporter: u64, start: Time, calls: u32) {
        let Round { tallies, rest, .. } = &mut self.round;
        if tallies.len() < TALLIES_MAX && tallies.iter().all(|(it, _)| *it != reporter) {
            tallies.push((reporter, Tally::default()));
        }
        let own = tallies.iter_mut().find(|(it, _)| *it == reporter);
        let tally = own.map_or(rest, |(_, tally)| tally);
        let is_fresh = self.lowered_at.is_none_or(|at| start > at);
        tally.all = tally.all.saturating_add(calls.into());
        if is_fresh {
            tally.fresh = tally.fresh.saturating_add(calls.into());
        }
    }

    /// Ends the round, if it is long enough. `several` is true unless there is only one reporter.
    pub(super) fn end_round(&mut self, now: Time, slow_after: Option<Micros>, several: bool) {
        let (round, age) = (&self.round, now.since(self.round.began));
        let needed = if age < ROUND_LONG {
            ROUND_STARTS
        } else {
            LONG_ROUND_STARTS
        };
        // A slow response cannot come sooner than `slow_after`.
        if age < slow_after.unwrap_or(0).saturating_mul(2) {
            return;
        }
        if round.starts < needed {
            return self.recover_when_quiet(now);
        }
        let allowed = slow_after.map_or(round.starts / 2, |_| round.starts / 8);
        let factor = if round.bad(|it| it.fresh, several) > allowed {
            self.lowered_at = Some(now);
            scaled(self.factor, 3, 4)
        } else if slow_after.is_none() {
            scaled(self.factor, 5, 4)
        } else if round.bad(|it| it.all, several) <= allowed / 2 {
            self.factor.saturating_add(STEP)
        } else {
            self.factor
        };
        (self.factor, self.round) = (factor.clamp(LEAST, FULL), Round::from(now));
    }

    /// Ends a round with hardly any calls. An overload does not last for ever, and the pace may be why there are so few.
    pub(super) fn recover_when_quiet(&mut self, now: Time) {
        let quiet_rounds = now.since(self.round.began) / ROUND_QUIET;
        if quiet_rounds == 0 {
            return;
        }
        if self.round.tallies.is_empty() || quiet_rounds > 1 {
            let doubled = self.factor.saturating_mul(1 << quiet_rounds.min(4));
            self.factor = doubled.min(FULL);
        }
        self.round = Round::from(now);
    }
}

impl Round {
    fn from(began: Time) -> Round {
        Round {
            began,
            ..Round::default()
        }
    }

    /// Its bad responses. Among `several` reporters, the worst counts for no more than the next.
    fn bad(&self, count: impl Fn(&Tally) -> u64, several: bool) -> u64 {
        let mut counts: Vec<_> = self.tallies.iter().map(|(_, it)| count(it)).collect();
        counts.sort_unstable();
        if several {
            counts.pop();
            counts.extend(counts.last().copied());
        }
        counts
            .into_iter()
            .fold(count(&self.rest), u64::saturating_add)
    }
}
