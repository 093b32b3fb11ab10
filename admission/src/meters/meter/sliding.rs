//! A sliding limit: at most the cap in any window of its period.
//!
//! The log alone keeps the cap: a call may start once enough old starts have left it. But a fleet that always has work
//! would then spend the whole cap at once and stand still for the rest of each period, and a call of a higher priority
//! would wait that long. So a call also waits for the pacer, which lets starts through evenly, after a small burst.
//!
//! One provider counts a call's output when the call arrives, and another when it ends. So from the first estimated cost
//! on there is a log for each of them, and a call has to fit into both. That also serves a provider that counts output as
//! it is produced, whose sum lies about between the two. One log that counted output from the start until a period after
//! the end would be simpler, but would leave unused as much of the cap as calls last of the period.

use super::pacer::Pacer;
use super::pause::{Passing, Pause};
use super::window::Window;
use super::{Need, Pace, Spec};
use crate::estimate::{Cost, Counted};
use crate::limits::{BUSY_BURST_HORIZONS, PACED_PERIOD_MAX, RECALL_TAKES, ROUND_TRIP_MAX};
use crate::meters::margin::{Margin, Start};
use crate::types::time::{Time, nanos};
use crate::types::units::at;
use crate::{EnforcedBy, Limit};

/// The use of a sliding limit.
#[derive(Clone, Debug)]
pub(super) struct Sliding {
    /// Spreads the starts over the period.
    pub(super) pacer: Pacer,
    /// The log of the starts that still count.
    pub(super) window: Window,
    /// A second log, with the certain part of each cost at the call's start and the rest at its end. `None` while that
    /// makes no difference.
    pub(super) by_ends: Option<Box<Window>>,
    /// `None` unless a large call has lately started.
    pub(super) pause: Option<Pause>,
}

/// The most that the pacer may have saved up at a start.
#[derive(Clone, Copy)]
pub(super) struct Credit {
    /// The credit, in nanoseconds of cap time.
    burst: i128,
    /// If the credit also makes up for the slowness of the caller, the longest round trip that it covers, in nanoseconds.
    round_trip_max: Option<i128>,
}

impl Sliding {
    /// A sliding limit without use. Each start counts for the limit's period and the whole margin.
    pub(super) fn new(limit: &Limit, margin: Margin) -> Sliding {
        Sliding {
            pacer: Pacer::new(),
            window: Window::new(limit.per.saturating_add(margin.total(limit.enforced_by))),
            by_ends: None,
            pause: None,
        }
    }

    /// Units that count at `now`.
    pub(super) fn used(&self, now: Time) -> u64 {
        let by_ends = self.by_ends.as_ref().map_or(0, |log| log.units_at(now));
        self.window.units_at(now).max(by_ends)
    }

    /// The first time at which the pacer lets a call through, and the log has room for it beside the units that are
    /// `lent`.
    #[inline(always)]
    pub(super) fn earliest(&self, spec: &Spec, now: Time, need: Need, lent: u64) -> Time {
        // Fast path: a limit that does not bind, with exact costs.
        let is_plain = (need.ahead | need.passing | need.room | lent) == 0
            && (need.variance | self.window.variance()) == 0
            && self.by_ends.is_none()
            && self.pause.is_none();
        if is_plain
            && self.pacer.spent_until() <= now.as_nanos()
            && self.window.units().saturating_add(need.cost) <= spec.limit.cap
        {
            return now;
        }
        self.earliest_in_general(spec, now, need, lent)
    }

    fn earliest_in_general(&self, spec: &Spec, now: Time, need: Need, lent: u64) -> Time {
        let whole = spec.limit.cap.max(1);
        let left = whole.saturating_sub(lent);
        let (cap, soonest) = if lent > 0 && need.cost.max(1) > left {
            // The call has to wait for loans to come back, and nobody knows when they will.
            (whole, now.after(RECALL_TAKES))
        } else {
            (left, now)
        };
        let paced = if need.skip_pacer {
            now
        } else {
            Time::from_nanos(
                self.pacer
                    .spent_until()
                    .saturating_add(spec.cap_time(need.ahead.saturating_add(need.passing))),
            )
        };
        let passes_at = self.pause.and_then(|it| it.passes_at(spec, need));
        let paced = passes_at.map_or(paced, |at| at.min(paced));
        let quarter = cap.checked_div(4).unwrap_or(0);
        let allowance = allowance(self.window.variance_at(now), need, quarter);
        let certain = cap.saturating_sub(allowance);
        let for_small_calls = self
            .pause
            .map_or(0, |it| it.room_beside(spec, now, need.cost, certain));
        // Headroom never excludes a call that fits alone.
        let room = need
            .room
            .max(for_small_calls)
            .min(quarter)
            .min(cap.saturating_sub(need.cost));
        let full = need
            .cost
            .min(certain)
            .saturating_add(need.ahead)
            .saturating_add(room);
        // Each full cap ahead takes a period. If the last one is exactly full, it needs no further period, so
        // that a call of the whole cap fits an empty log.
        let cycles = full.saturating_sub(1).checked_div(cap).unwrap_or(0);
        let rest = full.saturating_sub(cycles.saturating_mul(cap));
        let mut fits = self
            .window
            .room_at(now, rest.saturating_add(allowance), cap);
        if let Some(log) = &self.by_ends {
            // This log has no estimates, and needs room only for the calls that end while this one is on its way.
            fits = fits.max(log.room_at(now, rest.saturating_add(allowance / 2), cap));
        }
        let logged = fits.after(cycles.saturating_mul(spec.period));
        soonest.max(paced).max(logged)
    }

