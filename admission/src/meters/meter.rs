//! Tracks the use of one limit: its margin, its pacer and, for a sliding limit, its log.

use super::margin::{Margin, Start};
use super::pacer::Pacer;
use super::window::Window;
use crate::encoding::codec::canonical;
use crate::estimate::Cost;
use crate::limits::{BUSY_BURST_HORIZONS, PACED_PERIOD_MAX, RECALL_TAKES, UNITS_MAX};
use crate::loans::Metered;
use crate::types::time::{Time, nanos};
use crate::types::units::Share;
use crate::{Kind, Limit, Micros, Policy, ProviderCounts, Rules};
use std::collections::BTreeMap;

/// A limit and its use.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Meter {
    /// The limit.
    pub(super) limit: Limit,
    /// Index of its dimension in [`Units`](crate::types::units::Units).
    pub(super) dimension_index: usize,
    /// Its margin.
    pub(super) margin: Margin,
    /// Spends cap time.
    pub(super) pacer: Pacer,
    /// Starts that still count; `None` for a bucket.
    pub(super) window: Option<Window>,
    /// For a [bucket](super::bucket): units of slow callers, by their dates.
    pub(super) aside: BTreeMap<Time, u64>,
    /// The latest date that a start got because of a longer reply window than the margin's.
    pub(super) last_late: Time,
    /// The use up to this time is unknown: the log holds a whole cap for it, and has to hold a raised one too.
    pub(super) unknown_until: Option<Time>,
    /// Units of the cap that [loans](crate::loans) take.
    pub(super) lent: u64,
}

canonical!(Meter {
    limit,
    dimension_index,
    margin,
    pacer, window; V2: aside, last_late, unknown_until; V3: lent });

/// What a call needs of one limit, in units of its dimension.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Need {
    /// The call's cost.
    pub(super) cost: u64,
    /// Cost of the calls ahead of it.
    pub(super) ahead: u64,
    /// Headroom for a higher priority.
    pub(super) room: u64,
    /// Variance of the estimated cost.
    pub(super) variance: u128,
    /// Safety margin, in thousandths of a standard deviation.
    pub(super) sigmas_milli: u32,
    /// True for a priority that is behind its share and has nothing ahead: it skips the pacer.
    pub(super) skip_pacer: bool,
}

impl Meter {
    /// A limit without use.
    pub(super) fn new(limit: Limit, dimension_index: usize, policy: &Policy) -> Meter {
        let margin = Margin::of(policy, &limit);
        let window = match limit.kind {
            Kind::Sliding => Some(Window::new(
                limit.per.saturating_add(margin.total(limit.enforced_by)),
            )),
            Kind::Bucket => None,
        };
        Meter {
            limit,
            dimension_index,
            margin,
            pacer: Pacer::new(),
            aside: BTreeMap::new(),
            last_late: Time::ZERO,
            unknown_until: None,
            lent: 0,
            window,
        }
    }

    /// The period over which use counts and the pacer spreads the cap: guarded, or for a bucket extended by
    /// clock drift.
    pub(super) fn period(&self) -> Micros {
        match &self.window {
            Some(window) => window.period(),
            None => self.limit.per.saturating_add(self.margin.drift),
        }
    }

