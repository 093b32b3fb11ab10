//! A policy as a flat list of fields. Limits and priorities are identified by name, so reordering them moves no field.

use super::{Field, list_text};
use crate::limit::{TIER, limits_of};
use crate::priority::FilePriority;
use crate::setting::{
    Setting, cap_text, file_limit_settings, priority_settings, provider_limit_settings, settings,
};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use weir_proto::money;
use weir_proto::v1 as wire;

/// A field with its two paths, as in a [`Change`](super::Change). On the wire, times have a unit and lists are plural.
pub(super) struct Line {
    pub(super) key: String,
    pub(super) field: String,
    pub(super) value: Field,
    pub(super) among: Option<String>,
    /// True if a file could leave the field out and have the same line.
    pub(super) has_default: bool,
}

impl Line {
    fn new(key: String, field: String, text: String, json: Value) -> Line {
        Line {
            key,
            field,
            value: Field { text, json },
            among: None,
            has_default: false,
        }
    }

    /// A setting of the table whose paths begin with `key` and `field`.
    fn of(setting: Setting, key: &str, field: &str) -> Line {
        const WRITTEN: [&str; 8] = [
            "provider",
            "dimension",
            "cap",
            "per",
            "each",
            "weight",
            "strict",
            "starvation_limit",
        ];
        let key = format!("{key}{}", setting.key);
        let field = format!("{field}{}", setting.field);
        Line {
            has_default: !WRITTEN.contains(&setting.key),
            ..Line::new(key, field, setting.text, setting.json)
        }
    }

    fn among(self, table: &str) -> Line {
        let among = Some(table.to_owned());
        Line { among, ..self }
    }
}

/// Every field of a policy. `scoped` names the limits that are scoped in it or in the one it is compared with.
pub(super) fn lines(policy: &wire::Policy, scoped: &BTreeSet<&str>) -> Vec<Line> {
    let mut lines = Vec::new();
    for (i, limit) in limits_of(policy).iter().enumerate() {
        let is_plain = i < policy.limits.len();
        let list = if is_plain { "limits" } else { "scoped_limits" };
        let (key, field) = (
            format!("limit[{:?}].", limit.name),
            format!("{list}[{:?}].", limit.name),
        );
        // Most limits use few of the keys of scoped ones, and plain ones have none.
        let is_shown = |setting: &Setting| match setting.key {
            "enforce" => scoped.contains(limit.name.as_str()),
            "burst" => true,
            _ => !setting.json.is_null(),
        };
        let settings = file_limit_settings(limit, policy).into_iter();
        lines.extend(
            settings
                .filter(is_shown)
                .map(|it| Line::of(it, &key, &field)),
        );
        lines.extend(entries(limit, policy, &key, &field));
    }
    lines.extend(policy.provider_limits.iter().flat_map(provider_limit));
    lines.extend(priorities(policy));
    for (tenant, weight) in &policy.tenant_weights {
        let path = format!("tenant_weights[{tenant:?}]");
        lines.push(Line::new(
            path.clone(),
            path,
            weight.to_string(),
            json!(weight),
        ));
    }
    for (tier, tenants) in &policy.tiers {
        let (path, names) = (format!("tiers[{tier:?}]"), &tenants.names);
        lines.push(Line::new(path.clone(), path, list_text(names), json!(names)).among("tiers"));
    }
    lines.extend(prices(policy));
    lines.extend(settings(policy).into_iter().map(|it| Line::of(it, "", "")));
    lines
}

/// The lines for the keys that a limit which follows the provider sets. All else is left to the provider, so nothing
/// has a default.
fn provider_limit(limit: &wire::ProviderLimit) -> Vec<Line> {
    let key = format!("limit[{:?}].", limit.name);
    let field = format!("provider_limits[{:?}].", limit.name);
    let settings = provider_limit_settings(limit).into_iter();
    let set = settings.filter(|it| !it.json.is_null()).map(|it| Line {
        has_default: false,
        ..Line::of(it, &key, &field)
    });
    Vec::from_iter(set.chain(only(&limit.only, &key, &field)))
}

fn only(only: &BTreeMap<String, wire::Names>, key: &str, field: &str) -> Vec<Line> {
    Vec::from_iter(only.iter().map(|(label, values)| {
        let path = |table| format!("{table}only[{label:?}]");
        let names = &values.names;
        Line::new(path(key), path(field), list_text(names), json!(names))
    }))
}

/// A limit's `only` and its exceptions.
fn entries(limit: &wire::ScopedLimit, policy: &wire::Policy, key: &str, field: &str) -> Vec<Line> {
    let mut lines = only(&limit.only, key, field);
    let table = format!("{key}caps");
    let maps = [
        (TIER, "tier_caps", &limit.tier_caps),
        ("", "caps", &limit.caps),
    ];
    for (prefix, map, caps) in maps {
        lines.extend(caps.iter().map(|(name, cap)| {
            let key = format!("{table}[{:?}]", format!("{prefix}{name}"));
            let field = format!("{field}{map}[{name:?}]");
            Line::new(key, field, cap_text(*cap, limit, policy), json!(cap)).among(&table)
        }));
    }
    lines
}

fn priorities(policy: &wire::Policy) -> Vec<Line> {
    // The order of priorities is their rank.
    let order = Vec::from_iter(policy.priorities.iter().map(|it| it.name.as_str()));
    let (key, field) = ("priority".into(), "priorities".into());
    let mut lines = vec![Line::new(key, field, order.join(", "), json!(order))];
    for priority in FilePriority::all_of(policy) {
        let name = &priority.keys.name;
        let (key, field) = (
            format!("priority[{name:?}]."),
            format!("priorities[{name:?}]."),
        );
        let settings = priority_settings(&priority).into_iter();
        let set = settings.filter(|it| !it.json.is_null());
        lines.extend(set.map(|it| Line::of(it, &key, &field)));
    }
    lines
}

/// A line for each value, with all its dimensions.
fn prices(policy: &wire::Policy) -> impl Iterator<Item = Line> {
    policy.prices.iter().flat_map(|(label, prices)| {
        prices.values.iter().map(move |(value, prices)| {
            let each = prices.pico_usd.iter();
            let each = each.map(|(dimension, it)| format!("{dimension} {}", money::micro_usd(*it)));
            let text = match Vec::from_iter(each).join(", ") {
                all if all.is_empty() => "free".into(),
                all => all + " per million",
            };
            let key = format!("prices[{label:?}][{value:?}]");
            let field = format!("{key}.pico_usd");
            Line::new(key, field, text, json!(prices.pico_usd)).among("prices")
        })
    })
}
