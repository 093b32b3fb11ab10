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
            "(default) queue_max: - -> default",
            "(default) when_full: - -> refuse",
            "(default) prepaid: - -> true",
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
