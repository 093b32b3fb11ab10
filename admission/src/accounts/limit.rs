//! What one scoped limit keeps for all its accounts.

use super::counter::{Gauge, divided_up, product};
use super::table::Account;
use super::window::{Rhythm, Window};
use crate::encoding::codec::{canonical, canonical_tags};
use crate::estimate::Holding;
use crate::invariant::{Checked, ensure};
use crate::limits::{HOLDING_START, WALL_SKEW, WOULD_HOLD_TENANTS_MAX};
use crate::meters::{Dimensions, SharedMeter};
use crate::types::time::Time;
use crate::{
    CalendarPeriod, CalendarUnit, DimensionName, EnforcedBy, Kind, Limit, Micros, ScopedKind,
    ScopedLimit, TenantName,
};

/// A scoped limit and its state.
#[derive(Debug)]
pub(super) struct Tracked {
    /// Marks its counters and the debits of grants. It stays as long as the limit's scope and [`Shape`] do.
    pub(super) id: u64,
    /// The id of its scope.
    pub(super) scope: u64,
    pub(super) is_shared: bool,
    pub(super) shape: Shape,
    /// Index of its dimension in costs.
    pub(super) index: usize,
    /// The depth of a bucket, as a part of the period.
    pub(super) depth: Micros,
    /// True if a provider enforces it.
    pub(super) is_provided: bool,
    /// The use of a shared sliding limit or bucket. All other limits have counters in their accounts.
    pub(super) meter: Option<Box<SharedMeter>>,
    /// Of a fixed limit.
    pub(super) window: Window,
    /// Of slots.
    pub(super) holding: Holding,
    /// No call that it counts starts before this, after a Retry-After.
    pub(super) held_until: Time,
    /// Nor before this, after a restore: any of its accounts may have been used up.
    pub(super) spent_until: Time,
    pub(super) counts: Counts,
}

/// What gives a counter its meaning.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Shape {
    pub(super) dimension: DimensionName,
    pub(super) kind: ScopedKind,
    /// The period, the usual length of a day or a month, or the TTL of slots.
    pub(super) per: Micros,
    pub(super) calendar: Option<CalendarPeriod>,
}

/// What is counted for operators.
#[derive(Debug, Default)]
pub(super) struct Counts {
    pub(super) held: u64,
    pub(super) would_hold: u64,
    /// Newest first.
    pub(super) would_hold_tenants: Vec<(TenantName, u64)>,
}

impl Shape {
    pub(super) fn of(limit: &ScopedLimit) -> Shape {
        Shape {
            dimension: limit.dimension.clone(),
            kind: limit.kind,
            per: limit.nominal_period().or(limit.ttl).unwrap_or(0),
            calendar: limit.calendar.map(|unit| CalendarPeriod {
                unit,
                zone: limit.zone.clone(),
            }),
        }
    }

    /// True if the counters of one mean the same to the other.
    pub(super) fn counts_like(&self, other: &Shape) -> bool {
        let are_slots = self.kind == ScopedKind::Slots && other.kind == ScopedKind::Slots;
        self == other || (are_slots && self.dimension == other.dimension)
    }
}

impl ScopedLimit {
    /// A limit of the whole target with the same margins.
    pub(super) fn as_limit(&self) -> Limit {
        let per = Shape::of(self).per;
        let (kind, per, enforced_by) = match self.kind {
            ScopedKind::Sliding => (Kind::Sliding, per, self.enforced_by),
            ScopedKind::Bucket => (Kind::Bucket, per, self.enforced_by),
            // No reply window may reach over two resets.
            ScopedKind::Fixed if self.enforced_by == EnforcedBy::Provider => {
                (Kind::Sliding, per / 2, self.enforced_by)
            }
            ScopedKind::Fixed | ScopedKind::Slots => (Kind::Sliding, per, EnforcedBy::Us),
        };
        Limit {
            kind,
            enforced_by,
            burst: self.burst,
            initial_use: self.initial_use,
            provider_counts: self.provider_counts,
            ..Limit::new(self.name.clone(), self.dimension.clone(), self.cap, per)
        }
    }

    /// True if its use is in a [`SharedMeter`].
    pub(super) fn is_metered(&self) -> bool {
        self.each.is_none() && matches!(self.kind, ScopedKind::Sliding | ScopedKind::Bucket)
    }
}

impl Tracked {
    /// A limit without use. It has yet to [follow](Tracked::follow) its policy.
    pub(super) fn new(id: u64, scope: u64, limit: &ScopedLimit) -> Tracked {
        Tracked {
            id,
            scope,
            is_shared: limit.each.is_none(),
            shape: Shape::of(limit),
            index: 0,
            depth: 0,
            is_provided: false,
            meter: limit.is_metered().then(Box::default),
            window: Window::default(),
            holding: Holding::default(),
            held_until: Time::ZERO,
            spent_until: Time::ZERO,
            counts: Counts::default(),
        }
    }

