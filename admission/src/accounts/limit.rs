//! The state of one scoped limit that is common to all its accounts.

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

/// The state of one scoped limit, apart from the counters in its accounts.
#[derive(Debug)]
pub(super) struct Tracked {
    /// The limit's id, by which counters and debits refer to it. A new policy keeps the id if the limit still counts in
    /// the same scope and in the same way.
    pub(super) id: u64,
    /// The id of the limit's scope.
    pub(super) scope: u64,
    /// True if the limit has no `each`, and so has one account for all tenants.
    pub(super) is_shared: bool,
    pub(super) shape: Shape,
    /// The index of the limit's dimension in the arrays of costs.
    pub(super) index: usize,
    /// The depth of a token bucket, as the time in which the cap refills it: the limit's `burst`, or else its period.
    pub(super) depth: Micros,
    /// True if the provider enforces the limit, and false if only Weir does.
    pub(super) is_provided: bool,
    /// The meter that counts the use of a sliding limit or a bucket without `each`. `None` for all other limits, which
    /// have counters in their accounts.
    pub(super) meter: Option<Box<SharedMeter>>,
    /// The current window, if the limit is a fixed window. Other kinds do not use it.
    pub(super) window: Window,
    /// The mean time for which calls keep a slot, if the limit counts slots. Other kinds do not use it.
    pub(super) holding: Holding,
    /// The end of the pause after a provider's Retry-After. No call that the limit counts starts before it.
    pub(super) held_until: Time,
    /// After a restore from a backup, the time until which all the limit's accounts count as used up, because the
    /// backup lacks their latest use.
    pub(super) spent_until: Time,
    pub(super) counts: Counts,
}

/// The settings of a limit that determine what its counters mean. The name and the cap are not among them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Shape {
    pub(super) dimension: DimensionName,
    pub(super) kind: ScopedKind,
    /// The limit's period. For a calendar window it is the usual length of a day or a month, and for slots their TTL.
    pub(super) per: Micros,
    pub(super) calendar: Option<CalendarPeriod>,
}

/// Statistics of one limit, which operators see and which no decision depends on.
#[derive(Debug, Default)]
pub(super) struct Counts {
    /// The number of asks that the limit has deferred or rejected.
    pub(super) held: u64,
    /// The number of calls that the limit would have made wait if it were enforced.
    pub(super) would_hold: u64,
    /// The tenants whose calls the limit would lately have made wait, each with the number of calls, most recent first.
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

    /// True if a limit of the `other` shape can continue with this one's counters unchanged. That needs equal shapes,
    /// except that slots may differ in their TTL.
    pub(super) fn counts_like(&self, other: &Shape) -> bool {
        let are_slots = self.kind == ScopedKind::Slots && other.kind == ScopedKind::Slots;
        self == other || (are_slots && self.dimension == other.dimension)
    }
}

impl ScopedLimit {
    /// Converts the scoped limit to a limit of the whole target that needs the same margins. The result sets up a
    /// shared meter, and enters the choice of the reply window.
    pub(super) fn as_limit(&self) -> Limit {
        let per = Shape::of(self).per;
        let (kind, per, enforced_by) = match self.kind {
            ScopedKind::Sliding => (Kind::Sliding, per, self.enforced_by),
            ScopedKind::Bucket => (Kind::Bucket, per, self.enforced_by),
            // Use half the period, the least time between two resets, so that no reply window can span two of them.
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

    /// True if the limit counts in a [`SharedMeter`] and not in counters: it is a sliding limit or a bucket without
    /// `each`.
    pub(super) fn is_metered(&self) -> bool {
        self.each.is_none() && matches!(self.kind, ScopedKind::Sliding | ScopedKind::Bucket)
    }
}

impl Tracked {
    /// Creates the state of a limit with no use. Call [`Tracked::follow`] before using it.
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

    /// Copies the limit's settings from a new policy, and keeps its use.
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

    /// Advances a fixed window to the one that contains `now`. Call it before each change of a counter, because the
    /// counter records the window's number.
    pub(super) fn roll(&mut self, now: Time) {
        if self.shape.kind == ScopedKind::Fixed {
            self.window = self.window.at(now, self.rhythm());
        }
    }

    /// The settings with which to read or change, at `now`, this limit's counter in an account that has this `cap`.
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

    /// True if a call that started at `start` still counts against the limit at `now`. Call [`Tracked::roll`] first.
    pub(super) fn still_counts(&self, now: Time, start: Time) -> bool {
        match self.shape.kind {
            ScopedKind::Fixed => self.window.has_begun_by(start, self.rhythm()),
            ScopedKind::Sliding | ScopedKind::Bucket | ScopedKind::Slots => {
                self.meter.is_some() || start.after(self.shape.per) > now
            }
        }
    }

    /// The units that count against this limit now in an account. `account` is `None` if it does not exist yet.
    pub(super) fn used(&self, now: Time, account: Option<&Account>) -> u64 {
        match &self.meter {
            Some(shared) => shared.used(now),
            None => account
                .and_then(|it| it.counter(self.id))
                .map_or(0, |counter| counter.used(&self.gauge(now, 0))),
        }
    }

    /// The largest cost that an account with this `cap` can ever admit: the cap, or the depth of a bucket.
    pub(super) fn largest_fitting(&self, cap: u64) -> u64 {
        if self.shape.kind != ScopedKind::Bucket || self.depth == self.shape.per {
            return cap;
        }
        let depth = product(cap, self.depth).checked_div(self.shape.per.into());
        depth
            .and_then(|depth| u64::try_from(depth).ok())
            .unwrap_or(cap)
    }

    /// The time in nanoseconds that an account with this `cap` takes to allow `units` at an even rate. For slots, the
    /// period is the time for which they are `held`, or the limit's mean if that is unknown.
    pub(super) fn cap_time_ns(&self, units: u64, cap: u64, held: Holding) -> u64 {
        let per = match self.shape.kind {
            ScopedKind::Slots => held.or(self.holding.or(HOLDING_START)),
            ScopedKind::Sliding | ScopedKind::Bucket | ScopedKind::Fixed => self.shape.per,
        };
        divided_up(product(units.min(cap), per.saturating_mul(1_000)), cap)
    }

    /// Records that this limit, which is not enforced, would have made `more` calls of a tenant wait.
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
