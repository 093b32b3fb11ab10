//! A token bucket at a provider, and calls of slow callers on their way to it.
//!
//! The bucket's level is kept as a time: it is empty at the pacer's `spent_until`, and full one depth later.
//!
//! The margin covers calls that are sent within the policy's reply window. A call with a longer one may take its units
//! at any time until its date, and a full bucket gains nothing meanwhile. So its units are set aside from its start,
//! and begin to flow back only from its date. Other callers lose just those units, not the time.

use super::pacer::Pacer;
use super::{Need, Spec};
use crate::limits::UNITS_MAX;
use crate::meters::margin::{Margin, Start};
use crate::types::time::{Time, nanos};
use crate::{Limit, Micros, Rules};
use std::collections::BTreeMap;

/// Dates are rounded up to this, so that a bucket has at most 2 750 of them: a horizon and a reply window.
const DATE_STEP: Micros = 4_000;

/// How far apart the calls of a bucket start whose burst is shorter than its margin.
///
/// All calls that start within a margin may arrive together, so such a bucket cannot be used at its full rate.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Spacing {
    /// By the time in which their cost flows in.
    #[default]
    Refill,
    /// So far that the calls within any margin fit into the bucket together.
    Margin,
}

impl Spacing {
    pub(crate) fn of(rules: Rules) -> Spacing {
        if rules.spaces_shallow_buckets() {
            Spacing::Margin
        } else {
            Spacing::Refill
        }
    }

    /// The units whose cap time has to pass before and after the start of a call that costs `units`.
    pub(super) fn widened(self, spec: &Spec, units: u64) -> u64 {
        let burst = spec.limit.burst.unwrap_or(spec.limit.per);
        if self == Spacing::Refill || burst >= spec.total_margin() {
            return units;
        }
        let widened = u128::from(units)
            .saturating_mul(spec.total_margin().into())
            .div_ceil(burst.max(1).into());
        u64::try_from(widened).unwrap_or(u64::MAX)
    }
}

/// The use of a bucket.
#[derive(Clone, Debug)]
pub(super) struct Bucket {
    /// The bucket's level, kept as the time until which its refill is spent.
    pub(super) pacer: Pacer,
    /// Units of slow callers, by their dates.
    pub(super) aside: BTreeMap<Time, u64>,
}

/// Questions.
impl Bucket {
    /// A full bucket.
    pub(super) fn new() -> Bucket {
        Bucket {
            pacer: Pacer::new(),
            aside: BTreeMap::new(),
        }
    }

    /// The time in which the cap flows in. Of the margin only the drift slows that; all of it reduces the depth.
    pub(super) fn period(limit: &Limit, margin: Margin) -> Micros {
        limit.per.saturating_add(margin.drift)
    }

    /// The units that the provider's bucket contains when it is full.
    pub(super) fn largest_fitting(limit: &Limit) -> u64 {
        let depth = u128::from(limit.cap)
            .saturating_mul(u128::from(limit.burst.unwrap_or(limit.per)))
            .checked_div(u128::from(limit.per))
            .unwrap_or(0);
        u64::try_from(depth).unwrap_or(UNITS_MAX).min(limit.cap)
    }

    /// A bucket must contain the whole cost at the start, and what exceeds its [`depth`] has to flow in first. A
    /// provider's bucket refuses a call that finds it short, whatever the average rate.
    pub(super) fn earliest(&self, spec: &Spec, now: Time, need: Need) -> Time {
        let (cost, depth) = (spec.cap_time(need.cost), depth(spec));
        let (mut from, mut spent, mut aside) = (now, self.pacer.spent_until(), self.units_aside());
        for (date, units) in &self.aside {
            if spec.cap_time(aside).saturating_add(cost) <= depth {
                break;
            }
            // Not even a full bucket has room for this call beside those on their way.
            spent = spent
                .max(date.as_nanos().saturating_sub(depth))
                .saturating_add(spec.cap_time(*units));
            (from, aside) = (from.max(*date), aside.saturating_sub(*units));
        }
        let gap = (need.spacing.widened(spec, need.cost)).saturating_sub(need.cost);
        let beyond = cost.saturating_sub(depth).max(spec.cap_time(gap));
        let before = spec.cap_time(need.ahead.saturating_add(aside));
        from.max(Time::from_nanos(
            spent
                .saturating_add(before)
                .saturating_add(cost)
                .saturating_add(beyond),
        ))
    }

    /// Units that the bucket lacks at `now`, or that are set aside.
    pub(super) fn used(&self, spec: &Spec, now: Time) -> u64 {
        let mut current = self.clone();
        current.take_aside(spec, now);
        let lacking = u128::try_from(current.lacking(spec, now))
            .unwrap_or(0)
            .saturating_mul(u128::from(spec.limit.cap))
            .checked_div(u128::from(spec.period).saturating_mul(1_000))
            .unwrap_or(0);
        let lacking = u64::try_from(lacking).unwrap_or(u64::MAX);
        lacking
            .saturating_add(current.units_aside())
            .min(spec.limit.cap)
    }

    /// How far the bucket is from full at `now`, in nanoseconds of cap time.
    fn lacking(&self, spec: &Spec, now: Time) -> i128 {
        self.pacer
            .spent_until()
            .saturating_sub(full_at(spec, now))
            .max(0)
    }

    fn units_aside(&self) -> u64 {
        self.aside.values().copied().fold(0, u64::saturating_add)
    }
}