    /// Takes over what a new policy says.
    pub(super) fn follow(&mut self, limit: &ScopedLimit, dimensions: &Dimensions) {
        self.shape = Shape::of(limit);
        self.index = dimensions.index_of(&limit.dimension).unwrap_or(usize::MAX);
        self.depth = limit.burst.unwrap_or(self.shape.per);
        self.is_provided = limit.enforced_by == EnforcedBy::Provider;
    }

    pub(super) fn rhythm(&self) -> Rhythm<'_> {
        Rhythm {
            per: self.shape.per,
            calendar: self.shape.calendar.as_ref(),
            delay: if self.is_provided { WALL_SKEW } else { 0 },
        }
    }

    /// Moves a fixed window on to `now`. Has to precede each change of a counter, which takes the window's number.
    pub(super) fn roll(&mut self, now: Time) {
        if self.shape.kind == ScopedKind::Fixed {
            self.window = self.window.at(now, self.rhythm());
        }
    }

    /// What the counter of an account with this cap is read against.
    pub(super) fn gauge(&self, now: Time, cap: u64) -> Gauge {
        let mut gauge = Gauge {
            now,
            cap,
            per: self.shape.per,
            depth: self.depth,
            window: 0,
            end: None,
            due: None,
        };
        match self.shape.kind {
            ScopedKind::Sliding | ScopedKind::Bucket => {}
            ScopedKind::Fixed => {
                let window = self.window.at(now, self.rhythm());
                (gauge.window, gauge.end) = (window.number, window.end(self.rhythm()));
                gauge.due = window.due(self.rhythm());
            }
            ScopedKind::Slots => gauge.per = self.holding.or(HOLDING_START),
        }
        gauge
    }

    /// True if a start at that time counts now. Its window has been rolled.
    pub(super) fn still_counts(&self, now: Time, start: Time) -> bool {
        match self.shape.kind {
            ScopedKind::Fixed => self.window.has_begun_by(start, self.rhythm()),
            ScopedKind::Sliding | ScopedKind::Bucket | ScopedKind::Slots => {
                self.meter.is_some() || start.after(self.shape.per) > now
            }
        }
    }

    /// Units that count now in an account.
    pub(super) fn used(&self, now: Time, account: Option<&Account>) -> u64 {
        match &self.meter {
            Some(shared) => shared.used(now),
            None => account
                .and_then(|it| it.counter(self.id))
                .map_or(0, |counter| counter.used(&self.gauge(now, 0))),
        }
    }

    /// The largest cost that an account with this cap can ever admit.
    pub(super) fn largest_fitting(&self, cap: u64) -> u64 {
        if self.shape.kind != ScopedKind::Bucket || self.depth == self.shape.per {
            return cap;
        }
        let depth = product(cap, self.depth).checked_div(self.shape.per.into());
        depth
            .and_then(|depth| u64::try_from(depth).ok())
            .unwrap_or(cap)
    }

    /// The time in which an account with this cap frees these units, in nanoseconds. Slots take as long as they are
    /// `held`, if that is known.
    pub(super) fn cap_time_ns(&self, units: u64, cap: u64, held: Holding) -> u64 {
        let per = match self.shape.kind {
            ScopedKind::Slots => held.or(self.holding.or(HOLDING_START)),
            ScopedKind::Sliding | ScopedKind::Bucket | ScopedKind::Fixed => self.shape.per,
        };
        divided_up(product(units.min(cap), per.saturating_mul(1_000)), cap)
    }

    /// Counts some calls that it would have held.
    pub(super) fn would_hold(&mut self, tenant: &TenantName, more: u64) {
        let Counts {
            would_hold,
            would_hold_tenants: tenants,
            ..
        } = &mut self.counts;
        *would_hold = would_hold.saturating_add(more);
        let known = tenants.iter().position(|(known, _)| known == tenant);
        let calls = known.map_or(0, |index| tenants.remove(index).1);
        tenants.insert(0, (tenant.clone(), calls.saturating_add(more)));
        tenants.truncate(WOULD_HOLD_TENANTS_MAX);
    }

    pub(super) fn check(&self, limit: &ScopedLimit, dimensions: &Dimensions) -> Checked {
        let agrees = self.shape == Shape::of(limit)
            && self.meter.is_some() == limit.is_metered()
            && dimensions.index_of(&limit.dimension) == Some(self.index);
        ensure(agrees, "a tracked limit is that of the policy")?;
        self.meter.as_ref().map_or(Ok(()), |shared| {
            shared.meters.check(&[limit.as_limit()], dimensions)
        })
    }
}

canonical!(Tracked {
    id,
    scope,
    is_shared,
    shape,
    index,
    depth,
    is_provided,
    meter,
    window,
    holding,
    held_until,
    spent_until,
    counts
});
canonical!(Shape {
    dimension,
    kind,
    per,
    calendar
});
canonical!(Counts {
    held,
    would_hold,
    would_hold_tenants
});
canonical!(CalendarPeriod { unit, zone });
canonical_tags!(ScopedKind, "a kind of limit" { Sliding = 0, Bucket = 1, Fixed = 2, Slots = 3 });
canonical_tags!(CalendarUnit, "a unit of the calendar" { Day = 0, Month = 1 });
