//! The use of one limit.
//!
//! A [`Meter`] has two halves. Its [`Spec`] is what the policy says, and is the same for every kind of limit. Its
//! [`Counter`] is the record of use, with one variant for each [`Kind`]:
//!
//! - [`Sliding`] keeps a log of the starts within the last period (`window.rs`), which bounds what may start. A pacer
//!   (`pacer.rs`) spreads the starts evenly, so that the cap is not spent in the first second of each period. Small calls
//!   may pass its pause after a large one (`pause.rs`).
//! - [`Bucket`] mirrors a provider's token bucket. There the pacer is the whole record: it says how full the bucket is.
//!
//! Both convert units to *cap time*, the part of the period that they take at an even pace. With 600 requests a minute,
//! one request is 100 ms of cap time.
//!
//! Every step that depends on the kind is a `match` without a wildcard: in this file for asks and releases, in
//! `inherit.rs` for each pair of an old and a new kind, and in `stored.rs` for the bytes. To add a kind, add the variant
//! to both enums, give its state and arithmetic a file, and follow the compiler.

mod bucket;
mod inherit;
mod pacer;
mod pause;
mod sliding;
mod spec;
mod stored;
mod window;

pub(crate) use pause::Passing;

use super::margin::{Margin, Start};
use super::{Availability, freed_in};
use crate::estimate::Counted;
use crate::loans::Metered;
use crate::types::time::Time;
use crate::types::units::Units;
use crate::{Kind, Limit, LimitName, Micros, Policy, Rules, ScopedKind};
use bucket::Bucket;
use sliding::Sliding;
use spec::Spec;

pub(crate) use bucket::Spacing;

/// A limit and its use.
#[derive(Debug)]
pub(super) struct Meter {
    pub(super) spec: Spec,
    /// The index of the limit's dimension in [`Units`].
    pub(super) dimension_index: usize,
    /// The variant is that of the limit's kind.
    counter: Counter,
    /// The latest date that a start got because of a longer reply window than the margin's.
    last_late: Time,
    /// The use up to this time is unknown. A log has a whole cap for it, and needs a raised one too.
    unknown_until: Option<Time>,
    /// Units of the cap that [loans](crate::loans) take.
    pub(super) lent: u64,
}

/// The record of use that a [`Kind`] of limit keeps.
#[derive(Clone, Debug)]
enum Counter {
    Sliding(Sliding),
    Bucket(Bucket),
}

/// The room that a call needs in one limit, in units of the limit's dimension.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Need {
    /// The call's cost.
    pub(super) cost: u64,
    /// The cost of the calls ahead of this one.
    pub(super) ahead: u64,
    /// The units that the call would add to the wait of those ahead for the pacer by passing them, if it has to allow
    /// for that.
    pub(super) passing: u64,
    /// Headroom for a higher priority.
    pub(super) room: u64,
    /// Variance of the estimated cost.
    pub(super) variance: u128,
    /// Allowance for estimates, in thousandths of a standard deviation.
    pub(super) sigmas_milli: u32,
    /// True for a priority that is behind its share and has nothing ahead: it skips the pacer.
    pub(super) skip_pacer: bool,
    pub(super) spacing: Spacing,
}

/// The inputs that decide how much credit a paced limit may have saved up at a start.
#[derive(Clone, Copy)]
pub(crate) struct Pace<'a> {
    /// The largest cost charged so far, in each dimension.
    pub(crate) largest: &'a Units,
    /// The horizon, if other calls wait.
    pub(crate) busy: Option<Micros>,
    pub(crate) rules: Rules,
    pub(crate) spacing: Spacing,
    pub(crate) passing: Passing,
}

/// Questions.
impl Meter {
    /// A limit without use.
    pub(super) fn new(limit: Limit, dimension_index: usize, policy: &Policy) -> Meter {
        let margin = Margin::of(policy, &limit);
        let counter = match limit.kind {
            Kind::Sliding => Counter::Sliding(Sliding::new(&limit, margin)),
            Kind::Bucket => Counter::Bucket(Bucket::new()),
        };
        Meter {
            spec: counter.spec(limit, margin),
            dimension_index,
            counter,
            last_late: Time::ZERO,
            unknown_until: None,
            lent: 0,
        }
    }

