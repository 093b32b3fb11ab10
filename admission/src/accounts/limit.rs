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

/// The state of one scoped limit that is common to all its accounts. The use of each tenant or label value is not here,
/// but in a counter in its [`Account`].
#[derive(Debug)]
pub(super) struct Tracked {
    /// The limit's id, by which counters and the charges of grants refer to it. A new policy keeps the id if the limit
    /// keeps its scope and either counts in the same way or keeps its meter.
    pub(super) id: u64,
    /// The id of the limit's scope, which says which calls the limit counts together.
    pub(super) scope: u64,
    /// True if the limit has no `each` setting, and so counts all tenants together in one account.
    pub(super) is_shared: bool,
    pub(super) shape: Shape,
    /// The index of the limit's dimension, such as tokens, in each array of costs.
    pub(super) index: usize,
    /// The depth of a token bucket, as the time in which the cap refills it: the limit's `burst`, or else its period.
    pub(super) depth: Micros,
    /// True if the provider enforces the limit, and false if only Weir does.
    pub(super) is_provided: bool,
    /// The meter, which records use and spaces out starts, of a sliding limit or a bucket that counts all tenants together
    /// (no `each`). `None` for all other limits, which have a counter in each account.
    pub(super) meter: Option<Box<SharedMeter>>,
    /// The current window between two resets, if the limit is a fixed window. Other kinds of limits do not use it.
    pub(super) window: Window,
    /// The mean time for which a running call keeps its slot, if this is a limit on running calls. Other kinds of
    /// limits do not use it.
    pub(super) holding: Holding,
    /// The end of the pause after a provider's Retry-After. No call that the limit counts starts before it.
    pub(super) held_until: Time,
    /// After a restore from a backup, the time until which all the limit's accounts count as used up, because the
    /// backup lacks their latest use.
    pub(super) spent_until: Time,
    pub(super) counts: Counts,
}

/// What a scoped limit counts, in which way and over which period: the settings that give its counters their meaning.
/// The name and the cap are not among them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Shape {
    pub(super) dimension: DimensionName,
    pub(super) kind: ScopedKind,
    /// The limit's period. For a calendar window it is the usual length of a day or a month. For a limit on running
    /// calls it is the TTL, the time for which a slot outlives its last heartbeat.
    pub(super) per: Micros,
    pub(super) calendar: Option<CalendarPeriod>,
}

/// Statistics of one limit, which operators see and which no decision depends on.
#[derive(Debug, Default)]
pub(super) struct Counts {
    /// The number of asks that were deferred or rejected while this limit had the longest wait of all scoped limits.
    pub(super) held: u64,
    /// The number of calls that the limit would have made wait if it were enforced.
    pub(super) would_hold: u64,
    /// The last [`WOULD_HOLD_TENANTS_MAX`] tenants whose calls the limit would have made wait if it were enforced, each
    /// with the number of such calls, most recent first.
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

    /// True if a limit of the `other` shape can take over this one's counters unchanged. That needs equal shapes,
    /// except that two limits of slots (running calls) need only the same dimension.
    pub(super) fn counts_like(&self, other: &Shape) -> bool {
        let are_slots = self.kind == ScopedKind::Slots && other.kind == ScopedKind::Slots;
        self == other || (are_slots && self.dimension == other.dimension)
    }
}

impl ScopedLimit {
    /// Converts this scoped limit to a plain [`Limit`], for the code that sets up meters and computes how late calls
    /// may be sent. A fixed window or a limit of slots becomes a sliding limit, with half the period if it is a
    /// provider's window.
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

    /// True if the limit is a sliding limit or a bucket for all tenants together (no `each`). Such a limit counts in
    /// one paced [`SharedMeter`], and any other in a counter in each account.
    pub(super) fn is_metered(&self) -> bool {
        self.each.is_none() && matches!(self.kind, ScopedKind::Sliding | ScopedKind::Bucket)
    }
}

impl Tracked {
    /// Creates the state of a limit with no use, in the scope with the id `scope`. Call [`Tracked::follow`] before
    /// using it, to fill in the remaining settings.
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

    /// If the limit is a fixed window, advances it past all resets up to `now`. Call it before each change of one of
    /// the limit's counters, because a counter records the number of its window.
    pub(super) fn roll(&mut self, now: Time) {
        if self.shape.kind == ScopedKind::Fixed {
            self.window = self.window.at(now, self.rhythm());
        }
    }

    /// Bundles `now`, an account's `cap` and this limit's period and current window, which a counter needs in order to
    /// be read or changed.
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

    /// True if a call that started at `start` lies within the limit's last period or current fixed window. Always true
    /// for a limit with a meter, which decides that itself. Call [`Tracked::roll`] first.
    pub(super) fn still_counts(&self, now: Time, start: Time) -> bool {
        match self.shape.kind {
            ScopedKind::Fixed => self.window.has_begun_by(start, self.rhythm()),
            ScopedKind::Sliding | ScopedKind::Bucket | ScopedKind::Slots => {
                self.meter.is_some() || start.after(self.shape.per) > now
            }
        }
    }

    /// The units that count against this limit at `now` in one `account`; 0 if that is `None` because it does not exist
    /// yet. A limit with a shared meter ignores `account` and returns the meter's use.
    pub(super) fn used(&self, now: Time, account: Option<&Account>) -> u64 {
        match &self.meter {
            Some(shared) => shared.used(now),
            None => account
                .and_then(|it| it.counter(self.id))
                .map_or(0, |counter| counter.used(&self.gauge(now, 0))),
        }
    }

    /// The largest cost that this limit can ever admit in an account with this `cap`: the cap, or for a token bucket
    /// the units that it holds when full.
    pub(super) fn largest_fitting(&self, cap: u64) -> u64 {
        if self.shape.kind != ScopedKind::Bucket || self.depth == self.shape.per {
            return cap;
        }
        let depth = product(cap, self.depth).checked_div(self.shape.per.into());
        depth
            .and_then(|depth| u64::try_from(depth).ok())
            .unwrap_or(cap)
    }

    /// The time in nanoseconds that this limit takes to allow `units` at an even rate of `cap` a period, but at most
    /// one period. For a limit of slots, the period is how long a call keeps its slot: `held`, or if that is unknown
    /// the limit's mean, or else [`HOLDING_START`].
    pub(super) fn cap_time_ns(&self, units: u64, cap: u64, held: Holding) -> u64 {
        let per = match self.shape.kind {
            ScopedKind::Slots => held.or(self.holding.or(HOLDING_START)),
            ScopedKind::Sliding | ScopedKind::Bucket | ScopedKind::Fixed => self.shape.per,
        };
        divided_up(product(units.min(cap), per.saturating_mul(1_000)), cap)
    }

    /// Records in the statistics that this limit, which is not enforced, would have made `more` calls of a tenant wait.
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
