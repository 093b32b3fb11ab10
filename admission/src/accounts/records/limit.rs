//! The state of one scoped limit that is common to all its accounts.

use super::counter::{Gauge, divided_up, product};
use super::window::{Rhythm, Window};
use crate::encoding::codec::{canonical, canonical_tags};
use crate::estimate::Holding;
use crate::invariant::{Checked, ensure};
use crate::limits::{CREDIT_WAIT, HOLDING_START, WALL_SKEW, WOULD_HOLD_TENANTS_MAX};
use crate::meters::{Dimensions, SharedMeter};
use crate::types::time::Time;
use crate::types::units::{Units, at};
use crate::{
    CalendarPeriod, CalendarUnit, DimensionName, EnforcedBy, Kind, Limit, Micros, ScopedKind,
    ScopedLimit, TenantName,
};
use std::collections::{BTreeMap, BTreeSet};

/// The state of one scoped limit that is common to all its accounts. The use of each tenant or label value is not here,
/// but in a counter in its [`Account`](crate::accounts::table::Account).
#[derive(Debug)]
pub(crate) struct Tracked {
    /// The limit's id, by which counters and the charges of grants refer to it. A new policy keeps the id if the limit
    /// keeps its scope and either counts in the same way or keeps its meter.
    pub(crate) id: u64,
    /// The id of the limit's scope, which says which calls the limit counts together.
    pub(crate) scope: u64,
    /// True if the limit has no `each` setting, and so counts all tenants together in one account.
    pub(crate) is_shared: bool,
    pub(crate) shape: Shape,
    /// The index of the limit's dimension, such as tokens, in each array of costs.
    pub(crate) index: usize,
    /// The depth of a token bucket, as the time in which the cap refills it: the limit's `burst`, or else its period.
    pub(crate) depth: Micros,
    /// True if the provider enforces the limit, and false if only Weir does.
    pub(crate) is_provided: bool,
    /// The meter, which records use and spaces out starts, of a sliding limit or a bucket that counts all tenants together
    /// (no `each`). `None` for all other limits, which have a counter in each account.
    pub(crate) meter: Option<Box<SharedMeter>>,
    /// The current window between two resets, if the limit is a fixed window. Other kinds of limits do not use it.
    pub(crate) window: Window,
    /// The mean time for which a running call keeps its slot, if this is a limit on running calls. Other kinds of
    /// limits do not use it.
    pub(crate) holding: Holding,
    /// The end of the pause after a provider's Retry-After. No call that the limit counts starts before it.
    pub(crate) held_until: Time,
    /// After a restore from a backup, the time until which all the limit's accounts count as used up, because the
    /// backup lacks their latest use.
    pub(crate) spent_until: Time,
    /// While tenants have billing days, the earlier times at which that ends for those of each day, the first included.
    pub(crate) opens_by_day: BTreeMap<u8, Time>,
    pub(crate) counts: Counts,
    /// If the limit follows billing days, the current window for each day that is in use, except the first.
    pub(crate) by_day: BTreeMap<u8, Window>,
    /// How often an operator has reset the limit for all accounts. A counter that was last changed under another number
    /// counts as empty.
    pub(crate) resets: u32,
    /// The limit's `overdraft`.
    pub(crate) has_overdraft: bool,
}

/// Which of a limit's fixed windows an account has.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Cycle {
    /// The billing day; `None` for the limit's own windows.
    day: Option<u8>,
    /// What is added to the numbers of these windows, so that those of an account go on rising by one when its day changes.
    shift: u64,
}

impl Cycle {
    pub(crate) fn of(day: Option<u8>) -> Cycle {
        Cycle { day, shift: 0 }
    }
}

/// What a scoped limit counts, in which way and over which period: the settings that give its counters their meaning.
/// The name and the cap are not among them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Shape {
    pub(crate) dimension: DimensionName,
    pub(crate) kind: ScopedKind,
    /// The limit's period. For a calendar window it is the usual length of its unit. For a limit on running
    /// calls it is the TTL, the time for which a slot outlives its last heartbeat.
    pub(crate) per: Micros,
    pub(crate) calendar: Option<CalendarPeriod>,
    pub(crate) follows_billing_day: bool,
}

/// Statistics of one limit, which operators see and which no decision depends on.
#[derive(Debug, Default)]
pub(crate) struct Counts {
    /// The number of asks that were deferred or rejected while this limit had the longest wait of all scoped limits.
    pub(crate) held: u64,
    /// The number of calls that the limit would have made wait if it were enforced.
    pub(crate) would_hold: u64,
    /// The last [`WOULD_HOLD_TENANTS_MAX`] tenants whose calls the limit would have made wait if it were enforced, each
    /// with the number of such calls, most recent first.
    pub(crate) would_hold_tenants: Vec<(TenantName, u64)>,
}

