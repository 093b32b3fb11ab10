//! A token bucket: its level, and the calls of slow callers that are on their way to it.

use super::{Counter, Meter, Need, ns, us};
use std::collections::BTreeMap;

/// Units that may reach a bucket until these times.
#[derive(Clone, Default)]
pub(super) struct OnTheirWay(BTreeMap<u64, u64>);

impl OnTheirWay {
    fn units(&self) -> u64 {
        self.0.values().sum()
    }

    fn send(&mut self, until: u64, units: u64) {
        *self.0.entry(until).or_default() += units;
        self.0.retain(|_, units| *units > 0);
    }
}

impl Meter {
    /// A bucket's burst, reduced by the margin.
    pub(super) fn depth(&self) -> i128 {
        let burst = self.limit.burst.unwrap_or(self.limit.per);
        ns(burst.saturating_sub(self.margin))
    }

    /// A call takes as large a part of the margin as of the bucket, if that is longer than its refill.
    fn spaced(&self, units: u64) -> u64 {
        let burst = u128::from(self.limit.burst.unwrap_or(self.limit.per).max(1));
        let spaced = (u128::from(units) * u128::from(self.margin)).div_ceil(burst);
        units.max(spaced.try_into().unwrap_or(u64::MAX))
    }

    pub(super) fn earliest_bucket(&self, now: u64, need: &Need, coming: &OnTheirWay) -> u64 {
        let cost = self.cap_time(need.cost);
        if let Some((&first, _)) = coming.0.first_key_value()
            && self.cap_time(coming.units()) + cost > self.depth()
        {
            return self.swept(first).earliest(now.max(first), need);
        }
        // What exceeds the bucket's depth has to flow in first.
        let beyond = (cost - self.depth()).max(self.cap_time(self.spaced(need.cost) - need.cost));
        now.max(us(self.spent
            + self.cap_time(need.ahead + coming.units())
            + cost
            + beyond))
    }

    pub(super) fn bucket_used(&self, now: u64) -> u64 {
        let mut current = self.swept(now);
        let taken = (current.spent - (ns(now) - self.depth())).max(0);
        let units = taken * i128::from(self.limit.cap) / ns(self.period());
        (units + i128::from(current.coming().units())).min(i128::from(self.limit.cap)) as u64
    }

    pub(super) fn charge_bucket(&mut self, start: u64, window: Option<u64>, units: u64) {
        let units = self.spaced(units);
        match self.arrives_by(start, window) {
            Some(until) => self.coming().send(until, units),
            None => self.take(start, units),
        }
    }

    /// Corrects the cost of a start. A bucket refunds no credit that later starts had no room for.
    pub(super) fn correct_bucket(
        &mut self,
        now: u64,
        start: u64,
        windows: [Option<u64>; 2],
        old: u64,
        new: u64,
    ) {
        let mut change = self.cap_time(new) - self.cap_time(old);
        let [due, known] = windows.map(|window| self.arrives_by(start, window));
        if let Some(due) = due.filter(|due| *due > now) {
            let coming = self.coming();
            let there = coming.0.remove(&due).unwrap_or(0);
            let found = there.min(old);
            let units = (new + found).saturating_sub(old);
            coming.send(due, there - found);
            coming.send(known.unwrap_or(start), units.min(old));
            change = self.cap_time(units.saturating_sub(old));
        } else if change < 0 {
            let start = due.unwrap_or(start);
            let later = self.deficits.iter().filter(|mark| mark.0 > start);
            let room = later.map(|mark| mark.1).min();
            change = change.max(room.map_or(change, |room| -room));
            for mark in self.deficits.iter_mut().filter(|mark| mark.0 > start) {
                mark.1 += change;
            }
        }
        self.spent += change;
        self.arrive(now);
    }

    /// Charges the calls that have reached the bucket by `until`.
    pub(super) fn arrive(&mut self, until: u64) {
        for (at, units) in self.coming().0.clone().range(..=until) {
            self.coming().0.remove(at);
            self.take(*at, *units);
        }
    }

    fn take(&mut self, at: u64, units: u64) {
        let full = ns(at) - self.depth();
        let last = self.deficits.last().map_or(0, |(start, _)| *start);
        self.deficits
            .push((at.max(last), (self.spent - full).max(0)));
        self.spent = self.spent.max(full) + self.cap_time(units);
    }

    /// When a slow caller's call has reached the bucket at the latest, in steps of 4 ms.
    fn arrives_by(&self, start: u64, window: Option<u64>) -> Option<u64> {
        let date = self.date(start, window);
        (date > start).then_some(date.next_multiple_of(4_000))
    }

    fn swept(&self, now: u64) -> Meter {
        let mut later = self.clone();
        later.sweep(now);
        later
    }

    fn coming(&mut self) -> &mut OnTheirWay {
        let bucket = match &mut self.counter {
            Counter::Bucket(coming) => Some(coming),
            Counter::Sliding(_) => None,
        };
        bucket.expect("a bucket")
    }
}