    pub(super) fn limit(&self) -> &Limit {
        &self.spec.limit
    }

    pub(super) fn rename(&mut self, name: &LimitName) {
        self.spec.limit.name.clone_from(name);
    }

    /// The limit's cap and pace, in units per period.
    pub(super) fn rates(&self) -> (u64, u64) {
        (self.limit().cap, self.spec.pace)
    }

    /// How long a start counts: the limit's period, extended by as much of the margin as its kind needs.
    pub(super) fn period(&self) -> Micros {
        self.spec.period
    }

    /// The latest date that a start got because of a longer reply window than the margin's.
    pub(super) fn last_late(&self) -> Time {
        self.last_late
    }

    pub(super) fn metered(&self) -> Metered<'_> {
        Metered {
            limit: self.limit(),
            period: self.period(),
        }
    }

    /// The largest cost that this limit can ever admit.
    pub(super) fn largest_fitting(&self) -> u64 {
        match self.counter {
            Counter::Sliding(_) => self.limit().cap,
            Counter::Bucket(_) => Bucket::largest_fitting(self.limit()),
        }
    }

    /// The first time at or after `now` at which a call may start.
    #[inline(always)]
    pub(super) fn earliest(&self, now: Time, need: Need) -> Time {
        if need.cost == 0 && need.variance == 0 {
            // A limit never delays a call that does not use it.
            return now;
        }
        match &self.counter {
            Counter::Sliding(sliding) => sliding.earliest(&self.spec, now, need, self.lent),
            Counter::Bucket(bucket) => bucket.earliest(&self.spec, now, need),
        }
    }

    /// The capacity that the limit can give to a prepaid grant.
    pub(super) fn availability(&self, now: Time, horizon: Micros) -> Availability {
        let (limit, largest) = (self.limit(), self.largest_fitting());
        let freed = |time| freed_in(time, self.spec.pace, self.spec.period);
        let (kind, credit) = match &self.counter {
            Counter::Sliding(sliding) => {
                let saved = now
                    .as_nanos()
                    .saturating_sub(sliding.pacer.spent_until())
                    .max(0);
                let saved = Micros::try_from(saved / 1_000).unwrap_or(Micros::MAX);
                (
                    ScopedKind::Sliding,
                    freed(saved.min(limit.burst.unwrap_or(limit.per))),
                )
            }
            Counter::Bucket(_) => (ScopedKind::Bucket, u64::MAX),
        };
        Availability {
            kind,
            per: limit.per,
            largest,
            left: largest
                .saturating_sub(self.used(now))
                .saturating_sub(self.lent),
            slice: freed(horizon),
            credit,
        }
    }

    /// Units that count against the cap now.
    pub(super) fn used(&self, now: Time) -> u64 {
        match &self.counter {
            Counter::Sliding(sliding) => sliding.used(now),
            Counter::Bucket(bucket) => bucket.used(&self.spec, now),
        }
    }
}

/// Changes of the use.
impl Meter {
    /// Charges a granted start.
    #[inline(always)]
    pub(super) fn charge(&mut self, start: Start, counted: Counted, pace: Pace<'_>) {
        if counted == Counted::NONE {
            return;
        }
        let date = self.spec.date(start);
        if date > start.at {
            self.last_late = self.last_late.max(date);
        }
        match &mut self.counter {
            Counter::Sliding(sliding) => {
                let credit = Sliding::credit(&self.spec, self.dimension_index, pace);
                sliding.note_start(&self.spec, start.at, counted.paced, pace.passing);
                sliding.charge(&self.spec, (start, date), counted, credit);
            }
            Counter::Bucket(bucket) => {
                let units = pace.spacing.widened(&self.spec, counted.cost.units);
                bucket.charge(&self.spec, start, units);
            }
        }
    }

