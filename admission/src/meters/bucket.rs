//! A token bucket at a provider, and calls of slow callers on their way to it.
//!
//! The margin covers calls that are sent within the policy's reply window. A call with a longer one may take its units
//! at any time until its date, and a full bucket gains nothing meanwhile. So its units are set aside from its start,
//! and begin to flow back only from its date. Other callers lose just those units, not the time.

use super::margin::Start;
use super::meter::{Meter, Need};
use crate::Micros;
use crate::types::time::Time;

/// Dates are rounded up to this, so that a bucket has at most 2 750 of them: a horizon and a reply window.
const DATE_STEP: Micros = 4_000;

impl Meter {
    /// A bucket must contain the whole cost at the start. What exceeds its depth less the margin has to flow in first.
    /// A provider's bucket refuses a call that finds it short, whatever the average rate.
    pub(super) fn earliest_bucket(&self, now: Time, need: Need) -> Time {
        let (cost, depth) = (self.cap_time(need.cost), self.burst(0, None));
        let (mut from, mut spent, mut aside) = (now, self.pacer.spent_until(), self.units_aside());
        for (date, units) in &self.aside {
            if self.cap_time(aside).saturating_add(cost) <= depth {
                break;
            }
            // Not even a full bucket holds this call beside those on their way.
            spent = spent
                .max(date.as_nanos().saturating_sub(depth))
                .saturating_add(self.cap_time(*units));
            (from, aside) = (from.max(*date), aside.saturating_sub(*units));
        }
        let beyond = cost.saturating_sub(depth).max(0);
        let before = self.cap_time(need.ahead.saturating_add(aside));
        from.max(Time::from_nanos(
            spent
                .saturating_add(before)
                .saturating_add(cost)
                .saturating_add(beyond),
        ))
    }

    pub(super) fn charge_bucket(&mut self, start: Start, units: u64) {
        match self.aside_until(start) {
            Some(date) => self.set_aside(date, units),
            None => self.take(start.at, units),
        }
    }

    /// Replaces the `old` units of a start, which is now known as `sent`.
    pub(super) fn correct_bucket(
        &mut self,
        now: Time,
        (start, old): (Start, u64),
        (sent, new): (Start, u64),
    ) {
        let aside_until = self.aside_until(start);
        let Some(date) = aside_until.filter(|date| *date > now) else {
            let change = self.cap_time(new).saturating_sub(self.cap_time(old));
            return self
                .pacer
                .correct_marked(aside_until.unwrap_or(start.at), change);
        };
        // Units that a change of the policy has taken out of the bucket stay charged.
        let there = self.aside.remove(&date).unwrap_or(0);
        self.set_aside(date, there.saturating_sub(old));
        let units = new.saturating_sub(old.saturating_sub(there));
        // Use beyond the charge is owed now, like that of any call.
        self.pacer.correct(self.cap_time(units.saturating_sub(old)));
        self.set_aside(self.aside_until(sent).unwrap_or(sent.at), units.min(old));
        self.take_aside(now);
    }

    /// Takes out of the bucket what is set aside `until` then.
    pub(super) fn take_aside(&mut self, until: Time) {
        while let Some(entry) = self
            .aside
            .first_entry()
            .filter(|entry| *entry.key() <= until)
        {
            let (date, units) = entry.remove_entry();
            self.take(date, units);
        }
    }

    /// Units that the bucket lacks at `now`, or that are set aside.
    pub(super) fn bucket_used(&self, now: Time) -> u64 {
        let mut current = self.clone();
        current.take_aside(now);
        let full = now.as_nanos().saturating_sub(self.burst(0, None));
        let lacking = u128::try_from(current.pacer.spent_until().saturating_sub(full))
            .unwrap_or(0)
            .saturating_mul(u128::from(self.limit.cap))
            .checked_div(u128::from(self.period()).saturating_mul(1_000))
            .unwrap_or(0);
        let lacking = u64::try_from(lacking).unwrap_or(u64::MAX);
        lacking
            .saturating_add(current.units_aside())
            .min(self.limit.cap)
    }

    /// `None` for a start that the margin covers.
    fn aside_until(&self, start: Start) -> Option<Time> {
        let date = Some(self.date(start)).filter(|date| *date > start.at)?;
        let steps = date.since(Time::ZERO).div_ceil(DATE_STEP);
        Some(Time::ZERO.after(steps.saturating_mul(DATE_STEP)))
    }

    fn units_aside(&self) -> u64 {
        self.aside.values().copied().fold(0, u64::saturating_add)
    }

    fn set_aside(&mut self, until: Time, units: u64) {
        if units > 0 {
            let aside = self.aside.entry(until).or_default();
            *aside = aside.saturating_add(units);
        }
    }

    fn take(&mut self, at: Time, units: u64) {
        let floor = at.as_nanos().saturating_sub(self.burst(0, None));
        self.pacer.spend_marked(at, floor, self.cap_time(units));
    }
}
