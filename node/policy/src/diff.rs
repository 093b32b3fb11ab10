//! The differences between two policies, field by field.

use crate::{Setting, limit_settings, settings};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use weir_proto::convert;
use weir_proto::v1 as wire;

/// A field that changes.
#[derive(Clone, Debug, PartialEq)]
pub struct Change {
    /// Its path as in a policy file, for example `limit["rpm"].per`.
    pub key: String,
    /// Its path on the wire, for JSON: `limits["rpm"].per_us`.
    pub field: String,
    /// The old value; `None` if the field is new.
    pub old: Option<Field>,
    /// The new value; `None` if the field is removed.
    pub new: Option<Field>,
    /// The field is new and has its default value.
    pub is_default: bool,
}

/// The value of a field, as in a policy file and as JSON.
#[derive(Clone, Debug, PartialEq)]
pub struct Field {
    /// As in a file, without quotes.
    pub text: String,
    /// As on the wire.
    pub json: Value,
}

impl Field {
    fn number(value: u64) -> Field {
        Field {
            text: value.to_string(),
            json: value.into(),
        }
    }
}

/// A field with its two paths.
struct Line {
    key: String,
    field: String,
    value: Field,
}

/// A field whose paths may differ: on the wire, times have a unit suffix and lists are plural.
fn line(key: impl Into<String>, field: impl Into<String>, value: Field) -> Line {
    Line {
        key: key.into(),
        field: field.into(),
        value,
    }
}

/// The fields that differ, in the order of the new policy; removed fields come last. Both policies must have every
/// default filled in, as the cluster returns them.
pub fn changes(old: Option<&wire::Policy>, new: &wire::Policy) -> Vec<Change> {
    let mut removed: BTreeMap<String, Line> = BTreeMap::new();
    let named = |line: Line| (line.field.clone(), line);
    removed.extend(old.into_iter().flat_map(lines).map(named));
    let defaults: BTreeMap<String, Field> = defaults(new).collect();
    let mut changes = Vec::new();
    for Line { key, field, value } in lines(new) {
        let old = removed.remove(&field).map(|line| line.value);
        if old.as_ref() != Some(&value) {
            changes.push(Change {
                is_default: old.is_none() && defaults.get(&field) == Some(&value),
                key,
                field,
                old,
                new: Some(value),
            });
        }
    }
    changes.extend(removed.into_values().map(|line| Change {
        key: line.key,
        field: line.field,
        old: Some(line.value),
        new: None,
        is_default: false,
    }));
    changes
}

/// The optional fields with their default values.
fn defaults(policy: &wire::Policy) -> impl Iterator<Item = (String, Field)> {
    let plain = wire::Policy {
        limits: policy
            .limits
            .iter()
            .map(|limit| wire::Limit {
                name: limit.name.clone(),
                dimension: limit.dimension.clone(),
                cap: limit.cap,
                per_us: limit.per_us,
                kind: wire::LimitKind::Sliding.into(),
                enforced_by: limit.enforced_by,
                ..wire::Limit::default()
            })
            .collect(),
        priorities: policy.priorities.clone(),
        ..wire::Policy::default()
    };
    let mut spelt_out = convert::policy::read(&plain).map_or_else(
        // A policy that this version cannot read has no known defaults.
        |_| wire::Policy::default(),
        |policy| convert::policy::write(&policy),
    );
    for limit in &mut spelt_out.limits {
        // Set only now, because the default of `initial_use` depends on it.
        limit.enforced_by = wire::EnforcedBy::Provider.into();
    }
    let may_be_left_out = |line: &Line| {
        let last = line.key.rsplit('.').next().unwrap_or_default();
        !matches!(last, "dimension" | "cap" | "per" | "weight" | "priority")
    };
    let left_out = lines(&spelt_out).into_iter().filter(may_be_left_out);
    left_out.map(|line| (line.field, line.value))
}

/// Every field of a policy. Limits and priorities are identified by name, so reordering them changes only the order.
fn lines(policy: &wire::Policy) -> Vec<Line> {
    let mut lines = Vec::new();
    for limit in &policy.limits {
        let name = &limit.name;
        let parts = limit_settings(limit).into_iter().map(Line::from);
        lines.extend(parts.map(|part| Line {
            key: format!("limit[{name:?}].{}", part.key),
            field: format!("limits[{name:?}].{}", part.field),
            ..part
        }));
    }
    // The order of priorities is their rank.
    let order: Vec<&str> = policy.priorities.iter().map(|p| p.name.as_str()).collect();
    let order = Field {
        text: order.join(", "),
        json: json!(order),
    };
    lines.push(line("priority", "priorities", order));
    for priority in &policy.priorities {
        let name = &priority.name;
        lines.push(line(
            format!("priority[{name:?}].weight"),
            format!("priorities[{name:?}].weight"),
            Field::number(priority.weight.into()),
        ));
    }
    for (tenant, weight) in &policy.tenant_weights {
        let path = format!("tenant_weights[{tenant:?}]");
        lines.push(line(path.clone(), path, Field::number((*weight).into())));
    }
    lines.extend(settings(policy).into_iter().map(Line::from));
    lines
}

