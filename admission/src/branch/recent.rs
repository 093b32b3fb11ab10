//! A branch's own starts that the leader has granted. Alone, it may start one call for each of them that leaves its
//! window.
//!
//! A start that is missing here is merely not replaced. So a sum includes only starts that are certainly within its
//! period, while each is replaced only when it has certainly left.

use crate::limits::{AGE_SLICES, RECENT_QUANTUM};
use crate::types::time::Time;
use crate::{Amounts, DimensionName, Limit, Micros, Policy};
use std::collections::BTreeMap;

/// Starts by the beginning of their [`RECENT_QUANTUM`], and by dimension.
#[derive(Debug, Default)]
pub(super) struct Recent(BTreeMap<(Time, DimensionName), Bucket>);

#[derive(Debug, Default)]
struct Bucket {
    units: u64,
    /// When the last reply window ended.
    sent_by: Time,
    /// The longest reply window. The leader has logged each start at most that much earlier.
    window: Micros,
}

impl Recent {
    pub(super) fn add(&mut self, start: Time, window: Micros, used: &Amounts) {
        let quantum = start.before(start.since(Time::ZERO) % RECENT_QUANTUM);
        for (dimension, units) in used.iter() {
            let bucket = self.0.entry((quantum, dimension.clone())).or_default();
            bucket.units = bucket.units.saturating_add(units);
            bucket.window = bucket.window.max(window);
            bucket.sent_by = bucket.sent_by.max(start.after(window));
        }
    }

    /// Forgets what is too old for all limits, and returns the units within the last period of each. Empty if the policy
    /// lets no branch go on alone.
    pub(super) fn used(&mut self, now: Time, policy: &Policy) -> Vec<u64> {
        let limits = || policy.limits.iter().filter(|_| policy.alone_for > 0);
        let longest = limits().map(|limit| limit.per).max().unwrap_or(0);
        self.0.retain(|(at, _), _| now < at.after(longest));
        let used = |limit: &Limit| {
            let within = self.0.iter().filter(|((at, dimension), _)| {
                *dimension == limit.dimension && now < at.after(limit.per)
            });
            let units = within.map(|(_, bucket)| bucket.units);
            units.fold(0, u64::saturating_add).min(limit.cap)
        };
        limits().map(used).collect()
    }

    /// See [`crate::Renew::used_by_age`]. Empty if the policy lets no branch go on alone.
    pub(super) fn by_age(&self, now: Time, policy: &Policy) -> Vec<[u64; AGE_SLICES]> {
        let by_age = |limit: &Limit| {
            let mut slices = [0u64; AGE_SLICES];
            let width = limit.per.div_ceil(AGE_SLICES as u64);
            for ((at, dimension), bucket) in &self.0 {
                let age = now.since(*at).saturating_add(bucket.window);
                let index = age
                    .checked_div(width)
                    .and_then(|it| usize::try_from(it).ok());
                if *dimension == limit.dimension
                    && let Some(units) = index.and_then(|index| slices.get_mut(index))
                {
                    *units = units.saturating_add(bucket.units).min(limit.cap);
                }
            }
            slices
        };
        let limits = policy.limits.iter().filter(|_| policy.alone_for > 0);
        limits.map(by_age).collect()
    }

    /// All starts, with the times by which they were sent.
    pub(super) fn starts(&self) -> impl Iterator<Item = (Time, &DimensionName, u64)> {
        let buckets = self.0.iter();
        buckets.map(|((_, dimension), bucket)| (bucket.sent_by, dimension, bucket.units))
    }
}
