//! The log of a sliding limit: units started within the last period, margin included.

use crate::Micros;
use crate::encoding::codec::{Canonical, DecodeError, Reader, Writer, canonical};
use crate::estimate::Cost;
use crate::planted::Bug;
use crate::types::time::Time;
use std::collections::VecDeque;

/// Bins per period. A start counts for at most 1/256 of the period too long.
const RESOLUTION: u64 = 256;

/// Units started within one quantum of time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Bin {
    /// Start time divided by the quantum.
    number: u64,
    units: u64,
    /// Variance of the units that are estimates.
    variance: u128,
}

/// Units started within the last `period`, in bins of `period / 256`.
///
/// Invariants: bins are sorted by number, none is empty, and there are [`RESOLUTION`] for each period that they span,
/// which long reply windows can make a few; `units` and `variance` are their sums. A bin counts until the latest start
/// that it can contain is a full period old, so the sum is never too low.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Window {
    period: Micros,
    quantum: Micros,
    bins: VecDeque<Bin>,
    /// Wider than a bin's, so that it is always their exact sum.
    units: u128,
    variance: u128,
}

impl Window {
    /// An empty log.
    pub(super) fn new(period: Micros) -> Window {
        Window {
            period: period.max(1),
            quantum: period.div_ceil(RESOLUTION).max(1),
            bins: VecDeque::new(),
            units: 0,
            variance: 0,
        }
    }

    pub(super) fn period(&self) -> Micros {
        self.period
    }

    /// Units in the log.
    pub(super) fn units(&self) -> u64 {
        u64::try_from(self.units).unwrap_or(u64::MAX)
    }

    /// Units that still count at `now`, even if the log was not expired up to then.
    pub(super) fn units_at(&self, now: Time) -> u64 {
        let counting = self
            .bins
            .iter()
            .filter(|bin| self.expires_at(bin.number) > now);
        counting.fold(0, |sum, bin| sum.saturating_add(bin.units))
    }

    /// Variance of the units that are estimates.
    pub(super) fn variance(&self) -> u128 {
        self.variance
    }

    /// The variance of the estimates that still count at `now`, even if the log was not expired up to then.
    pub(super) fn variance_at(&self, now: Time) -> u128 {
        let expired = (self.bins.iter()).take_while(|bin| self.expires_at(bin.number) <= now);
        expired.fold(self.variance, |sum, bin| sum.saturating_sub(bin.variance))
    }

    fn number(&self, at: Time) -> u64 {
        at.since(Time::ZERO).checked_div(self.quantum).unwrap_or(0)
    }

    /// The first time after the quantum of a bin.
    fn end_of(&self, number: u64) -> Time {
        Time::ZERO.after(number.saturating_add(1).saturating_mul(self.quantum))
    }

    /// When a bin stops counting.
    fn expires_at(&self, number: u64) -> Time {
        self.end_of(number).after(self.period)
    }

    /// Removes expired bins.
    pub(super) fn expire(&mut self, now: Time) {
        while let Some(oldest) = self.bins.front().copied() {
            if self.expires_at(oldest.number) > now {
                break;
            }
            self.bins.pop_front();
            self.units = self.units.saturating_sub(u128::from(oldest.units));
            self.variance = self.variance.saturating_sub(oldest.variance);
        }
    }

    /// Takes units out of the oldest bins until `kept` are left, but none out of the bins after that of `until`.
    pub(super) fn forget_oldest(&mut self, until: Time, kept: u64) {
        let last = self.number(until);
        while let Some(oldest) = self.bins.front().copied().filter(|it| it.number <= last) {
            let units = self.units().saturating_sub(kept);
            if units < oldest.units {
                self.subtract(oldest.number, Cost::exact(units));
                return;
            }
            let variance = oldest.variance;
            self.subtract(oldest.number, Cost { units, variance });
        }
    }

    /// Index of a bin, or `Err` with its insertion index. Most starts belong to the newest bins, so
    /// these are checked first.
    #[inline(always)]
    fn find(&self, number: u64) -> Result<usize, usize> {
        match self.bins.back() {
            None => Err(0),
            Some(youngest) if youngest.number < number => Err(self.bins.len()),
            Some(youngest) if youngest.number == number => Ok(self.bins.len().saturating_sub(1)),
            Some(_) => self.bins.binary_search_by_key(&number, |bin| bin.number),
        }
    }

    /// Adds a start.
    pub(super) fn add(&mut self, at: Time, cost: Cost) {
        let Cost { units, variance } = cost;
        if cost == Cost::NONE {
            return;
        }
        let number = self.number(at);
        let index = self.find(number).unwrap_or_else(|index| {
            let empty = Bin {
                number,
                units: 0,
                variance: 0,
            };
            self.bins.insert(index, empty);
            index
        });
        if let Some(bin) = self.bins.get_mut(index) {
            let units = units.min(u64::MAX.saturating_sub(bin.units));
            bin.units = bin.units.saturating_add(units);
            bin.variance = bin.variance.saturating_add(variance);
            self.units = self.units.saturating_add(u128::from(units));
            self.variance = self.variance.saturating_add(variance);
        }
    }