    /// Charges a call that started without a grant.
    ///
    /// Reports come in any order of their starts, so they may use up a pacer's credit, but leave no debt. What still
    /// counts in a sliding limit is in its log.
    pub(super) fn charge_ungated(&mut self, now: Time, start: Time, units: u64, pace: Pace<'_>) {
        if units == 0 {
            return;
        }
        match &mut self.counter {
            Counter::Sliding(sliding) => {
                let credit = Sliding::credit(&self.spec, self.dimension_index, pace);
                sliding.charge_ungated(&self.spec, now, start, units, credit);
            }
            Counter::Bucket(bucket) => {
                let units = pace.spacing.widened(&self.spec, units);
                bucket.charge_ungated(&self.spec, now, start, units);
            }
        }
    }

    /// Replaces the `old` cost of an earlier start, which is now known as `sent`, by the `new` one.
    pub(super) fn correct(
        &mut self,
        now: Time,
        (start, old): (Start, Counted),
        (sent, new): (Start, Counted),
    ) {
        let (date, new_date) = (self.spec.date(start), self.spec.date(sent));
        if (date, old) == (new_date, new) {
            return;
        }
        match &mut self.counter {
            Counter::Sliding(sliding) => {
                sliding.correct(&self.spec, now, (date, old), (new_date, new))
            }
            Counter::Bucket(bucket) => bucket.correct(
                &self.spec,
                now,
                (start, old.cost.units),
                (sent, new.cost.units),
            ),
        }
    }

    /// Counts a whole cap on top of the recorded use, as if it was sent at `latest`.
    pub(super) fn assume_spent(&mut self, latest: Time) {
        match &mut self.counter {
            Counter::Sliding(sliding) => sliding.log(latest, self.spec.limit.cap),
            Counter::Bucket(bucket) => bucket.assume_spent(&self.spec, latest),
        }
    }

    /// Gives a sliding limit another cap and pace. Its use stays, and so do the units that its pacer is owed.
    pub(super) fn adjust(&mut self, now: Time, cap: u64, pace: u64) {
        match &mut self.counter {
            Counter::Sliding(sliding) => {
                sliding.pacer.rescale(now, self.spec.pace, pace);
                sliding.pacer.cap_debt(self.spec.debt_max(now));
                (self.spec.limit.cap, self.spec.pace) = (cap, pace);
            }
            // A bucket's level would stand for other units under another cap.
            Counter::Bucket(_) => {}
        }
    }

    /// Spends the cap time of these units in the pacer of a sliding limit, and logs nothing. It then owes one period at
    /// most.
    pub(super) fn delay(&mut self, now: Time, units: u64) {
        match &mut self.counter {
            Counter::Sliding(sliding) => {
                sliding.pacer.correct(self.spec.cap_time(units));
                sliding.pacer.cap_debt(self.spec.debt_max(now));
            }
            // A bucket's pacer is its whole record of use, so a delay would count as use.
            Counter::Bucket(_) => {}
        }
    }

    /// Drops the oldest use from the logs of a sliding limit until `kept` units are left, but none that is dated after `until`.
    pub(super) fn forget_oldest(&mut self, now: Time, until: Time, kept: u64) {
        match &mut self.counter {
            Counter::Sliding(sliding) => sliding.forget_oldest(now, until, kept),
            // It has no log.
            Counter::Bucket(_) => {}
        }
    }

    /// Drops what no longer counts.
    pub(super) fn expire(&mut self, now: Time) {
        match &mut self.counter {
            Counter::Sliding(sliding) => sliding.expire(now),
            Counter::Bucket(bucket) => bucket.take_aside(&self.spec, now),
        }
    }
}

impl Counter {
    /// The limit that this counts for, with the period of its kind.
    fn spec(&self, limit: Limit, margin: Margin) -> Spec {
        let period = match self {
            Counter::Sliding(sliding) => sliding.window.period(),
            Counter::Bucket(_) => Bucket::period(&limit, margin),
        };
        Spec {
            pace: limit.cap,
            limit,
            margin,
            period,
        }
    }
}
