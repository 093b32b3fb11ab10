//! The differences between two policies, field by field.

#[cfg(test)]
mod tests;

mod lines;

use self::lines::{Line, lines, upstream_paths};
use crate::prices::write::conditions;
use crate::upstream::upstream_prices;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use weir_admission::lean::{IntoTree as _, LeanSort as _, Tree as _};
use weir_admission::limits::PERIOD_MIN;
use weir_proto::convert;
use weir_proto::v1 as wire;

/// A field that changes.
#[derive(Clone, Debug, PartialEq)]
pub struct Change {
    /// The field's path as in a policy file, for example `limit["rpm"].per`.
    pub key: String,
    /// The field's path on the wire, for JSON: `limits["rpm"].per_us`.
    pub field: String,
    /// The old value; `None` if the field is new.
    pub old: Option<Field>,
    /// The new value; `None` if the field is removed.
    pub new: Option<Field>,
    /// The field is new and has its default value.
    pub is_default: bool,
    /// For an entry of tiers, prices or a limit's `caps`, the path of that table. Thousands may change at once.
    pub among: Option<String>,
}

/// The value of a field, as in a policy file and as JSON.
#[derive(Clone, Debug, PartialEq)]
pub struct Field {
    /// The value as in a policy file, without quotes.
    pub text: String,
    /// The value as on the wire.
    pub json: Value,
}

/// Names that the text of a list shows before it only counts them.
const NAMES_SHOWN: usize = 6;

/// The fields that differ, in the order of the new policy; removed fields come last. Both policies must have every
/// default filled in, as the cluster returns them.
pub fn changes(old: Option<&wire::Policy>, new: &wire::Policy) -> Vec<Change> {
    // Lines are paired by their keys, so a limit stays the same one when a new key makes it scoped.
    let both = old.into_iter().chain([new]);
    let scoped = BTreeSet::of(both.flat_map(scoped_names));
    let by_key = |policy: &wire::Policy| {
        let lines = lines(policy, &scoped).into_iter();
        BTreeMap::of(lines.map(|line| (line.key.clone(), line)))
    };
    let mut removed = old.map(by_key).unwrap_or_default();
    let defaults = by_key(&defaults(new));
    let mut changes = Vec::from_iter(old.and_then(|old| reordered(old, new)));
    changes.extend(old.into_iter().flat_map(|old| reordered_rows(old, new)));
    changes.extend(
        old.into_iter()
            .flat_map(|old| reordered_rows_of_upstreams(old, new)),
    );
    for line in lines(new, &scoped) {
        let old = removed.remove(&line.key).map(|line| line.value);
        if old.as_ref().map(|old| &old.json) != Some(&line.value.json) {
            let default = defaults.get(&line.key).filter(|_| line.has_default);
            changes.push(Change {
                is_default: old.is_none() && default.is_some_and(|it| it.value == line.value),
                new: Some(with_difference(old.as_ref(), &line)),
                old,
                key: line.key,
                field: line.field,
                among: line.among,
            });
        }
    }
    let mut removed = Vec::from_iter(removed.into_values());
    removed.lean_sort_by(|one, other| one.field.cmp(&other.field));
    changes.extend(removed.into_iter().map(|line| Change {
        key: line.key,
        field: line.field,
        old: Some(line.value),
        new: None,
        is_default: false,
        among: line.among,
    }));
    changes
}

fn scoped_names(policy: &wire::Policy) -> impl Iterator<Item = &str> {
    policy.scoped_limits.iter().map(|limit| limit.name.as_str())
}

/// A call waits for scoped limits in their order, so that is part of a policy, unlike the order of plain ones.
fn reordered(old: &wire::Policy, new: &wire::Policy) -> Option<Change> {
    let order = |of, other| {
        let kept = scoped_names(of).filter(|name| scoped_names(other).any(|it| it == *name));
        let kept = Vec::from_iter(kept);
        let (text, json) = (kept.join(", "), json!(kept));
        Some(Field { text, json })
    };
    let (old, new) = (order(old, new), order(new, old));
    (old != new).then(|| Change {
        key: "limit".into(),
        field: "scoped_limits".into(),
        old,
        new,
        is_default: false,
        among: None,
    })
}