    /// Corrects the date and the cost of one earlier start, if it still counts.
    ///
    /// After a change of the period or the margin a start may be in a later bin. Units that are not found in the
    /// expected one stay charged, so a correction never frees units that still count.
    pub(super) fn correct(
        &mut self,
        now: Time,
        (at, old): (Time, Cost),
        (new_at, new): (Time, Cost),
    ) {
        let number = self.number(at);
        if self.expires_at(number) <= now {
            if Bug::RefundInWrongWindow.is_planted()
                && let Some(youngest) = self.bins.back()
            {
                self.subtract(youngest.number, old.minus(new));
            }
            return;
        }
        if Bug::UnboundedRefund.is_planted() && new == Cost::NONE {
            self.expire(self.expires_at(number));
        }
        let missing = old.minus(self.subtract(number, old));
        if self.expires_at(self.number(new_at)) > now {
            self.add(new_at, new.minus(missing));
        }
    }

    /// Takes up to `most` out of a bin, and returns what it took.
    fn subtract(&mut self, number: u64, most: Cost) -> Cost {
        let Ok(index) = self.find(number) else {
            return Cost::NONE;
        };
        let Some(bin) = self.bins.get_mut(index) else {
            return Cost::NONE;
        };
        let (units, variance) = (bin.units.min(most.units), bin.variance.min(most.variance));
        bin.units = bin.units.saturating_sub(units);
        bin.variance = bin.variance.saturating_sub(variance);
        self.units = self.units.saturating_sub(u128::from(units));
        self.variance = self.variance.saturating_sub(variance);
        if bin.units == 0 && bin.variance == 0 {
            self.bins.remove(index);
        }
        Cost { units, variance }
    }

    /// The first time from `now` on at which `more` units fit under the `cap`.
    pub(super) fn room_at(&self, now: Time, more: u64, cap: u64) -> Time {
        let over = self
            .units()
            .saturating_add(more.min(cap))
            .saturating_sub(cap);
        if over == 0 {
            now
        } else {
            // The log of a shared limit is only expired by a charge, so it may have bins that no longer count.
            self.freed_at(over).map_or(now, |at| at.max(now))
        }
    }

    /// When at least `units` units will have expired; `None` if there are fewer.
    fn freed_at(&self, units: u64) -> Option<Time> {
        if u128::from(units) > self.units {
            return None;
        }
        let mut expired: u64 = 0;
        for bin in &self.bins {
            expired = expired.saturating_add(bin.units);
            if expired >= units {
                return Some(self.expires_at(bin.number));
            }
        }
        None
    }

    /// A copy of this log under another period. Each start is dated to the end of its quantum, or to `latest`, when the
    /// last one was, so no use expires early, and then `delay` later.
    pub(super) fn with_period(&self, period: Micros, latest: Time, delay: Micros) -> Window {
        let mut other = Window::new(period);
        for &Bin {
            number,
            units,
            variance,
        } in &self.bins
        {
            let at = self.end_of(number).before(1).min(latest).after(delay);
            other.add(at, Cost { units, variance });
        }
        other
    }

    /// Restores a window; `None` if the bins break an invariant.
    fn restore(period: Micros, bins: Vec<Bin>) -> Option<Window> {
        if period == 0 {
            return None;
        }
        let mut window = Window::new(period);
        let mut last = None;
        for bin in bins {
            if last.is_some_and(|last| last >= bin.number) || (bin.units == 0 && bin.variance == 0)
            {
                return None;
            }
            last = Some(bin.number);
            window.units = window.units.checked_add(u128::from(bin.units))?;
            window.variance = window.variance.checked_add(bin.variance)?;
            window.bins.push_back(bin);
        }
        Some(window)
    }
}

canonical!(Bin {
    number,
    units,
    variance
});

impl Canonical for Window {
    fn put(&self, out: &mut Writer) {
        self.period.put(out);
        self.bins.put(out);
    }
    fn take(from: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let period = u64::take(from)?;
        let bins = Vec::take(from)?;
        Window::restore(period, bins).ok_or_else(|| from.expected("a window log"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Callers report their own use, so sums of any size must survive a snapshot.
    #[test]
    fn absurd_use_is_restored_and_expires() {
        let period = 256_000;
        let time = |us| Time::ZERO.after(us);
        let absurd = Cost {
            units: u64::MAX / 2,
            variance: 1,
        };
        let mut window = Window::new(period);
        for at in [0, 0, 0, 5_000, 5_000, 9_000] {
            window.add(time(at), absurd);
        }
        assert_eq!(window.units(), u64::MAX);
        let bins = window.bins.iter().copied().collect();
        assert_eq!(Window::restore(period, bins), Some(window.clone()));
        window.correct(
            time(0),
            (time(9_000), absurd),
            (time(9_000), Cost::exact(7)),
        );
        assert_eq!(window.variance_at(time(period + 2_000)), 2);
        window.expire(time(period + 6_000));
        assert_eq!((window.units(), window.variance()), (7, 0));
        window.expire(time(2 * period));
        assert_eq!(window, Window::new(period));
    }
}