    pub(super) fn metered(&self) -> Metered<'_> {
        Metered {
            limit: &self.limit,
            period: self.period(),
        }
    }

    /// Cap time of `units` in nanoseconds, rounded up: their part of the cap times the period.
    pub(super) fn cap_time(&self, units: u64) -> i128 {
        if units == 0 {
            return 0;
        }
        let (period, cap) = (self.period(), self.limit.cap.max(1));
        // Fast path: 64-bit division is one instruction.
        if let Some(time) = in_64_bits(units, period) {
            return i128::from(time.div_ceil(cap));
        }
        let time = u128::from(units)
            .saturating_mul(u128::from(period))
            .saturating_mul(1_000)
            .div_ceil(u128::from(cap));
        i128::try_from(time).unwrap_or(i128::MAX)
    }

    /// The fraction of the cap that `units` take, in nanoseconds of the period without margin. More than the cap
    /// counts as the cap: a wrongly reported cost must not put its priority last for days.
    pub(super) fn share(&self, units: u64) -> Share {
        let units = units.min(self.limit.cap);
        if let Some(share) = in_64_bits(units, self.limit.per) {
            let share = share.checked_div(self.limit.cap).unwrap_or(0);
            return Share::from_nanos(share);
        }
        let share = u128::from(units)
            .saturating_mul(u128::from(self.limit.per))
            .saturating_mul(1_000)
            .checked_div(u128::from(self.limit.cap))
            .unwrap_or(0);
        Share::from_nanos(share)
    }

    /// What counts of a call that has `used` these units and `reserved` those.
    pub(super) fn counted(&self, used: u64, reserved: u64) -> u64 {
        match self.limit.provider_counts {
            ProviderCounts::Use => used,
            ProviderCounts::Reservation => used.max(reserved),
        }
    }

    /// The largest cost that this limit can ever admit.
    pub(super) fn largest_fitting(&self) -> u64 {
        match self.limit.kind {
            Kind::Sliding => self.limit.cap,
            Kind::Bucket => {
                let burst = self.limit.burst.unwrap_or(self.limit.per);
                let depth = u128::from(self.limit.cap)
                    .saturating_mul(u128::from(burst))
                    .checked_div(u128::from(self.limit.per))
                    .unwrap_or(0);
                u64::try_from(depth)
                    .unwrap_or(UNITS_MAX)
                    .min(self.limit.cap)
            }
        }
    }

    /// Cap time that an idle limit grants at once, in nanoseconds. A bucket's burst is reduced by the margin:
    /// calls may arrive that much closer together than they start.
    pub(super) fn burst(&self, largest_call: u64, busy: Option<Micros>) -> i128 {
        let burst = match (self.limit.kind, self.limit.burst) {
            (Kind::Sliding, Some(burst)) => nanos(burst),
            (Kind::Sliding, None) if self.is_budget() => nanos(self.limit.per),
            (Kind::Sliding, None) => {
                let tenth = nanos(self.limit.per.checked_div(10).unwrap_or(0));
                tenth
                    .max(self.cap_time(largest_call).saturating_mul(10))
                    .min(nanos(self.limit.per))
            }
            (Kind::Bucket, burst) => {
                let margin = self.margin.total(self.limit.enforced_by);
                nanos(burst.unwrap_or(self.limit.per))
                    .saturating_sub(nanos(margin))
                    .max(0)
            }
        };
        match (self.limit.kind, busy) {
            // With waiters, credit is small. Otherwise the first burst would repeat in every period.
            (Kind::Sliding, Some(horizon)) if !self.is_budget() => {
                burst.min(nanos(horizon).saturating_mul(i128::from(BUSY_BURST_HORIZONS)))
            }
            (Kind::Sliding | Kind::Bucket, _) => burst,
        }
    }

    fn is_budget(&self) -> bool {
        self.limit.per > PACED_PERIOD_MAX
    }

    /// The first time at or after `now` at which a call may start.
    pub(super) fn earliest(&self, now: Time, need: Need) -> Time {
        if need.cost == 0 && need.variance == 0 {
            // A limit never delays a call that does not use it.
            return now;
        }
        match &self.window {
            Some(window) => self.earliest_sliding(now, need, window),
            None => self.earliest_bucket(now, need),
        }
    }

    fn earliest_sliding(&self, now: Time, need: Need, window: &Window) -> Time {
        let whole = self.limit.cap.max(1);
        let left = whole.saturating_sub(self.lent);
        let (cap, soonest) = if self.lent > 0 && need.cost.max(1) > left {
            // It has to wait for loans to come back, and nobody knows when they will.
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
                    .saturating_add(self.cap_time(need.ahead)),
            )
        };
        let quarter = cap.checked_div(4).unwrap_or(0);
        // Headroom never excludes a call that fits alone.
        let room = need.room.min(quarter).min(cap.saturating_sub(need.cost));
        let allowance = allowance(window.variance(), need, quarter);
        let full = need
            .cost
            .min(cap.saturating_sub(allowance))
            .saturating_add(need.ahead)
            .saturating_add(room);
        // Each full cap ahead takes a period. If the last one is exactly full, it needs no further period, so
        // that a call of the whole cap fits an empty log.
        let cycles = full.saturating_sub(1).checked_div(cap).unwrap_or(0);
        let rest = full
            .saturating_sub(cycles.saturating_mul(cap))
            .saturating_add(allowance)
            .min(cap);
        let over = window.units().saturating_add(rest).saturating_sub(cap);
        let fits = if over == 0 {
            now
        } else {
            window.freed_at(over).unwrap_or(now)
        };
        let logged = fits.after(cycles.saturating_mul(self.period()));
        soonest.max(paced).max(logged)
    }

    /// Charges a start. `busy` is the horizon if other calls wait.
    pub(super) fn charge(
        &mut self,
        start: Start,
        cost: Cost,
        largest_call: u64,
        busy: Option<Micros>,
        rules: Rules,
    ) {
        if cost == Cost::NONE {
            return;
        }
        let (date, cap_time) = (self.date(start), self.cap_time(cost.units));
        if date > start.at {
            self.last_late = self.last_late.max(date);
        }
        let mut credit = self.burst(largest_call, busy);
        let Some(window) = &mut self.window else {
            return self.charge_bucket(start, cost.units);
        };
        if busy.is_some() && rules.paces_for_slow_callers() {
            // Slow callers come for their starts a round trip late, which is about two thirds of their window. The pace
            // may make up for that and for one missed start, but not beyond a burst that the policy names.
            let round_trip = nanos(start.within.unwrap_or(0)).saturating_mul(2) / 3;
            credit = credit.max(round_trip).saturating_add(cap_time);
            credit = credit.min(self.limit.burst.map_or(credit, nanos));
        }
        self.pacer
            .spend(start.at.as_nanos().saturating_sub(credit), cap_time);
        window.add(date, cost);
    }

    pub(super) fn date(&self, start: Start) -> Time {
        self.margin.date(start, self.limit.enforced_by)
    }

    /// Corrects an earlier start: in the log while it counts, and its cost in the pacer.
    pub(super) fn correct(
        &mut self,
        now: Time,
        (start, old): (Start, Cost),
        (sent, new): (Start, Cost),
    ) {
        let (date, new_date) = (self.date(start), self.date(sent));
        if (date, old) == (new_date, new) {
            return;
        }
        let change = self
            .cap_time(new.units)
            .saturating_sub(self.cap_time(old.units));
        let spent = self.pacer.spent_until();
        match &mut self.window {
            Some(window) => {
                window.correct(now, (date, old), (new_date, new));
                self.pacer.correct(change);
            }
            None => self.correct_bucket(now, (start, old.units), (sent, new.units)),
        }
        // A call that used far more than estimated, or reported a wrong number, is owed for one period at most.
        if new.units > old.units {
            self.pacer
                .cap_debt(spent.max(now.after(self.period()).as_nanos()));
        }
    }

    /// Drops what no longer counts.
    pub(super) fn expire(&mut self, now: Time) {
        match &mut self.window {
            Some(window) => window.expire(now),
            None => self.take_aside(now),
        }
    }

    /// Units that count against the cap now.
    pub(super) fn used(&self, now: Time) -> u64 {
        match &self.window {
            Some(window) => window.units_at(now),
            None => self.bucket_used(now),
        }
    }
}

