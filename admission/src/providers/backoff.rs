//! Lowers the pace of a provider account while its provider is overloaded, and raises it again afterwards.
//!
//! The backoff decides once in each *round* of calls, by the share of bad responses, which are the overloaded and the
//! slow ones. A provider that says it is overloaded often is so whatever we do, so the pace falls only if most calls
//! fail, and recovers fast. Slow responses under a policy with `slow_after` are caused by our own load. So a few of
//! them lower the pace, and it rises in small steps (additive increase, multiplicative decrease).

use super::scaled;
use crate::Micros;
use crate::encoding::codec::canonical;
use crate::types::time::Time;

/// The value of `Backoff::factor` that stands for the full pace, with no backoff.
const FULL: u64 = 1_024;
/// The lowest factor, a sixteenth of the full pace. It lets enough calls through to notice that the provider has
/// recovered.
const LEAST: u64 = FULL / 16;
/// How much the factor rises after a good round, under a policy with `slow_after`.
const STEP: u64 = FULL / 128;
/// The number of starts that a round needs before it can end, so that chance does not decide its result.
const ROUND_STARTS: u64 = 16;
/// The age from which a round can end with only [`LONG_ROUND_STARTS`] starts.
const ROUND_LONG: Micros = 7_500_000;
const LONG_ROUND_STARTS: u64 = 2;
/// If a round has too few starts to end, the pace doubles each time this much time has passed.
const ROUND_QUIET: Micros = 60_000_000;
/// The most reporters whose bad responses are counted separately in a round. With more reporters, no single one can
/// sway the result.
const TALLIES_MAX: usize = 16;

/// How far one provider account has slowed down because its provider is overloaded.
#[derive(Clone, Debug)]
pub(super) struct Backoff {
    /// The fraction of the normal pace that is allowed now, as `factor / FULL`.
    factor: u64,
    lowered_at: Option<Time>,
    round: Round,
}

/// The calls and the bad responses since the backoff last decided on the pace.
#[derive(Clone, Debug, Default)]
struct Round {
    began: Time,
    starts: u64,
    /// The bad responses of each reporter in this round, with the reporter's id.
    tallies: Vec<(u64, Tally)>,
    /// The bad responses of all reporters beyond the first [`TALLIES_MAX`], counted together.
    rest: Tally,
}

/// The number of overloaded or slow responses in one round.
#[derive(Clone, Copy, Debug, Default)]
struct Tally {
    all: u64,
    /// The bad responses whose calls started after the pace was last lowered. Only these can lower it again.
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

    /// Reduces a pace by the current backoff factor.
    pub(super) fn apply(&self, pace: u64) -> u64 {
        scaled(pace, self.factor.min(FULL), FULL)
    }

    pub(super) fn started(&mut self, calls: u32) {
        self.round.starts = self.round.starts.saturating_add(calls.into());
    }

    /// Counts an overloaded or slow response from a reporter, for a call that started at `start`. `calls` is the number
    /// of calls that the response stands for.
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

    /// Ends the current round if it has had enough calls and time, and lowers or raises the pace by its share of bad
    /// responses. `several` is true if the account has more than one reporter.
    pub(super) fn end_round(&mut self, now: Time, slow_after: Option<Micros>, several: bool) {
        let (round, age) = (&self.round, now.since(self.round.began));
        let needed = if age < ROUND_LONG {
            ROUND_STARTS
        } else {
            LONG_ROUND_STARTS
        };
        // A slow response takes at least `slow_after` to arrive, so let the round last twice that long to see them.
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

    /// Doubles the pace for each [`ROUND_QUIET`] that a round has lasted with hardly any calls, and begins a new round.
    /// An overload does not last for ever, and the low pace may be why there are so few calls. A round with bad
    /// responses gets no rise unless it has lasted twice that long.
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

    /// The number of bad responses in the round, as `count` takes them from each tally. If there are `several`
    /// reporters, the worst one counts for no more than the second worst, so that one broken worker cannot slow all
    /// others down.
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
