//! The log of a sliding limit: units started within the last period, margin included.

use crate::Micros;
use crate::encoding::codec::{Canonical, DecodeError, Reader, Writer, canonical};
use crate::estimate::Cost;
use crate::planted::Bug;
use crate::types::time::Time;
use std::collections::VecDeque;

/// Buckets per period. A start counts for at most 1/256 of the period too long.
const RESOLUTION: u64 = 256;

/// Units started within one quantum of time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Bucket {
    /// Start time divided by the quantum.
    number: u64,
    units: u64,
    /// Variance of the units that are estimates.
    variance: u128,
}

/// Units started within the last `period`, in buckets of `period / 256`.
///
/// Invariants: buckets are sorted by number, none is empty, and there are [`RESOLUTION`] for each period
/// that they span, which long reply windows can make a few; `units` and `variance` are their sums. A bucket counts until the latest start that it can
/// contain is a full period old, so the sum is never too low.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Window {
    period: Micros,
    quantum: Micros,
    buckets: VecDeque<Bucket>,
    /// Wider than a bucket's, so that it is always their exact sum.
    units: u128,
    variance: u128,
}

impl Window {
    /// An empty log.
    pub(super) fn new(period: Micros) -> Window {
        Window {
            period: period.max(1),
            quantum: period.div_ceil(RESOLUTION).max(1),
            buckets: VecDeque::new(),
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
            .buckets
            .iter()
            .filter(|bucket| self.expires_at(bucket.number) > now);
        counting.fold(0, |sum, bucket| sum.saturating_add(bucket.units))
    }

    /// Variance of the units that are estimates.
    pub(super) fn variance(&self) -> u128 {
        self.variance
    }

    fn number(&self, at: Time) -> u64 {
        at.since(Time::ZERO).checked_div(self.quantum).unwrap_or(0)
    }

    /// The first time after the quantum of a bucket.
    fn end_of(&self, number: u64) -> Time {
        Time::ZERO.after(number.saturating_add(1).saturating_mul(self.quantum))
    }

    /// When a bucket stops counting.
    fn expires_at(&self, number: u64) -> Time {
        self.end_of(number).after(self.period)
    }

    /// Removes expired buckets.
    pub(super) fn expire(&mut self, now: Time) {
        while let Some(oldest) = self.buckets.front().copied() {
            if self.expires_at(oldest.number) > now {
                break;
            }
            self.buckets.pop_front();
            self.units = self.units.saturating_sub(u128::from(oldest.units));
            self.variance = self.variance.saturating_sub(oldest.variance);
        }
    }

    /// Index of a bucket, or `Err` with its insertion index. Most starts belong to the newest buckets, so
    /// these are checked first.
    fn find(&self, number: u64) -> Result<usize, usize> {
        match self.buckets.back() {
            None => Err(0),
            Some(youngest) if youngest.number < number => Err(self.buckets.len()),
            Some(youngest) if youngest.number == number => Ok(self.buckets.len().saturating_sub(1)),
            Some(_) => self
                .buckets
                .binary_search_by_key(&number, |bucket| bucket.number),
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
            let empty = Bucket {
                number,
                units: 0,
                variance: 0,
            };
            self.buckets.insert(index, empty);
            index
        });
        if let Some(bucket) = self.buckets.get_mut(index) {
            let units = units.min(u64::MAX.saturating_sub(bucket.units));
            bucket.units = bucket.units.saturating_add(units);
            bucket.variance = bucket.variance.saturating_add(variance);
            self.units = self.units.saturating_add(u128::from(units));
            self.variance = self.variance.saturating_add(variance);
        }
    }

    /// Corrects the date and the cost of one earlier start, if it still counts.
    ///
    /// After a change of the period or the margin a start may be in a later bucket. Units that are not found in the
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
                && let Some(youngest) = self.buckets.back()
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

    /// Takes up to `most` out of a bucket, and returns what it took.
    fn subtract(&mut self, number: u64, most: Cost) -> Cost {
        let Ok(index) = self.find(number) else {
            return Cost::NONE;
        };
        let Some(bucket) = self.buckets.get_mut(index) else {
            return Cost::NONE;
        };
        let (units, variance) = (
            bucket.units.min(most.units),
            bucket.variance.min(most.variance),
        );
        bucket.units = bucket.units.saturating_sub(units);
        bucket.variance = bucket.variance.saturating_sub(variance);
        self.units = self.units.saturating_sub(u128::from(units));
        self.variance = self.variance.saturating_sub(variance);
        if bucket.units == 0 && bucket.variance == 0 {
            self.buckets.remove(index);
        }
        Cost { units, variance }
    }

    /// When at least `units` units will have expired; `None` if there are fewer.
    pub(super) fn freed_at(&self, units: u64) -> Option<Time> {
        if u128::from(units) > self.units {
            return None;
        }
        let mut expired: u64 = 0;
        for bucket in &self.buckets {
            expired = expired.saturating_add(bucket.units);
            if expired >= units {
                return Some(self.expires_at(bucket.number));
            }
        }
        None
    }

    /// The same starts under another period. Each is dated to the end of its quantum, or to `latest`, when the last
    /// one was, so no use expires early, and then `delay` later.
    pub(super) fn with_period(&self, period: Micros, latest: Time, delay: Micros) -> Window {
        let mut other = Window::new(period);
        for &Bucket {
            number,
            units,
            variance,
        } in &self.buckets
        {
            let at = self.end_of(number).before(1).min(latest).after(delay);
            other.add(at, Cost { units, variance });
        }
        other
    }

    /// Restores a window; `None` if the buckets break an invariant.
    fn restore(period: Micros, buckets: Vec<Bucket>) -> Option<Window> {
        if period == 0 {
            return None;
        }
        let mut window = Window::new(period);
        let mut last = None;
        for bucket in buckets {
            if last.is_some_and(|last| last >= bucket.number)
                || (bucket.units == 0 && bucket.variance == 0)
            {
                return None;
            }
            last = Some(bucket.number);
            window.units = window.units.checked_add(u128::from(bucket.units))?;
            window.variance = window.variance.checked_add(bucket.variance)?;
            window.buckets.push_back(bucket);
        }
        Some(window)
    }
}

canonical!(Bucket {
    number,
    units,
    variance
});

impl Canonical for Window {
    fn put(&self, out: &mut Writer) {
        self.period.put(out);
        self.buckets.put(out);
    }
    fn take(from: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let period = u64::take(from)?;
        let buckets = Vec::take(from)?;
        Window::restore(period, buckets).ok_or_else(|| from.expected("a window log"))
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
        let buckets = window.buckets.iter().copied().collect();
        assert_eq!(Window::restore(period, buckets), Some(window.clone()));
        window.correct(
            time(0),
            (time(9_000), absurd),
            (time(9_000), Cost::exact(7)),
        );
        window.expire(time(period + 6_000));
        assert_eq!((window.units(), window.variance()), (7, 0));
        window.expire(time(2 * period));
        assert_eq!(window, Window::new(period));
    }
}
