//! Checks a policy against the ranges of its keys.

use super::table::{KeyRange, PolicyKey, Table};
use crate::{
    DimensionName, LabelName, LabelValue, LimitName, Policy, PriorityName, ProviderName,
    RegionName, TenantName, TierName, ZoneName,
};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::ops::RangeInclusive;

/// A rule that a policy breaks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// Path of the field, such as `limits[1].per_us`.
    pub field: String,
    /// The rule.
    pub description: String,
}

impl Policy {
    /// All violations, in the order of the keys; a policy without any is valid. Stored policies are checked by it too,
    /// so a stricter rule takes a new format.
    pub fn violations(&self) -> Vec<Violation> {
        let mut report = Report::default();
        self.check(&mut report);
        super::agreement::check_together(self, &mut report);
        super::provider::check_together(self, &mut report);
        super::upstream::check_together(self, &mut report);
        report.violations
    }
}

/// The violations found so far, and the table that is being checked.
#[derive(Default)]
pub(super) struct Report<'a> {
    violations: Vec<Violation>,
    /// The lists that the table is in, outermost first, each with the index in it.
    path: Vec<(&'static str, usize)>,
    /// The unique names of the earlier tables of the innermost list.
    names: BTreeSet<&'a str>,
}

impl Report<'_> {
    /// Reports that a field of the table that is being checked breaks a rule.
    pub(super) fn refuse(&mut self, field: impl Display, description: String) {
        let path = self.path.iter().map(|(list, i)| format!("{list}[{i}]."));
        let field = path.chain([field.to_string()]).collect();
        self.violations.push(Violation { field, description });
    }

    /// Reports that a key breaks these rules.
    pub(super) fn refuse_each(&mut self, key: &PolicyKey, rules: impl IntoIterator<Item = String>) {
        for rule in rules {
            self.refuse(key.field, rule);
        }
    }
}

/// A type of key, as far as checks go.
pub(super) trait Checked {
    /// The value, if a single number stands for it.
    fn number(&self) -> Option<u64> {
        None
    }

    /// Checks the value against the range of its key.
    fn check<'a>(&'a self, key: &PolicyKey, report: &mut Report<'a>) {
        let broken = self.number().and_then(|it| out_of_range(it, &key.range));
        report.refuse_each(key, broken);
    }

    /// Checks the entries of a list or a map.
    fn check_entries<'a>(&'a self, _: &PolicyKey, _: &mut Report<'a>) {}
}

/// The rule that a number breaks, if any.
fn out_of_range(number: u64, range: &KeyRange) -> Option<String> {
    let widened = |range: &RangeInclusive<u32>| u64::from(*range.start())..=u64::from(*range.end());
    let (range, unit) = match range {
        KeyRange::Number(range) | KeyRange::Weights { each: range, .. } => (widened(range), ""),
        KeyRange::Units(range) => (range.clone(), " units"),
        KeyRange::Time(range) => (range.clone(), " microseconds"),
        KeyRange::Name
        | KeyRange::UniqueName { .. }
        | KeyRange::TimeUpTo(_)
        | KeyRange::Flag
        | KeyRange::Map(_)
        | KeyRange::Choice(_)
        | KeyRange::Tables { .. } => return None,
    };
    (!range.contains(&number)).then(|| match range.into_inner() {
        (0, max) => format!("must be at most {max}{unit}"),
        (min, max) => format!("must be {min} to {max}{unit}"),
    })
}

macro_rules! numbers {
    ($($type:ty),+) => {$(
        impl Checked for $type {
            fn number(&self) -> Option<u64> {
                Some(u64::from(*self))
            }
        }
    )+};
}

numbers!(bool, u32, u64);

macro_rules! names {
    ($($type:ty),+) => {$(
        impl Checked for $type {
            fn check<'a>(&'a self, key: &PolicyKey, report: &mut Report<'a>) {
                check_unique(self.as_str(), key, report);
            }
        }
    )+};
}

names!(
    DimensionName,
    LabelName,
    LabelValue,
    LimitName,
    PriorityName,
    ProviderName,
    RegionName,
    ZoneName
);

fn check_unique<'a>(name: &'a str, key: &PolicyKey, report: &mut Report<'a>) {
    if let KeyRange::UniqueName { in_files } = key.range
        && !report.names.insert(name)
    {
        let hint = in_files.map(|default| format!(" (the default is {default})"));
        let hint = hint.unwrap_or_default();
        let rule = format!("must be unique, {name:?} appears twice{hint}");
        report.refuse(key.field, rule);
    }
}

impl<T: Checked> Checked for Option<T> {
    fn number(&self) -> Option<u64> {
        self.as_ref()?.number()
    }

    fn check<'a>(&'a self, key: &PolicyKey, report: &mut Report<'a>) {
        if let Some(value) = self {
            value.check(key, report);
        }
    }

    fn check_entries<'a>(&'a self, key: &PolicyKey, report: &mut Report<'a>) {
        if let Some(value) = self {
            value.check_entries(key, report);
        }
    }
}

impl<T: Table> Checked for Vec<T> {
    fn check<'a>(&'a self, key: &PolicyKey, report: &mut Report<'a>) {
        let count = self.len();
        if let KeyRange::Tables { min, max } = key.range
            && !(min..=max).contains(&count)
        {
            let rule = format!("must have {min} to {max} {}, has {count}", key.name);
            report.refuse(key.field, rule);
        }
    }

    fn check_entries<'a>(&'a self, key: &PolicyKey, report: &mut Report<'a>) {
        let outer_names = std::mem::take(&mut report.names);
        for (i, table) in self.iter().enumerate() {
            report.path.push((key.field, i));
            table.check(report);
            report.path.pop();
        }
        report.names = outer_names;
    }
}

impl Checked for BTreeMap<TenantName, u32> {
    fn check<'a>(&'a self, key: &PolicyKey, report: &mut Report<'a>) {
        let max = key.range.entries_max();
        if self.len() > max {
            report.refuse(key.field, format!("must name at most {max} tenants"));
        }
    }

    fn check_entries<'a>(&'a self, key: &PolicyKey, report: &mut Report<'a>) {
        for (tenant, weight) in self {
            if let Some(rule) = out_of_range(u64::from(*weight), &key.range) {
                report.refuse(format_args!("{}[{tenant:?}]", key.field), rule);
            }
        }
    }
}

// The rows of these maps check them with `also`.
impl<V> Checked for BTreeMap<LabelName, V> {}
impl<V> Checked for BTreeMap<LabelValue, V> {}
impl<V> Checked for BTreeMap<TierName, V> {}
impl Checked for BTreeSet<u32> {}
impl Checked for BTreeSet<LabelValue> {}