/// A later row of `when` replaces the prices of an earlier one, so their order is part of a policy too.
fn reordered_rows(old: &wire::Policy, new: &wire::Policy) -> Vec<Change> {
    let label = new.prices.keys().next().map_or("", String::as_str);
    let all = |details: &wire::PriceDetails| {
        Vec::from_iter(details.when.iter().map(|it| conditions(it).join(", ")))
    };
    let order = |of: &[String], other: &[String]| {
        let kept = Vec::from_iter(of.iter().filter(|it| other.contains(it)).cloned());
        let (text, json) = (kept.join("; "), json!(kept));
        Some(Field { text, json })
    };
    Vec::from_iter(new.price_details.iter().filter_map(|(name, details)| {
        let (old, new) = (
            all(old.price_details.get(name).filter(|it| *it != details)?),
            all(details),
        );
        let (old, new) = (order(&old, &new), order(&new, &old));
        (old != new).then(|| Change {
            key: format!("prices[{label:?}][{name:?}].when"),
            field: format!("price_details[{name:?}].when"),
            old,
            new,
            is_default: false,
            among: Some("prices".into()),
        })
    }))
}

/// The same for the prices of the upstreams that both policies have.
fn reordered_rows_of_upstreams(old: &wire::Policy, new: &wire::Policy) -> Vec<Change> {
    let mut changes = Vec::new();
    for new in new
        .upstreams
        .iter()
        .filter(|it| !it.price_details.is_empty())
    {
        let Some(old) = old.upstreams.iter().find(|it| it.name == new.name) else {
            continue;
        };
        let (key, field) = upstream_paths(new);
        let rows = reordered_rows(&upstream_prices(old), &upstream_prices(new));
        changes.extend(rows.into_iter().map(|it| Change {
            key: format!("{key}{}", it.key),
            field: format!("{field}{}", it.field),
            among: Some(format!("{key}prices")),
            ..it
        }));
    }
    changes
}

/// The value of a line. If it is a list that is too long to be compared by eye, it also says what came and went.
fn with_difference(old: Option<&Field>, new: &Line) -> Field {
    fn names(list: &Field) -> BTreeSet<&str> {
        let items = list.json.as_array().into_iter().flatten();
        items.filter_map(Value::as_str).into_tree()
    }
    let mut value = new.value.clone();
    let (Some(old), new) = (old.map(names), names(&new.value)) else {
        return value;
    };
    if value.text.starts_with('[') && old.len().max(new.len()) > NAMES_SHOWN {
        let signed = [('+', new.difference(&old)), ('-', old.difference(&new))];
        let parts = signed.into_iter().filter_map(|(sign, names)| {
            let names = Vec::from_iter(names.copied());
            (!names.is_empty()).then(|| format!("{sign}{}", list_text(&names)))
        });
        value.text += &format!(" ({})", Vec::from_iter(parts).join(" "));
    }
    value
}

/// The first few names of a list, and the number of the others.
fn list_text(names: &[impl AsRef<str>]) -> String {
    let shown = names.iter().take(NAMES_SHOWN);
    let shown = Vec::from_iter(shown.map(|name| format!("{:?}", name.as_ref()))).join(", ");
    match names.len().saturating_sub(NAMES_SHOWN) {
        0 => format!("[{shown}]"),
        more => format!("[{shown} and {more} more]"),
    }
}

/// A policy with the same limits, priorities and upstreams, in which every key that has a default has it.
fn defaults(policy: &wire::Policy) -> wire::Policy {
    let limits = policy.limits.iter().map(|limit| wire::Limit {
        name: limit.name.clone(),
        dimension: limit.dimension.clone(),
        cap: limit.cap,
        per_us: limit.per_us,
        kind: wire::LimitKind::Sliding.into(),
        enforced_by: limit.enforced_by,
        ..wire::Limit::default()
    });
    let scoped_limits = policy.scoped_limits.iter().map(|limit| wire::ScopedLimit {
        name: limit.name.clone(),
        dimension: limit.dimension.clone(),
        per_us: Some(PERIOD_MIN),
        each: limit.each.clone(),
        enforced_by: limit.enforced_by,
        ..wire::ScopedLimit::default()
    });
    let upstreams = policy.upstreams.iter().map(|upstream| wire::Upstream {
        name: upstream.name.clone(),
        ..wire::Upstream::default()
    });
    let plain = wire::Policy {
        upstreams: upstreams.collect(),
        limits: limits.collect(),
        scoped_limits: scoped_limits.collect(),
        provider: policy.provider.clone(),
        priorities: policy.priorities.clone(),
        strict_priorities: policy.strict_priorities.clone(),
        ..wire::Policy::default()
    };
    let mut spelt_out = convert::policy::read(&plain).map_or_else(
        // A policy that this version cannot read has no known defaults.
        |_| wire::Policy::default(),
        |policy| convert::policy::write(&policy),
    );
    // Set only now, because the default of `initial_use` depends on it.
    let provider = wire::EnforcedBy::Provider.into();
    for limit in &mut spelt_out.limits {
        limit.enforced_by = provider;
    }
    let scoped_limits = spelt_out.scoped_limits.iter_mut();
    for limit in scoped_limits.filter(|it| it.each.is_none()) {
        limit.enforced_by = provider;
    }
    spelt_out
}