impl From<Setting> for Line {
    fn from(setting: Setting) -> Line {
        let (text, json) = (setting.text, setting.json);
        line(setting.key, setting.field, Field { text, json })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::write_span;

    fn policy(cap: u64, order: &[(&str, u32)]) -> wire::Policy {
        let text = format!(
            "[[target]]\nname = \"t\"\n[[target.limit]]\nname = \"rpm\"\ndimension = \"requests\"\n\
             cap = {cap}\nper = \"60s\"\n"
        );
        let priorities: String = order
            .iter()
            .map(|(name, weight)| {
                format!("[[target.priority]]\nname = \"{name}\"\nweight = {weight}\n")
            })
            .collect();
        let parsed = crate::parse(&(text + &priorities)).unwrap();
        parsed[0].spelt_out().unwrap()
    }

    fn shown(old: Option<&wire::Policy>, new: &wire::Policy) -> Vec<String> {
        let text = |field: Option<Field>| field.map_or("-".into(), |field| field.text);
        changes(old, new)
            .into_iter()
            .map(|change| {
                format!(
                    "{}{}: {} -> {}",
                    if change.is_default { "(default) " } else { "" },
                    change.key,
                    text(change.old),
                    text(change.new)
                )
            })
            .collect()
    }

    #[test]
    fn equal_policies_change_nothing() {
        let policy = policy(600, &[("p1", 2), ("p2", 1)]);
        assert_eq!(shown(Some(&policy), &policy), [""; 0]);
    }

    #[test]
    fn a_key_that_an_older_node_does_not_send_is_no_change() {
        let new = policy(600, &[("p1", 2)]);
        let mut old = new.clone();
        old.limits[0].provider_counts = wire::ProviderCounts::Unspecified.into();
        assert_eq!(shown(Some(&old), &new), [""; 0]);
    }

    #[test]
    fn a_new_target_distinguishes_written_fields_from_defaults() {
        let shown = shown(None, &policy(600, &[("p1", 2)]));
        let (default, written): (Vec<_>, Vec<_>) = shown
            .into_iter()
            .partition(|line| line.starts_with("(default) "));
        assert_eq!(
            written,
            [
                "limit[\"rpm\"].dimension: - -> requests",
                "limit[\"rpm\"].cap: - -> 600",
                "limit[\"rpm\"].per: - -> 1m",
                "priority: - -> p1",
                "priority[\"p1\"].weight: - -> 2",
            ]
        );
        assert_eq!(
            default,
            [
                "(default) limit[\"rpm\"].kind: - -> sliding",
                "(default) limit[\"rpm\"].enforced_by: - -> provider",
                "(default) limit[\"rpm\"].burst: - -> default",
                "(default) limit[\"rpm\"].initial_use: - -> full",
                "(default) limit[\"rpm\"].provider_counts: - -> use",
                "(default) default_tenant_weight: - -> 100",
                "(default) reply_window: - -> default",
                "(default) send_spread: - -> default",
                "(default) horizon: - -> 30ms",
                "(default) headroom: - -> auto",
                "(default) estimate: - -> learned",
                "(default) rejected_counts: - -> true",
                "(default) estimate_sigmas_milli: - -> 2500",
                "(default) hold_max: - -> default",
                "(default) blocks: - -> on",
                "(default) alone_for: - -> default",
                "(default) home: - -> default",
            ]
        );
    }

    /// The default of `initial_use` depends on `enforced_by`.
    #[test]
    fn a_default_may_depend_on_another_field() {
        let mut own = policy(600, &[("p1", 2)]);
        own.limits[0].enforced_by = wire::EnforcedBy::Us.into();
        own.limits[0].initial_use = wire::InitialUse::Empty.into();
        let changes = changes(None, &own);
        let is_default = |key: &str| {
            let found = changes.iter().find(|change| change.key.ends_with(key));
            found.unwrap().is_default
        };
        assert!(is_default("initial_use") && !is_default("enforced_by"));
    }

    /// Displayed times can be copied into a policy file.
    #[test]
    fn written_times_parse_back() {
        for us in [
            0,
            1,
            999,
            1_000,
            1_500_000,
            60_000_000,
            90_000_000,
            86_400_000_000,
            u64::MAX,
        ] {
            assert_eq!(crate::parse_span(&write_span(us)), Ok(us));
        }
        let texts = [1_500_000, 60_000_000, 90_000_000, 7_200_000_000].map(write_span);
        assert_eq!(texts, ["1500ms", "1m", "90s", "2h"]);
    }

    #[test]
    fn order_weights_and_removed_fields_are_shown() {
        let old = policy(600, &[("p1", 2), ("p2", 1)]);
        let new = policy(900, &[("p2", 3), ("p1", 2)]);
        assert_eq!(
            shown(Some(&old), &new),
            [
                "limit[\"rpm\"].cap: 600 -> 900",
                "priority: p1, p2 -> p2, p1",
                "priority[\"p2\"].weight: 1 -> 3",
            ]
        );
        let fewer = policy(600, &[("p1", 2)]);
        assert_eq!(
            shown(Some(&old), &fewer),
            ["priority: p1, p2 -> p1", "priority[\"p2\"].weight: 1 -> -"]
        );
    }

    /// A field missing from the diff would be changed without being shown.
    #[test]
    fn every_field_of_a_policy_is_compared() {
        let old = policy(600, &[("p1", 2)]);
        let text = r#"
            [[target]]
            name = "t"
            tenant_weights = { acme = 3 }
            default_tenant_weight = 7
            reply_window = "50ms"
            send_spread = "51ms"
            horizon = "52ms"
            headroom = "off"
            estimate = "reserve"
            rejected_counts = false
            estimate_sigmas_milli = 1000
            hold_max = "10m"
            blocks = "off"
            home = "eu"
            [[target.limit]]
            name = "rpm"
            dimension = "calls"
            cap = 601
            per = "61s"
            kind = "bucket"
            enforced_by = "us"
            burst = "5s"
            initial_use = "empty"
            provider_counts = "reservation"
            [[target.priority]]
            name = "p1"
            weight = 4
        "#;
        let new = crate::parse(text).unwrap()[0].spelt_out().unwrap();
        assert_eq!(
            shown(Some(&old), &new).len(),
            8 + 1 + 1 + 11,
            "{:?}",
            shown(Some(&old), &new)
        );
    }
}
