//! Finds what the headers say of each limit of a profile.

use super::headers::{Headers, Reset, units};
use super::ietf::{self, Item};
use crate::Profile;
use crate::profile::file::{Limit, items};
use crate::times::{self, SECOND};
use weir_admission::limits::PERIOD_MIN;
use weir_admission::{DimensionName, Micros};

/// What the headers say of one limit. Unlike a reading, it may lack the limit and the period.
#[derive(Clone, Copy, Debug)]
pub(super) struct Report<'a> {
    name: &'a str,
    pub(super) table: &'a Limit,
    pub(super) dimension: &'a DimensionName,
    pub(super) limit: Option<u64>,
    pub(super) remaining: Option<u64>,
    pub(super) reset: Option<Reset>,
    /// The period, if the response names it.
    pub(super) per: Option<Micros>,
}

impl Report<'_> {
    /// How far `remaining` may be off. A server that does not round as its profile says shows that in the number.
    pub(super) fn rounding(&self) -> u64 {
        let step = self.table.rounded_to.map_or(1, u64::from);
        let is_rounded = self.remaining.is_some_and(|it| it.is_multiple_of(step));
        if is_rounded { step / 2 } else { 0 }
    }
}

pub(super) fn find<'a>(profile: &'a Profile, headers: &Headers<'_>) -> Vec<Report<'a>> {
    // The tables that have a header here, each with the period in which that header ends.
    let mut present: Vec<(usize, &str)> = Vec::new();
    for name in headers.names() {
        let exact = profile.by_header.get(name).map(|tables| (tables, ""));
        let found = exact.or_else(|| {
            let (stem, ending) = split_period(name)?;
            Some((profile.by_stem.get(stem)?, ending))
        });
        if let Some((tables, ending)) = found {
            present.extend(tables.iter().map(|index| (*index, ending)));
        }
    }
    present.sort_unstable();
    present.dedup();
    let mut reports = Vec::with_capacity(present.len());
    for (index, ending) in present {
        let table = profile.limits.get(index);
        if let Some(report) = table.and_then(|it| read(it, headers, ending)) {
            add(profile, report, headers, ending, &mut reports);
        }
    }
    while let Some(index) = reports.iter().position(|it| is_repeated(it, &reports)) {
        reports.remove(index);
    }
    reports
}

/// Splits off an ending such as `-minute` or `-10-second`.
fn split_period(name: &str) -> Option<(&str, &str)> {
    let (stem, word) = name.rsplit_once('-')?;
    times::period(word)?;
    let counted = stem.rsplit_once('-').filter(|it| units(it.1).is_some());
    name.split_at_checked(counted.map_or(stem, |it| it.0).len())
}

/// Reads the headers that hold one number each.
fn read<'a>(
    (name, table): &'a (String, Limit),
    headers: &Headers<'_>,
    ending: &str,
) -> Option<Report<'a>> {
    let values = |list| headers.values(items(list), ending);
    let fraction = values(&table.used_of_limit).find_map(|it| {
        let (used, limit) = it.split_once('/')?;
        Some((units(used)?, units(limit)?))
    });
    let named_per = values(&table.per_header).find_map(|value| {
        let listed = table.per_values.as_ref().and_then(|it| it.get(value));
        let seconds = || times::scaled(value, SECOND).or_else(|| times::period(value));
        listed.map(|it| it.0).or_else(seconds)
    });
    let unit = table.reset_unit.unwrap_or_default();
    let limit = values(&table.limit).find_map(units);
    let remaining = values(&table.remaining).find_map(units);
    let per = ending.strip_prefix('-').and_then(times::period);
    Some(Report {
        name,
        table,
        dimension: &table.dimension.as_ref()?.0,
        limit: limit.or(fraction.map(|it| it.1)),
        remaining: remaining.or(fraction.map(|(used, limit)| limit.saturating_sub(used))),
        reset: values(&table.reset).find_map(|it| headers.reset(it, unit)),
        per: per.or(named_per).filter(|it| *it >= PERIOD_MIN),
    })
}

/// Adds the report `plain`, and those of its table's structured fields, each with the policy that it belongs to.
fn add<'a>(
    profile: &'a Profile,
    plain: Report<'a>,
    headers: &Headers<'_>,
    ending: &str,
    reports: &mut Vec<Report<'a>>,
) {
    let table = plain.table;
    let values = |list| headers.values(items(list), ending);
    let fields = values(&table.limit).filter(|it| it.contains(';'));
    let policies = fields.chain(values(&table.policy)).flat_map(ietf::items);
    let mut policies: Vec<Item<'_>> = policies
        .filter(|it| it.per.or(it.name.and(it.limit)).is_some())
        .collect();
    let unit = table.reset_unit.unwrap_or_default();
    let of_item = |item: &Item<'_>| Report {
        limit: item.limit,
        remaining: item.remaining,
        reset: item.reset.and_then(|it| headers.reset(it, unit)),
        per: item.per,
        ..plain
    };
    let mut push = |report: Report<'a>, policy: Item<'_>| {
        let dimension = match policy.unit {
            Some(word) => profile.dimension_called(word),
            None => Some(report.dimension),
        };
        reports.extend(dimension.map(|dimension| Report {
            dimension,
            limit: policy.limit.or(report.limit),
            per: policy.per.or(report.per),
            ..report
        }));
    };
    let states = values(&table.state).flat_map(ietf::items);
    let states = states.map(|it| (it.name, of_item(&it)));
    for (name, report) in states.chain([(None, plain)]) {
        if report.limit.or(report.remaining).is_some() {
            let is_its = |it: &Item<'_>| match name {
                Some(_) => it.name == name,
                None => report.limit.is_none() || it.limit == report.limit,
            };
            let index = policies.iter().position(is_its);
            push(
                report,
                index.map(|it| policies.remove(it)).unwrap_or_default(),
            );
        }
    }
    for policy in policies {
        push(of_item(&policy), policy);
    }
}

/// True if a report is only the sum or a copy of others.
fn is_repeated(report: &Report<'_>, all: &[Report<'_>]) -> bool {
    let names = items(&report.table.repeats);
    let is_part =
        |it: &&Report<'_>| it.name != report.name && names.iter().any(|name| name == it.name);
    let parts = || all.iter().filter(is_part).filter_map(|it| it.limit);
    let sum = parts().reduce(u64::saturating_add);
    parts().chain(sum).any(|it| Some(it) == report.limit)
}