    /// The credit of a limit whose dimension has this index.
    pub(super) fn credit(spec: &Spec, dimension_index: usize, pace: Pace<'_>) -> Credit {
        let per = spec.limit.per;
        let is_budget = per > PACED_PERIOD_MAX;
        let idle = match spec.limit.burst {
            Some(burst) => nanos(burst),
            None if is_budget => nanos(per),
            None => {
                let ten_calls = spec
                    .cap_time(at(pace.largest, dimension_index))
                    .saturating_mul(10);
                nanos(per / 10).max(ten_calls).min(nanos(per))
            }
        };
        let burst = match pace.busy {
            // With waiters, credit is small. Otherwise the first burst would repeat in every period.
            Some(horizon) if !is_budget => {
                idle.min(nanos(horizon).saturating_mul(i128::from(BUSY_BURST_HORIZONS)))
            }
            Some(_) | None => idle,
        };
        let for_slow_caller = pace.busy.is_some() && pace.rules.paces_for_slow_callers();
        // An overloaded node gives reply windows of seconds. So much credit would be spent at once, and a period later the
        // log would let nothing start for as long, again and again.
        let round_trip_max = if pace.rules.bounds_credit_of_slow_callers() {
            idle.max(nanos(ROUND_TRIP_MAX))
        } else {
            i128::MAX
        };
        Credit {
            burst,
            round_trip_max: for_slow_caller.then_some(round_trip_max),
        }
    }

    /// Keeps track of large calls. Call this before a granted start is charged.
    #[inline(always)]
    pub(super) fn note_start(&mut self, spec: &Spec, start: Time, units: u64, passing: Passing) {
        self.pause = match passing {
            Passing::Never => None,
            Passing::Pauses | Passing::PausesWithRoom => {
                let is_paused = self.pacer.spent_until() > start.as_nanos();
                Pause::after_start(self.pause, spec, (start, units), (passing, is_paused))
            }
        };
    }

    /// Charges a start, which counts in the log from its `date`.
    pub(super) fn charge(
        &mut self,
        spec: &Spec,
        (start, date): (Start, Time),
        counted: Counted,
        credit: Credit,
    ) {
        let cap_time = spec.cap_time(counted.paced);
        let mut saved = credit.burst;
        if let Some(round_trip_max) = credit.round_trip_max {
            // Slow callers come for their starts a round trip late, which is about two thirds of their window. The pace
            // may make up for that and for one missed start, but not beyond a burst that the policy names.
            let round_trip = nanos(start.within.unwrap_or(0)).saturating_mul(2) / 3;
            saved = (saved.max(round_trip.min(round_trip_max))).saturating_add(cap_time);
            saved = saved.min(spec.limit.burst.map_or(saved, nanos));
        }
        self.pacer
            .spend(start.at.as_nanos().saturating_sub(saved), cap_time);
        if let Some(log) = self.by_ends_for(spec, counted) {
            log.add(date, Cost::exact(counted.at_start));
        }
        self.window.add(date, counted.cost);
    }

    /// The log by ends, which begins as a copy of the other when a provider might count a call late.
    #[inline(always)]
    fn by_ends_for(&mut self, spec: &Spec, counted: Counted) -> Option<&mut Window> {
        if counted.is_late() && spec.limit.enforced_by == EnforcedBy::Provider {
            self.by_ends
                .get_or_insert_with(|| Box::new(self.window.clone()));
        }
        self.by_ends.as_deref_mut()
    }

    /// Charges a start that was not granted, and leaves no new debt in the pacer.
    pub(super) fn charge_ungated(
        &mut self,
        spec: &Spec,
        now: Time,
        at: Time,
        units: u64,
        credit: Credit,
    ) {
        let debt_max = self.pacer.spent_until().max(now.as_nanos());
        let start = Start { at, within: None };
        self.charge(spec, (start, at), Counted::exact(units), credit);
        self.pacer.cap_debt(debt_max);
    }