/// `units * period` in nanoseconds if it fits into 64 bits.
fn in_64_bits(units: u64, period: Micros) -> Option<u64> {
    units.checked_mul(period)?.checked_mul(1_000)
}

/// The safety margin for estimated costs, in units, at most `most`.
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
    use crate::limits::PERIOD_MAX;
    use crate::{DimensionName, EnforcedBy, InitialUse, LimitName};
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn the_fast_path_divides_like_the_slow_one(
            units in (0..=UNITS_MAX, 0..47u32).prop_map(|(units, shift)| units >> shift),
            cap in (1..=UNITS_MAX, 0..46u32).prop_map(|(cap, shift)| (cap >> shift).max(1)),
            per in 1_000_000..=PERIOD_MAX,
        ) {
            let limit = Limit {
                name: LimitName::new("limit").unwrap(),
                dimension: DimensionName::new("tokens").unwrap(),
                cap,
                per,
                kind: Kind::Sliding,
                enforced_by: EnforcedBy::Us,
                burst: None,
                initial_use: InitialUse::Empty,
                provider_counts: ProviderCounts::Use,
            };
            let meter = Meter::new(limit, 0, &Policy::default());
            let long = u128::from(units) * u128::from(per) * 1_000;
            prop_assert_eq!(meter.cap_time(units), long.div_ceil(u128::from(cap)) as i128);
            let fraction = u128::from(units.min(cap)) * u128::from(per) * 1_000 / u128::from(cap);
            let share = Share::from_nanos(fraction);
            prop_assert_eq!(meter.share(units), share);
        }
    }
}