impl Shape {
    pub(crate) fn of(limit: &ScopedLimit) -> Shape {
        Shape {
            dimension: limit.dimension.clone(),
            kind: limit.kind,
            per: limit.nominal_period().or(limit.ttl).unwrap_or(0),
            calendar: limit.calendar.map(|unit| CalendarPeriod {
                unit,
                zone: limit.zone.clone(),
                starts: (limit.starts.filter(|day| *day > 1)).and_then(|day| day.try_into().ok()),
            }),
            follows_billing_day: limit.follows_billing_day,
        }
    }

    pub(crate) fn is_credit(&self) -> bool {
        (self.calendar.as_ref()).is_some_and(|it| it.unit == CalendarUnit::Never)
    }

    /// The periods of the tenants with this billing day.
    pub(crate) fn period_from(&self, day: u8) -> Option<CalendarPeriod> {
        self.calendar.clone().map(|period| CalendarPeriod {
            starts: Some(day),
            ..period
        })
    }

    /// True if a limit of the `other` shape can take over this one's counters unchanged. That needs equal shapes,
    /// except that two limits of slots (running calls) need only the same dimension.
    pub(crate) fn counts_like(&self, other: &Shape) -> bool {
        let are_slots = self.kind == ScopedKind::Slots && other.kind == ScopedKind::Slots;
        self == other || (are_slots && self.dimension == other.dimension)
    }
}

impl ScopedLimit {
    /// Converts this scoped limit to a plain [`Limit`], for the code that sets up meters and computes how late calls
    /// may be sent. A fixed window or a limit of slots becomes a sliding limit, with half the period if it is a
    /// provider's window.
    pub(in crate::accounts) fn as_limit(&self) -> Limit {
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
    pub(in crate::accounts) fn is_metered(&self) -> bool {
        self.each.is_none() && matches!(self.kind, ScopedKind::Sliding | ScopedKind::Bucket)
    }
}

impl Tracked {
    /// Until when a restore has closed the accounts with this billing day.
    pub(crate) fn closed_until(&self, billing_day: Option<u8>) -> Time {
        let opens = self.opens_by_day.get(&billing_day.unwrap_or(1));
        opens.map_or(self.spent_until, |it| self.spent_until.min(*it))
    }

    /// Closes all accounts until this time, as after a restore.
    pub(crate) fn close_until(&mut self, until: Time) {
        self.spent_until = until;
        self.opens_by_day.clear();
    }

    /// Creates the state of a limit with no use, in the scope with the id `scope`. Call [`Tracked::follow`] before
    /// using it, to fill in the remaining settings.
    pub(crate) fn new(id: u64, scope: u64, limit: &ScopedLimit) -> Tracked {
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
            opens_by_day: BTreeMap::new(),
            counts: Counts::default(),
            by_day: BTreeMap::new(),
            resets: 0,
            has_overdraft: false,
        }
    }

    /// Copies the limit's settings from a new policy, and keeps its use.
    pub(crate) fn follow(&mut self, limit: &ScopedLimit, dimensions: &Dimensions) {
        self.shape = Shape::of(limit);
        self.index = dimensions.index_of(&limit.dimension).unwrap_or(usize::MAX);
        self.depth = limit.burst.unwrap_or(self.shape.per);
        self.is_provided = limit.enforced_by == EnforcedBy::Provider;
        self.has_overdraft = limit.overdraft;
    }

    /// The room that one call with these `units` needs in order to start.
    pub(crate) fn room_for(&self, units: &Units) -> u64 {
        let cost = at(units, self.index);
        if self.has_overdraft {
            cost.min(1)
        } else {
            cost
        }
    }

    /// If the limit follows billing days, gives it a window for each of these.
    pub(crate) fn open_billing_days(&mut self, days: &BTreeSet<u8>) {
        for day in days.iter().filter(|_| self.shape.follows_billing_day) {
            self.by_day.entry(*day).or_default();
        }
    }