    /// Corrects the date and the cost of an earlier start: in the log while it counts, and its cost in the pacer.
    pub(super) fn correct(
        &mut self,
        spec: &Spec,
        now: Time,
        (date, old): (Time, Counted),
        (new_date, new): (Time, Counted),
    ) {
        let spent = self.pacer.spent_until();
        if let Some(log) = self.by_ends_for(spec, new) {
            let (old_part, new_part) = (Cost::exact(old.at_start), Cost::exact(new.at_start));
            log.correct(now, (date, old_part), (new_date, new_part));
            log.add(now.max(new_date), Cost::exact(new.at_end));
        }
        self.window
            .correct(now, (date, old.cost), (new_date, new.cost));
        self.pacer.correct(
            spec.cap_time(new.paced)
                .saturating_sub(spec.cap_time(old.paced)),
        );
        if new.paced > old.paced {
            self.pacer.cap_debt(spent.max(spec.debt_max(now)));
        }
    }

    /// Adds units that are only assumed to the log. They cost no credit.
    pub(super) fn log(&mut self, at: Time, units: u64) {
        self.logs().for_each(|log| log.add(at, Cost::exact(units)));
    }

    /// Logs what is left of the cap as used `at` that time.
    pub(super) fn fill(&mut self, spec: &Spec, now: Time, at: Time) {
        for log in self.logs() {
            let left = spec.limit.cap.saturating_sub(log.units_at(now));
            log.add(at, Cost::exact(left));
        }
    }

    /// Drops what no longer counts.
    pub(super) fn expire(&mut self, now: Time) {
        self.window.expire(now);
        if let Some(log) = &mut self.by_ends {
            log.expire(now);
        }
    }

    /// See [`Window::forget_oldest`]. The pacer loses its credit, since the calls that are forgotten were no idle time.
    pub(super) fn forget_oldest(&mut self, now: Time, until: Time, kept: u64) {
        self.pacer.spend_until(now.as_nanos());
        self.logs().for_each(|log| log.forget_oldest(until, kept));
    }

    fn logs(&mut self) -> impl Iterator<Item = &mut Window> {
        std::iter::once(&mut self.window).chain(self.by_ends.as_deref_mut())
    }

    /// Turns what a new cap adds to the `old` one into credit. Whoever raises it expects calls to start at once.
    pub(super) fn credit_raise(&mut self, spec: &Spec, old: u64) {
        let added = spec.limit.cap.saturating_sub(old);
        self.pacer.correct(spec.cap_time(added).saturating_neg());
    }
}

/// The units that are kept free in case estimated costs turn out higher, at most `most`.
fn allowance(logged: u128, need: Need, most: u64) -> u64 {
    let variance = logged.saturating_add(need.variance);
    if variance == 0 {
        // Fast path: all costs are exact.
        return 0;
    }
    let deviation = variance.isqrt();
    let wanted = deviation
        .saturating_mul(u128::from(need.sigmas_milli))
        .div_ceil(1_000);
    u64::try_from(wanted).unwrap_or(most).min(most)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::meters::meter::Meter;
    use crate::{DimensionName, LimitName, Micros, Policy, Rules};

    const MS: Micros = 1_000;

    /// How many calls with this reply window start at once while others wait, under a cap of 100 for each second of the period.
    fn starts_at_once(rules: Rules, per: Micros, within: Micros) -> usize {
        let (name, dimension) = (LimitName::new("limit"), DimensionName::new("requests"));
        let limit = Limit {
            enforced_by: EnforcedBy::Us,
            ..Limit::new(name.unwrap(), dimension.unwrap(), per / (10 * MS), per)
        };
        let mut meter = Meter::new(limit, 0, &Policy::default());
        let (at, within) = (Time::ZERO.after(per), Some(within));
        let pace = Pace {
            largest: &Default::default(),
            busy: Some(30 * MS),
            rules,
            spacing: Default::default(),
            passing: Passing::Never,
        };
        let need = Need {
            cost: 1,
            ..Need::default()
        };
        let mut starts = 0;
        while meter.earliest(at, need) == at {
            meter.charge(Start { at, within }, Counted::exact(1), pace);
            starts += 1;
        }
        starts
    }

    #[test]
    fn a_long_reply_window_gives_no_more_credit_than_idleness_or_a_real_round_trip() {
        // One call starts without credit, and one makes up for a missed start.
        for (per_ms, within_ms, before, now) in [
            (5_000, 3_000, 202, 52),
            (1_000, 450, 32, 32),
            (2_000, 1_500, 102, 52),
            (10_000, 3_000, 202, 102),
            (60_000, 3_000, 202, 202),
        ] {
            let starts = |rules| starts_at_once(rules, per_ms * MS, within_ms * MS);
            assert_eq!((starts(Rules::V4), starts(Rules::V5)), (before, now));
        }
    }
}
