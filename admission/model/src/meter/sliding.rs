//! A sliding limit: a log of all starts, and an even pace.

use super::{Backlog, Meter, Need, ns, us};
use crate::SECOND;

/// Bins per period. A start counts until its whole bin is a period old.
const STEPS: u64 = 256;

/// Charged starts: bin number, units and variance. Corrections are added as further entries.
#[derive(Clone)]
pub(super) struct SlidingLog {
    period: u64,
    entries: Vec<(u64, i128, i128)>,
}

impl SlidingLog {
    pub(super) fn new(period: u64) -> SlidingLog {
        SlidingLog {
            period,
            entries: Vec::new(),
        }
    }

    fn step(&self) -> u64 {
        self.period.div_ceil(STEPS)
    }

    /// When a bin stops counting.
    fn ends(&self, step: u64) -> u64 {
        (step + 1) * self.step() + self.period
    }

    pub(super) fn sweep(&mut self, now: u64) {
        let (width, period) = (self.step(), self.period);
        self.entries
            .retain(|(step, _, _)| (step + 1) * width + period > now);
    }

    pub(super) fn sum(&self, now: u64) -> (u64, u128) {
        let counting = self.entries.iter().filter(|entry| self.ends(entry.0) > now);
        let (units, variance) =
            counting.fold((0, 0), |sum, entry| (sum.0 + entry.1, sum.1 + entry.2));
        (units as u64, variance as u128)
    }

    pub(super) fn add(&mut self, start: u64, units: i128, variance: i128) {
        let step = start / self.step();
        self.entries.push((step, units, variance));
    }

    /// The first time at which at least `units` of the current units have expired.
    fn freed_at(&self, units: u64) -> Option<u64> {
        let mut ends: Vec<u64> = self
            .entries
            .iter()
            .map(|entry| self.ends(entry.0))
            .collect();
        ends.sort();
        let freed_by = |end: u64| -> i128 {
            let entries = self
                .entries
                .iter()
                .filter(|entry| self.ends(entry.0) <= end);
            entries.map(|entry| entry.1).sum()
        };
        ends.into_iter()
            .find(|end| freed_by(*end) >= i128::from(units))
    }

    /// Corrects the charge of a start. Units that are not in its bin stay charged.
    pub(super) fn correct(
        &mut self,
        now: u64,
        [start, moved]: [u64; 2],
        old: (u64, u128),
        new: (u64, u128),
    ) {
        let step = start / self.step();
        if self.ends(step) <= now {
            return;
        }
        let there = self.entries.iter().filter(|entry| entry.0 == step);
        let (units, variance) = there.fold((0, 0), |sum, entry| (sum.0 + entry.1, sum.1 + entry.2));
        let replace = |found: i128, old: i128, new: i128| {
            let found = found.min(old);
            [-found, (new - (old - found)).max(0)]
        };
        let units = replace(units, i128::from(old.0), i128::from(new.0));
        let variance = replace(variance, old.1 as i128, new.1 as i128);
        self.add(start, units[0], variance[0]);
        self.add(moved, units[1], variance[1]);
        self.sweep(now);
    }

    /// The same starts under another period, each dated as late as possible.
    pub(super) fn with_period(&self, period: u64, latest: u64, delay: u64) -> SlidingLog {
        let mut other = SlidingLog::new(period);
        for (step, units, variance) in &self.entries {
            let end = (step + 1) * self.step() - 1;
            other.add(end.min(latest) + delay, *units, *variance);
        }
        other
    }
}

impl Meter {
    pub(super) fn earliest_sliding(&self, now: u64, need: &Need, log: &SlidingLog) -> u64 {
        let paced = us(self.spent + self.cap_time(need.ahead + need.passing));
        let paced = if need.newcomer { now } else { paced };
        now.max(paced).max(self.logged(now, need, log))
    }

    /// The first time at which the log has room for the call and what is ahead of it.
    fn logged(&self, now: u64, need: &Need, log: &SlidingLog) -> u64 {
        let cap = self.limit.cap.max(1);
        if need.lent > 0 && need.lent + need.cost.max(1) > cap {
            // Loans come back within two extensions at best.
            return self
                .logged(now, &Need { lent: 0, ..*need }, log)
                .max(now + 2 * SECOND);
        }
        let cap = cap - need.lent;
        let (_, variance) = log.sum(now);
        let deviation = (variance + need.variance).isqrt();
        let allowance = (deviation * u128::from(need.sigmas_milli)).div_ceil(1_000);
        let allowance = allowance.min(u128::from(cap / 4)) as u64;
        // The allowance for estimates never excludes a call that fits without it.
        let cost = need.cost.min(cap - allowance);
        let room = need.room.min(cap / 4).min(cap.saturating_sub(need.cost));
        let total = cost + need.ahead + room;
        // Each full cap before the last part takes a period.
        let rounds = total.saturating_sub(1) / cap;
        let fits = |log: &SlidingLog, allowance: u64| {
            let part = (total - rounds * cap + allowance).min(cap);
            match (log.sum(now).0 + part).saturating_sub(cap) {
                0 => now,
                over => log.freed_at(over).unwrap_or(now),
            }
        };
        let by_ends = self
            .by_ends
            .as_ref()
            .map_or(now, |it| fits(it, allowance / 2));
        fits(log, allowance).max(by_ends) + rounds * self.period()
    }

    /// The largest credit at a start of these `units`, in nanoseconds.
    pub(super) fn credit(
        &self,
        window: Option<u64>,
        units: u64,
        largest_call: u64,
        waiting: Option<Backlog>,
    ) -> i128 {
        let budget = self.limit.per > 3_600 * SECOND;
        let idle = match self.limit.burst {
            Some(burst) => ns(burst),
            None if budget => ns(self.limit.per),
            None => {
                let call = 10 * self.cap_time(largest_call);
                ns(self.limit.per / 10).max(call).min(ns(self.limit.per))
            }
        };
        let Some(backlog) = waiting else {
            return idle;
        };
        let busy = if budget {
            idle
        } else {
            idle.min(4 * ns(backlog.horizon))
        };
        let mut round_trip = ns(2 * window.unwrap_or(0)) / 3;
        if backlog.bounds_round_trips {
            round_trip = round_trip.min(idle.max(ns(SECOND / 2)));
        }
        let slow = busy.max(round_trip) + self.cap_time(units);
        slow.min(ns(self.limit.burst.unwrap_or(u64::MAX)))
    }
}
