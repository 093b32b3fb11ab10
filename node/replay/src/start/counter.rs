//! Which calls a limit counts, in which account, and from when.

use crate::Demand;
use crate::limits::DAY;
use crate::present::AccountKey;
use crate::record::event::Caller;
use crate::world::World;
use std::cmp::Reverse;
use std::collections::BTreeSet;
use weir_admission::lean::LeanSort as _;
use weir_admission::{
    CalendarPeriod, CalendarUnit, DimensionName, Kind, LabelName, LabelValue, LimitName, Micros,
    ScopedKind, ScopedLimit,
};

/// A plain or a scoped limit, other than slots.
pub(super) struct Counter<'a> {
    pub(super) name: &'a LimitName,
    pub(super) dimension: &'a DimensionName,
    pub(super) kind: ScopedKind,
    pub(super) per: Micros,
    pub(super) each: Option<&'a LabelName>,
    pub(super) only: Option<(&'a LabelName, &'a BTreeSet<LabelValue>)>,
    /// The earliest start that the limit still counted when the recording began.
    pub(super) from: Micros,
    /// The earliest start that the limit still counted when the recording ended.
    pub(super) from_at_end: Micros,
}

impl<'a> Counter<'a> {
    /// The counters of the policy in force: the narrowest accounts first, and of those the shortest periods.
    pub(super) fn all(world: &World<'a>, demand: &Demand) -> Vec<Counter<'a>> {
        let policy = &world.present.policy;
        let plain = policy.limits.iter().map(|limit| Counter {
            name: &limit.name,
            dimension: &limit.dimension,
            kind: match limit.kind {
                Kind::Sliding => ScopedKind::Sliding,
                Kind::Bucket => ScopedKind::Bucket,
            },
            per: limit.per,
            each: None,
            only: None,
            from: demand.start - limit.per,
            from_at_end: demand.end - limit.per,
        });
        let scoped = policy.scoped_limits.iter().filter_map(|limit| {
            Some(Counter {
                name: &limit.name,
                dimension: &limit.dimension,
                kind: limit.kind,
                per: limit.nominal_period()?,
                each: limit.each.as_ref(),
                only: limit.selector(),
                from: counts_from(world, limit, demand.start)?,
                from_at_end: counts_from(world, limit, demand.end)?,
            })
        });
        let mut all = Vec::from_iter(plain.chain(scoped));
        all.lean_sort_by_key(|it| {
            let width = (it.label().is_none(), it.each.is_none(), it.only.is_none());
            (width, Reverse(it.from))
        });
        all
    }

    /// The label for each of whose values it has an account.
    pub(super) fn label(&self) -> Option<&'a LabelName> {
        self.each.filter(|it| it.as_str() != LabelName::TENANT)
    }

    /// The account in which the limit counts a caller, if it does.
    pub(super) fn account(&self, caller: &Caller) -> Option<AccountKey> {
        let is_counted = self
            .only
            .is_none_or(|(label, values)| match label.as_str() {
                LabelName::PRIORITY => values.contains(caller.priority.as_str()),
                _ => caller
                    .labels
                    .get(label)
                    .is_some_and(|it| values.contains(it)),
            });
        let value = || caller.labels.get(self.label()?).cloned();
        is_counted.then(|| (self.each.map(|_| caller.tenant.clone()), value()))
    }
}

/// The earliest start that a limit counts at a time.
fn counts_from(world: &World<'_>, limit: &ScopedLimit, at: Micros) -> Option<Micros> {
    let (per, wall) = (limit.nominal_period()?, world.wall_at(at));
    let began = match limit.calendar {
        None if limit.kind != ScopedKind::Fixed => return Some(at - per),
        None => wall - wall % per,
        Some(unit) => {
            let back = match unit {
                CalendarUnit::Day => 2 * DAY,
                CalendarUnit::Week => 8 * DAY,
                CalendarUnit::Month => 32 * DAY,
                CalendarUnit::Quarter => 93 * DAY,
                CalendarUnit::Year => 367 * DAY,
                CalendarUnit::Never => return Some(0),
            };
            let period = CalendarPeriod {
                unit,
                zone: limit.zone.clone(),
                starts: limit.starts.and_then(|day| day.try_into().ok()),
            };
            let ends = (world.present.ends)(&period, wall.saturating_sub(back))?;
            ends.into_iter().rfind(|it| *it <= wall).unwrap_or(0)
        }
    };
    Some(world.time_of(began))
}
