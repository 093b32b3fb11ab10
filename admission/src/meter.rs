//! Tracks the use of one limit: its guard, its pacer and, for a sliding limit, its log.

use crate::limits::{BUSY_BURST_HORIZONS, PACED_PERIOD_MAX, UNITS_MAX};
use crate::pacer::Pacer;
use crate::time::nanos;
use crate::window::Window;
use crate::{EnforcedBy, Kind, Limit, Micros, Policy};

/// Difference between clock rates that the guard covers, in parts per million.
const CLOCK_RATE_PPM: u64 = 200;

/// The time added to a limit's period, G = R + J + drift: calls that start a guarded period apart arrive at
/// the provider at least a period apart.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Guard {
    /// R: longest time from ask to answer after which a grant may still be used.
    pub(crate) reply_window: Micros,
    /// J: spread of the send-to-provider latency over all clients.
    pub(crate) spread: Micros,
    /// Allowance for differing clock rates.
    pub(crate) drift: Micros,
}

impl Guard {
    /// The guard of a limit under a policy.
    pub(crate) fn of(policy: &Policy, limit: &Limit) -> Guard {
        let share = limit.per.checked_div(600).unwrap_or(0);
        let reply_window = policy.reply_window.unwrap_or(share.clamp(12_000, 250_000));
        match limit.enforced_by {
            EnforcedBy::Us => Guard {
                reply_window,
                spread: 0,
                drift: 0,
            },
            EnforcedBy::Provider => Guard {
                reply_window,
                spread: policy.send_spread.unwrap_or(share.clamp(10_000, 100_000)),
                drift: limit.per.saturating_mul(CLOCK_RATE_PPM).div_ceil(1_000_000),
            },
        }
    }

    /// The sum, or 0 if we count starts ourselves.
    pub(crate) fn total(self, enforced_by: EnforcedBy) -> Micros {
        match enforced_by {
            EnforcedBy::Us => 0,
            EnforcedBy::Provider => self
                .reply_window
                .saturating_add(self.spread)
                .saturating_add(self.drift),
        }
    }
}

/// A limit and its use.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Meter {
    /// The limit.
    pub(crate) limit: Limit,
    /// Index of its dimension in [`Units`](crate::target::Units).
    pub(crate) slot: usize,
    /// Its guard.
    pub(crate) guard: Guard,
    /// Spends cap time.
    pub(crate) pacer: Pacer,
    /// Starts that still count; `None` for a bucket.
    pub(crate) window: Option<Window>,
}

/// What a call needs of one limit, in units of its dimension.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Need {
    /// The call's cost.
    pub(crate) cost: u64,
    /// Cost of the calls ahead of it.
    pub(crate) ahead: u64,
    /// Headroom for a higher priority.
    pub(crate) room: u64,
    /// Variance of the estimated cost.
    pub(crate) variance: u128,
    /// Safety margin, in thousandths of a standard deviation.
    pub(crate) sigmas_milli: u32,
    /// True for a priority that is behind its share and has nothing ahead: it skips the pacer.
    pub(crate) skip_pacer: bool,
}

impl Meter {
    /// A limit without use.
    pub(crate) fn new(limit: Limit, slot: usize, policy: &Policy) -> Meter {
        let guard = Guard::of(policy, &limit);
        let window = match limit.kind {
            Kind::Sliding => Some(Window::new(
                limit.per.saturating_add(guard.total(limit.enforced_by)),
            )),
            Kind::Bucket => None,
        };
        Meter {
            limit,
            slot,
            guard,
            pacer: Pacer::new(),
            window,
        }
    }

    /// The period over which use counts and the pacer spreads the cap: guarded, or for a bucket extended by
    /// clock drift.
    pub(crate) fn period(&self) -> Micros {
        match &self.window {
            Some(window) => window.period(),
            None => self.limit.per.saturating_add(self.guard.drift),
        }
    }

