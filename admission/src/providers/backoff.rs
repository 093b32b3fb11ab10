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
/// How much the pace rises after a round of calls with few slow or overloaded responses, if the policy sets
/// `slow_after`. It is a 128th of the full pace.
const STEP: u64 = FULL / 128;
/// The number of calls that must have started before the backoff judges their responses and changes the pace, so that
/// chance does not decide.
const ROUND_STARTS: u64 = 16;
/// Once the backoff has counted calls for this long, [`LONG_ROUND_STARTS`] of them are enough to decide on the pace.
const ROUND_LONG: Micros = 7_500_000;
const LONG_ROUND_STARTS: u64 = 2;
/// While too few calls start to tell whether the provider is still overloaded, the lowered pace doubles each time this
/// much time has passed.
const ROUND_QUIET: Micros = 60_000_000;
/// The most workers whose overloaded or slow responses are counted separately between two decisions on the pace. Those
/// of further workers are counted together, since no single one can then sway the result.
const TALLIES_MAX: usize = 16;

/// How far calls for one model are slowed down because the provider is overloaded: a factor on their pace, and the
/// counts of calls and of overloaded or slow responses that decide its next change.
#[derive(Clone, Debug)]
pub(super) struct Backoff {
    /// The fraction of the normal pace that is allowed now, as `factor / FULL`.
    factor: u64,
    lowered_at: Option<Time>,
    round: Round,
}

/// The number of calls that have started, and of overloaded or slow responses, since the backoff last decided on the
/// pace.
#[derive(Clone, Debug, Default)]
struct Round {
    began: Time,
    starts: u64,
    /// For each worker that has passed on an overloaded or slow response in this round, its reporter id and its count
    /// of them. There are at most [`TALLIES_MAX`].
    tallies: Vec<(u64, Tally)>,
    /// The overloaded or slow responses of all workers beyond the first [`TALLIES_MAX`], counted together.
    rest: Tally,
}

/// A count of overloaded or slow responses since the last decision on the pace: all of them, and those to calls that
/// started after the pace was last lowered.
#[derive(Clone, Copy, Debug, Default)]
struct Tally {
    all: u64,
    /// The number of overloaded or slow responses to calls that started after the pace was last lowered. Only these can
    /// lower it again.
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

    /// Scales a rate of calls or units down for the provider's overload: not at all without a backoff, and to a
    /// sixteenth at most.
    pub(super) fn apply(&self, pace: u64) -> u64 {
        scaled(pace, self.factor.min(FULL), FULL)
    }

    pub(super) fn started(&mut self, calls: u32) {
        self.round.starts = self.round.starts.saturating_add(calls.into());
    }

    /// Counts an overloaded or slow response towards the next decision on the pace. `reporter` identifies the worker
    /// that got it, and `calls` is the number of calls that it stands for. It can lower the pace only if the call's
    /// `start` is after the last lowering.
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

    /// Decides on the pace once enough calls have started, and begins a new round of counting. The pace falls by a
    /// quarter if overloaded or slow responses exceed half of the calls, and otherwise rises by a quarter. With too few
    /// calls, only [`Backoff::recover_when_quiet`] can end the round.
    ///
    /// `slow_after` is the policy's latency above which a response is slow. If it is set, a round lasts at least twice
    /// that long, an eighth of the calls is enough to lower the pace, and it rises only in small steps. If `several`
    /// workers report, the worst one counts for no more than the second worst.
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

    /// Lets a lowered pace recover while there are too few calls to judge it: doubles it for each [`ROUND_QUIET`] since
    /// counting began, up to the full pace, and restarts the count. Before the first such time it does nothing. If
    /// there were overloaded or slow responses, the pace rises only if two such times have passed.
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

    /// The number of overloaded or slow responses in the round, as `count` takes them from each worker's tally. If
    /// `several` workers report, the worst one counts for no more than the second worst, so that one broken worker
    /// cannot slow all others down.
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