/// Changes of the use.
impl Bucket {
    /// Charges a granted start.
    pub(super) fn charge(&mut self, spec: &Spec, start: Start, units: u64) {
        match aside_until(spec, start) {
            Some(date) => self.set_aside(date, units),
            None => self.take(spec, start.at, units),
        }
    }

    /// Charges a start that was not granted, and leaves no new debt.
    pub(super) fn charge_ungated(&mut self, spec: &Spec, now: Time, at: Time, units: u64) {
        let debt_max = self.pacer.spent_until().max(now.as_nanos());
        self.take(spec, at, units);
        self.pacer.cap_debt(debt_max);
    }

    /// Replaces the `old` units of a start, which is now known as `sent`.
    pub(super) fn correct(
        &mut self,
        spec: &Spec,
        now: Time,
        (start, old): (Start, u64),
        (sent, new): (Start, u64),
    ) {
        // The bucket of a shared limit is not swept. Taking the charge after its correction would forgive that.
        self.take_aside(spec, now);
        let spent = self.pacer.spent_until();
        match aside_until(spec, start) {
            Some(date) if date > now => {
                self.correct_aside(spec, (date, old), (sent, new));
                self.take_aside(spec, now);
            }
            taken_at => {
                let change = spec.cap_time(new).saturating_sub(spec.cap_time(old));
                self.pacer
                    .correct_marked(taken_at.unwrap_or(start.at), change);
            }
        }
        if new > old {
            self.pacer.cap_debt(spent.max(spec.debt_max(now)));
        }
    }

    /// Replaces `old` units that are still set aside until `date`.
    fn correct_aside(&mut self, spec: &Spec, (date, old): (Time, u64), (sent, new): (Start, u64)) {
        // Units that a change of the policy has taken out of the bucket stay charged.
        let there = self.aside.remove(&date).unwrap_or(0);
        self.set_aside(date, there.saturating_sub(old));
        let units = new.saturating_sub(old.saturating_sub(there));
        // Use beyond the charge is owed now, like that of any call.
        self.pacer.correct(spec.cap_time(units.saturating_sub(old)));
        self.set_aside(aside_until(spec, sent).unwrap_or(sent.at), units.min(old));
    }

    /// Takes out of the bucket what is set aside `until` then.
    pub(super) fn take_aside(&mut self, spec: &Spec, until: Time) {
        while let Some(entry) = self
            .aside
            .first_entry()
            .filter(|entry| *entry.key() <= until)
        {
            let (date, units) = entry.remove_entry();
            self.take(spec, date, units);
        }
    }

    /// Counts the bucket as empty at the time when a call that is sent at `latest` has arrived.
    pub(super) fn assume_spent(&mut self, spec: &Spec, latest: Time) {
        let empty = latest.after(spec.total_margin());
        self.pacer.spend_until(empty.as_nanos());
        self.pacer.forbid_refunds(empty);
    }

    /// Lets the bucket lack at least these units, as if they had been taken just now. It cannot be more than empty.
    pub(super) fn lack(&mut self, spec: &Spec, now: Time, units: u64) {
        let left = depth(spec).saturating_sub(spec.cap_time(units)).max(0);
        self.pacer.spend_until(now.as_nanos().saturating_sub(left));
    }

    /// Lets the bucket lack as many units at `now` as an old bucket does, but be empty at `empty` at the latest.
    pub(super) fn inherit_level(
        &mut self,
        spec: &Spec,
        now: Time,
        (old, old_spec): (&Bucket, &Spec),
        empty: Time,
    ) {
        let scaled = |ns: i128, by: u64, over: u64| {
            let ns = ns.saturating_mul(i128::from(by.max(1)));
            ns.checked_div(i128::from(over)).unwrap_or(ns)
        };
        let lacking = scaled(
            old.lacking(old_spec, now),
            old_spec.limit.cap,
            spec.limit.cap,
        );
        let lacking = scaled(lacking, spec.period, old_spec.period);
        let spent = full_at(spec, now).saturating_add(lacking);
        self.pacer.spend_until(spent.min(empty.as_nanos()));
    }

    fn set_aside(&mut self, until: Time, units: u64) {
        if units > 0 {
            let aside = self.aside.entry(until).or_default();
            *aside = aside.saturating_add(units);
        }
    }

    fn take(&mut self, spec: &Spec, at: Time, units: u64) {
        self.pacer
            .spend_marked(at, full_at(spec, at), spec.cap_time(units));
    }
}

/// Cap time that a full bucket grants at once, in nanoseconds. The margin is taken off the burst: calls may arrive that
/// much closer together than they start.
fn depth(spec: &Spec) -> i128 {
    let burst = spec.limit.burst.unwrap_or(spec.limit.per);
    nanos(burst)
        .saturating_sub(nanos(spec.total_margin()))
        .max(0)
}

/// The pacer's `spent_until` of a bucket that has just become full `at` this time.
fn full_at(spec: &Spec, at: Time) -> i128 {
    at.as_nanos().saturating_sub(depth(spec))
}

/// The date until which the units of a start are set aside; `None` for a start that the margin covers.
fn aside_until(spec: &Spec, start: Start) -> Option<Time> {
    let date = Some(spec.date(start)).filter(|date| *date > start.at)?;
    let steps = date.since(Time::ZERO).div_ceil(DATE_STEP);
    Some(Time::ZERO.after(steps.saturating_mul(DATE_STEP)))
}