    /// Cap time of `units` in nanoseconds, rounded up: their part of the cap times the period.
    pub(crate) fn cap_time(&self, units: u64) -> i128 {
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

    /// The fraction of the cap that `units` take, in nanoseconds of the period without guard. More than the cap
    /// counts as the cap: a wrongly reported cost must not put its priority last for days.
    pub(crate) fn share(&self, units: u64) -> i64 {
        let units = units.min(self.limit.cap);
        if let Some(share) = in_64_bits(units, self.limit.per) {
            let share = share.checked_div(self.limit.cap).unwrap_or(0);
            return i64::try_from(share).unwrap_or(i64::MAX);
        }
        let share = u128::from(units)
            .saturating_mul(u128::from(self.limit.per))
            .saturating_mul(1_000)
            .checked_div(u128::from(self.limit.cap))
            .unwrap_or(0);
        i64::try_from(share).unwrap_or(i64::MAX)
    }

    /// The largest cost that this limit can ever admit.
    pub(crate) fn largest_fitting(&self) -> u64 {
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

    /// Cap time that an idle limit grants at once, in nanoseconds. A bucket's burst is reduced by the guard:
    /// calls may arrive that much closer together than they start.
    fn burst(&self, largest_call: u64, busy: Option<Micros>) -> i128 {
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
                let guard = self.guard.total(self.limit.enforced_by);
                nanos(burst.unwrap_or(self.limit.per))
                    .saturating_sub(nanos(guard))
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
    pub(crate) fn earliest(&self, now: u64, need: Need) -> u64 {
        if need.cost == 0 && need.variance == 0 {
            // A limit never delays a call that does not use it.
            return now;
        }
        match &self.window {
            Some(window) => self.earliest_sliding(now, need, window),
            None => self.earliest_bucket(now, need),
        }
    }

    fn earliest_sliding(&self, now: u64, need: Need, window: &Window) -> u64 {
        let cap = self.limit.cap.max(1);
        let paced = if need.skip_pacer {
            now
        } else {
            stamp_at(
                self.pacer
                    .spent_until
                    .saturating_add(self.cap_time(need.ahead)),
            )
        };
        let quarter = cap.checked_div(4).unwrap_or(0);
        // Headroom never excludes a call that fits alone.
        let room = need.room.min(quarter).min(cap.saturating_sub(need.cost));
        let margin = margin(window.variance(), need, quarter);
        let full = need
            .cost
            .min(cap.saturating_sub(margin))
            .saturating_add(need.ahead)
            .saturating_add(room);
        // Each full cap ahead takes a period. If the last one is exactly full, it needs no further period, so
        // that a call of the whole cap fits an empty log.
        let cycles = full.saturating_sub(1).checked_div(cap).unwrap_or(0);
        let rest = full
            .saturating_sub(cycles.saturating_mul(cap))
            .saturating_add(margin)
            .min(cap);
        let over = window.units().saturating_add(rest).saturating_sub(cap);
        let fits = if over == 0 {
            now
        } else {
            window.freed_at(over).unwrap_or(now)
        };
        let logged = fits.saturating_add(cycles.saturating_mul(self.period()));
        now.max(paced).max(logged)
    }

    /// A bucket must contain the whole cost at the start. What exceeds its guarded depth has to flow in
    /// first.
    fn earliest_bucket(&self, now: u64, need: Need) -> u64 {
        let cost = self.cap_time(need.cost);
        let beyond = cost.saturating_sub(self.burst(0, None)).max(0);
        let start = self
            .pacer
            .spent_until
            .saturating_add(self.cap_time(need.ahead))
            .saturating_add(cost)
            .saturating_add(beyond);
        now.max(stamp_at(start))
    }

    /// Charges a start. `busy` is the horizon if other calls wait.
    pub(crate) fn charge(
        &mut self,
        start: u64,
        units: u64,
        variance: u128,
        largest_call: u64,
        busy: Option<Micros>,
    ) {
        if units == 0 && variance == 0 {
            return;
        }
        let floor = nanos(start).saturating_sub(self.burst(largest_call, busy));
        let cap_time = self.cap_time(units);
        match &mut self.window {
            Some(window) => {
                self.pacer.spend(floor, cap_time);
                window.add(start, units, variance);
            }
            None => self.pacer.spend_marked(start, floor, cap_time),
        }
    }

    /// Corrects the cost of an earlier start: in the log while it counts, and in the pacer.
    pub(crate) fn correct(&mut self, now: u64, start: u64, old: (u64, u128), new: (u64, u128)) {
        if old == new {
            return;
        }
        let (before, after) = (self.cap_time(old.0), self.cap_time(new.0));
        let change = after.saturating_sub(before);
        let spent = self.pacer.spent_until;
        match &mut self.window {
            Some(window) => {
                window.correct(now, start, old, new);
                self.pacer.spent_until = spent.saturating_add(change);
            }
            None => self.pacer.correct_marked(start, change),
        }
        // A call that used far more than estimated, or reported a wrong number, is owed for one period at most.
        let period = nanos(now.saturating_add(self.period()));
        self.pacer.cap_debt(spent.max(period));
    }

    /// Units that count against the cap now.
    pub(crate) fn used(&self, now: u64) -> u64 {
        match &self.window {
            Some(window) => window.units_at(now),
            None => {
                let full = nanos(now).saturating_sub(self.burst(0, None));
                let spent = self.pacer.spent_until.saturating_sub(full).max(0);
                let units = u128::try_from(spent)
                    .unwrap_or(0)
                    .saturating_mul(u128::from(self.limit.cap))
                    .checked_div(u128::from(self.period()).saturating_mul(1_000))
                    .unwrap_or(0);
                u64::try_from(units).unwrap_or(u64::MAX).min(self.limit.cap)
            }
        }
    }

    /// Continues a limit of the same dimension, kind and period. What a raise adds to a sliding cap is credit.
    pub(crate) fn continue_from(&mut self, other: &Meter) {
        self.window.clone_from(&other.window);
        self.pacer.clone_from(&other.pacer);
        if self.window.is_some() {
            let added = self.limit.cap.saturating_sub(other.limit.cap);
            let credit = self.cap_time(added);
            self.pacer.spent_until = self.pacer.spent_until.saturating_sub(credit);
        }
    }

    /// Takes over the use recorded by another limit of the same dimension. `latest` is the latest start.
    pub(crate) fn inherit(&mut self, now: u64, latest: u64, other: &Meter) {
        self.pacer.inherit(&other.pacer);
        // What is owed to a limit with a long period must not delay calls for longer than this one's.
        self.pacer
            .cap_debt(nanos(now.saturating_add(self.period())));
        match (&self.window, &other.window) {
            (Some(mine), Some(theirs)) => {
                self.window = Some(theirs.with_period(mine.period(), latest));
            }
            (None, Some(theirs)) => {
                // The bucket lacks what the log holds, as if it had been taken just now. It cannot be more than empty.
                let full = nanos(now).saturating_sub(self.burst(0, None));
                let used = self.cap_time(theirs.units_at(now));
                let spent = full.saturating_add(used).min(nanos(now));
                self.pacer.spent_until = self.pacer.spent_until.max(spent);
            }
            (_, None) => {}
        }
    }

    /// Assumes that the whole cap was used just now.
    pub(crate) fn fill(&mut self, now: u64) {
        let cap = self.limit.cap;
        if let Some(window) = &mut self.window {
            window.add(now, cap.saturating_sub(window.units_at(now)), 0);
        }
        self.pacer.exhaust(now);
    }
}

/// `units * period` in nanoseconds if it fits into 64 bits.
fn in_64_bits(units: u64, period: Micros) -> Option<u64> {
    units.checked_mul(period)?.checked_mul(1_000)
}

/// The safety margin for estimated costs, in units, at most `most`.
fn margin(logged: u128, need: Need, most: u64) -> u64 {
    let variance = logged.saturating_add(need.variance);
    if variance == 0 {
        // Fast path: all costs are exact.
        return 0;
    }
    let deviation = variance.isqrt();
    let held = deviation
        .saturating_mul(u128::from(need.sigmas_milli))
        .div_ceil(1_000);
    u64::try_from(held).unwrap_or(most).min(most)
}

/// Nanoseconds as microseconds, rounded up; 0 for times before cluster time began.
pub(crate) fn stamp_at(ns: i128) -> u64 {
    let ns = ns.max(0);
    // Fast path: 64-bit division is one instruction.
    if let Ok(ns) = u64::try_from(ns) {
        return ns.div_ceil(1_000);
    }
    let us = ns.saturating_add(999).checked_div(1_000).unwrap_or(0);
    u64::try_from(us).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::limits::PERIOD_MAX;
    use crate::{DimensionName, InitialUse, LimitName, ProviderCounts};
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
                let share = i64::try_from(fraction).unwrap_or(i64::MAX);
                prop_assert_eq!(meter.share(units), share);
            }
        }
}