    pub(crate) fn rhythm(&self) -> Rhythm<'_> {
        Rhythm {
            per: self.shape.per,
            calendar: self.shape.calendar.as_ref(),
            delay: if self.is_provided { WALL_SKEW } else { 0 },
        }
    }

    /// If the limit is a fixed window, advances it past all resets up to `now`. Call it before each change of one of
    /// the limit's counters, because a counter records the number of its window.
    pub(crate) fn roll(&mut self, now: Time) {
        if self.shape.kind == ScopedKind::Fixed {
            self.window = self.window.at(now, self.rhythm());
        }
    }

    /// Bundles `now`, an account's `cap` and this limit's period and current window, which a counter needs in order to
    /// be read or changed.
    pub(crate) fn gauge(&self, now: Time, cap: u64) -> Gauge {
        self.gauge_in(now, cap, Cycle::default())
    }

    /// The same for an account whose windows are those of this `cycle`.
    pub(crate) fn gauge_in(&self, now: Time, cap: u64, cycle: Cycle) -> Gauge {
        let mut gauge = Gauge {
            now,
            cap,
            added: 0,
            per: self.shape.per,
            depth: self.depth,
            window: 0,
            end: None,
            due: None,
            renews: true,
        };
        match self.shape.kind {
            ScopedKind::Sliding | ScopedKind::Bucket => {}
            ScopedKind::Fixed if self.shape.is_credit() => {
                (gauge.per, gauge.renews) = (CREDIT_WAIT, false)
            }
            ScopedKind::Fixed => {
                let window = self.window_at(now, cycle.day);
                gauge.window = window.number.wrapping_add(cycle.shift);
                (gauge.end, gauge.due) = (window.end(self.rhythm()), window.due(self.rhythm()));
            }
            ScopedKind::Slots => gauge.per = self.holding.or(HOLDING_START),
        }
        gauge
    }

    fn window_at(&self, now: Time, billing_day: Option<u8>) -> Window {
        let of_day = billing_day.and_then(|day| self.by_day.get(&day));
        of_day.unwrap_or(&self.window).at(now, self.rhythm())
    }

    /// The cycle of a billing `day` in which the current window has this `number`.
    pub(crate) fn cycle_from(&self, now: Time, day: Option<u8>, number: u64) -> Cycle {
        let unshifted = self.gauge_in(now, 0, Cycle::of(day)).window;
        let shift = number.wrapping_sub(unshifted);
        Cycle { day, shift }
    }

    /// True if a call that started at `start` lies within the limit's last period, or the current fixed window of a tenant
    /// with this billing day. Always true for a limit with a meter, which decides that itself.
    pub(crate) fn still_counts(&self, now: Time, start: Time, billing_day: Option<u8>) -> bool {
        match self.shape.kind {
            ScopedKind::Fixed => {
                (self.window_at(now, billing_day)).has_begun_by(start, self.rhythm())
            }
            ScopedKind::Sliding | ScopedKind::Bucket | ScopedKind::Slots => {
                self.meter.is_some() || start.after(self.shape.per) > now
            }
        }
    }

    /// The time in nanoseconds that this limit takes to allow `units` at an even rate of `cap` a period, but at most
    /// one period. For a limit of slots, the period is how long a call keeps its slot: `held`, or if that is unknown
    /// the limit's mean, or else [`HOLDING_START`].
    pub(crate) fn cap_time_ns(&self, units: u64, cap: u64, held: Holding) -> u64 {
        let per = match self.shape.kind {
            ScopedKind::Slots => held.or(self.holding.or(HOLDING_START)),
            ScopedKind::Sliding | ScopedKind::Bucket | ScopedKind::Fixed => self.shape.per,
        };
        divided_up(product(units.min(cap), per.saturating_mul(1_000)), cap)
    }

    /// Records in the statistics that this limit, which is not enforced, would have made `more` calls of a tenant wait.
    pub(crate) fn would_hold(&mut self, tenant: &TenantName, more: u64) {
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

    pub(crate) fn check(&self, limit: &ScopedLimit, dimensions: &Dimensions) -> Checked {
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
    counts; V5: by_day, resets, opens_by_day; V6: has_overdraft
});
canonical!(Cycle { day, shift });
canonical!(Shape {
    dimension,
    kind,
    per,
    calendar; V5: follows_billing_day
});
canonical!(Counts {
    held,
    would_hold,
    would_hold_tenants
});
canonical!(CalendarPeriod { unit, zone; V5: starts });
canonical_tags!(ScopedKind, "a kind of limit" { Sliding = 0, Bucket = 1, Fixed = 2, Slots = 3 });
canonical_tags!(CalendarUnit, "a unit of the calendar" { Day = 0, Month = 1, Week = 2, Quarter = 3, Year = 4, Never = 5 });
