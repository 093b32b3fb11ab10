//! A policy as a flat list of fields. Limits, priorities and upstreams are identified by name, so reordering them moves no field.

use super::{Field, list_text};
use crate::limit::{TIER, limits_of};
use crate::prices::write::{conditions, in_words, plain_in_words, row_json};
use crate::prices::{PriceList, Priced};
use crate::priority::FilePriority;
use crate::setting::{
    Setting, cap_text, file_limit_settings, priority_settings, provider_limit_settings, settings,
    upstream_settings,
};
use crate::upstream::upstream_prices;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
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

    /// The line as part of the table whose paths begin with `key` and `field`.
    fn below(self, key: &str, field: &str) -> Line {
        Line {
            key: format!("{key}{}", self.key),
            field: format!("{field}{}", self.field),
            among: self.among.map(|table| format!("{key}{table}")),
            value: self.value,
            has_default: false,
        }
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
            "overdraft" => limit.overdraft,
            "notify_at" => !limit.notify_at.is_empty(),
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
    lines.extend(upstreams(policy));
    let is_shown = |it: &Setting| match it.key {
        "use_stated_cost" => policy.use_stated_cost,
        "ledger_label" => policy.ledger_label.is_some(),
        _ => true,
    };
    let settings = settings(policy).into_iter().filter(is_shown);
    lines.extend(settings.map(|it| Line::of(it, "", "")));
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

/// What the two paths of an upstream's fields begin with.
pub(super) fn upstream_paths(upstream: &wire::Upstream) -> (String, String) {
    let name = &upstream.name;
    (
        format!("upstream[{name:?}]."),
        format!("upstreams[{name:?}]."),
    )
}

/// A line with the names of the upstreams, whose order breaks ties and places conversations, and one for each key that they set.
fn upstreams(policy: &wire::Policy) -> Vec<Line> {
    if policy.upstreams.is_empty() {
        return Vec::new();
    }
    let order = Vec::from_iter(policy.upstreams.iter().map(|it| it.name.as_str()));
    let (key, field) = ("upstream".into(), "upstreams".into());
    let mut lines = vec![Line::new(key, field, order.join(", "), json!(order))];
    for upstream in &policy.upstreams {
        let settings = upstream_settings(upstream).into_iter();
        let set = settings.filter(|it| !it.json.is_null() && it.json.as_u64() != Some(0));
        let mut own = Vec::from_iter(set.map(|it| Line::of(it, "", "")));
        let models = &upstream.models;
        if !models.is_empty() {
            let (key, field) = ("models".into(), "models".into());
            own.push(Line::new(key, field, list_text(models), json!(models)));
        }
        own.extend(only(&upstream.only, "", ""));
        own.extend(upstream.provider_limits.iter().flat_map(provider_limit));
        own.extend(prices(&upstream_prices(upstream)));
        let (key, field) = upstream_paths(upstream);
        lines.extend(own.into_iter().map(|it| it.below(&key, &field)));
    }
    lines
}

/// For each name, a line with its alias or all its plain prices, and one for each part of its details.
fn prices(policy: &wire::Policy) -> Vec<Line> {
    let label = policy.prices.keys().next().map_or("", String::as_str);
    let mut lines = Vec::new();
    for (name, priced) in PriceList::of(policy).names() {
        let key = format!("prices[{label:?}][{name:?}]");
        let entry = match priced {
            Priced::Entry(entry) => entry,
            Priced::Alias(other) => {
                let (field, text) = (format!("price_aliases[{name:?}]"), format!("as {other:?}"));
                lines.push(Line::new(key, field, text, json!(other)));
                continue;
            }
        };
        let (field, text) = (format!("{key}.pico_usd"), plain_in_words(entry));
        lines.push(Line::new(key.clone(), field, text, json!(entry.plain)));
        let mut add = |(key_end, field_end): (&str, &str), text: String, json: Value| {
            let field = format!("price_details[{name:?}].{field_end}");
            lines.push(Line::new(format!("{key}.{key_end}"), field, text, json));
        };
        let (details, extra) = (&entry.details, &entry.details.extra_pico_usd);
        if details.estimated {
            add(("estimated", "estimated"), "true".into(), json!(true));
        }
        if !extra.is_empty() {
            add(("extra", "extra_pico_usd"), in_words(extra), json!(extra));
        }
        // A row is known by its conditions, so that a new one does not make all later ones look changed.
        let mut seen = BTreeMap::<String, usize>::new();
        for (i, row) in details.when.iter().enumerate() {
            let conditions = conditions(row).join(", ");
            let count = *seen
                .entry(conditions.clone())
                .and_modify(|it| *it += 1)
                .or_insert(1);
            let again = if count > 1 {
                format!(", row {count}")
            } else {
                String::new()
            };
            let ends = (format!("when[{conditions}{again}]"), format!("when[{i}]"));
            add((&ends.0, &ends.1), in_words(&row.pico_usd), row_json(row));
        }
    }
    Vec::from_iter(lines.into_iter().map(|it| it.among("prices")))
}
