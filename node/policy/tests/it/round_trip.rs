//! A policy that is written as a file is read back as the same policy.

use crate::examples::examples;
use crate::{policy, target};
use proptest::collection::{btree_map, btree_set, vec};
use proptest::option;
use proptest::prelude::*;
use proptest::sample::select;
use weir_admission::limits::{PRICE_MAX, UNITS_MAX};
use weir_policy::diff::changes;
use weir_policy::write;
use weir_proto::convert;
use weir_proto::v1 as wire;

/// Names that need quotes or escapes, or that look like something else.
fn name() -> impl Strategy<Value = String> {
    let odd = [
        "*",
        "$5",
        "a.b",
        "default",
        "unspecified",
        "UTC",
        "'\"\\",
        "1",
    ];
    prop_oneof![
        select(odd.to_vec()).prop_map(String::from),
        "[ -9;-~é]{1,30}"
    ]
}

fn names() -> impl Strategy<Value = wire::Names> {
    btree_set(name(), 1..9).prop_map(|names| wire::Names {
        names: Vec::from_iter(names),
    })
}

prop_compose! {
    fn scoped_limit()(
        name in name(),
        dimension in select(vec!["input", "micro_usd"]),
        (cap, caps) in (0..=UNITS_MAX, btree_map(name(), 0..=UNITS_MAX, 0..6)),
        (kind, calendar, seconds) in (1..=4, 0..=6, 10..=300_u64),
        (each, only) in (option::of(name()), btree_map(name(), names(), 0..2)),
        (queue_max, enforce, has_zone) in (option::of(0..9_u32), any::<bool>(), any::<bool>()),
        (enforced_by, initial_use, provider_counts) in (0..=2, 0..=2, 0..=2),
        (estimate, reserve_max, inherits) in (0..=2, option::of(1..=UNITS_MAX), option::of(name())),
        (day, refuse_with, notify_at) in (0..=32_u32, option::of(select(vec![402_u32, 429])), btree_set(1..=100_u32, 0..5)),
    ) -> wire::ScopedLimit {
        let (is_slots, calendar) = (kind == 4, if kind == 3 { calendar } else { 0 });
        let (span, has_each) = (seconds * 1_000_000, each.is_some());
        let is_plain = kind <= 2 && !has_each && only.is_empty() && queue_max.is_none();
        let (is_month, is_week, is_credit) = (calendar == 2, calendar == 3, calendar == 6);
        let is_ours = has_each || calendar > 3;
        let starts = (is_month && (1..=31).contains(&day)).then_some(day);
        wire::ScopedLimit {
            name,
            dimension: dimension.into(),
            cap,
            kind,
            per_us: (!is_slots && calendar == 0).then_some(span),
            calendar,
            zone: (calendar > 0 && !is_credit && has_zone).then(|| "Europe/Paris".into()),
            ttl_us: is_slots.then_some(span),
            each,
            only,
            caps: caps.into_iter().filter(|_| has_each).collect(),
            tier_caps: (has_each && has_zone).then(|| ("a.b".into(), cap / 2)).into_iter().collect(),
            queue_max,
            enforce: Some(enforce && !is_plain),
            enforced_by: if is_ours { wire::EnforcedBy::Us.into() } else { enforced_by },
            burst_us: (kind == 2 && has_zone).then_some(span),
            initial_use,
            provider_counts,
            estimate,
            reserve_max: reserve_max.filter(|_| estimate == 2),
            begins_empty: has_each && has_zone && inherits.is_none(),
            inherits: inherits.filter(|_| has_each),
            starts: starts.filter(|_| !has_zone).or(is_week.then_some(day % 7 + 1)),
            follows_billing_day: is_month && has_each && has_zone,
            refuse_with: refuse_with.filter(|_| is_ours && !is_slots),
            notify_at: notify_at.into_iter().filter(|_| kind == 3 && !is_credit).collect(),
            notify_below: reserve_max.filter(|_| is_credit), overdraft: false,
}
    }
}

prop_compose! {
    fn any_policy()(
        mut scoped_limits in vec(scoped_limit(), 1..4),
        tenants in names(),
        prices in btree_map(name(), btree_map(select(vec!["input", "a.b"]), 0..=PRICE_MAX, 0..3), 0..4),
        weights in btree_map(name(), 1..=10_000_u32, 0..6),
        (strict, starvation_limit) in (any::<bool>(), option::of(1..99_u32)),
        (queue_max, when_full, home) in (option::of(select(vec![1, 100_000])), 0..=3, option::of(name())),
    ) -> wire::Policy {
        let mut policy = policy("limit = [{ dimension = 'micro_usd', cap = 7, per = '1m', kind = 'bucket' }]");
        for (i, limit) in scoped_limits.iter_mut().enumerate() {
            limit.name += &i.to_string();
        }
        let values = prices.into_iter().map(|(value, prices)| {
            let pico_usd = prices.into_iter().map(|(dimension, it)| (dimension.into(), it)).collect();
            (value, wire::UnitPrices { pico_usd })
        });
        let prices = wire::LabelPrices { values: values.collect() };
        policy.prices.extend((!prices.values.is_empty()).then(|| ("the model".into(), prices)));
        policy.ledger_label = (strict && !policy.prices.is_empty()).then(|| "the user".into());
        policy.tiers.insert("a.b".into(), tenants);
        policy.strict_priorities.extend(strict.then_some(wire::StrictPriority { starvation_limit }));
        let when_full = queue_max.map_or(0, |_| when_full);
        let policy = wire::Policy { scoped_limits, tenant_weights: weights, queue_max, when_full, home, ..policy };
        convert::policy::write(&convert::policy::read(&policy).unwrap())
    }
}

proptest! {
    #[test]
    fn any_policy_is_read_back(name in name(), policy in any_policy()) {
        let read = target(&write(&name, &policy));
        prop_assert_eq!((&read.name, read.spelt_out()), (&name, Some(policy)));
    }

    /// A field that the diff misses would be changed without being shown, or not at all.
    #[test]
    fn every_difference_is_a_change(old in any_policy(), other in any_policy(), part in 0..12) {
        let mut new = old.clone();
        let (limit, from) = (&mut new.scoped_limits[0], other.scoped_limits[0].clone());
        match part {
            0 => limit.caps = from.caps,
            1 => limit.tier_caps = from.tier_caps,
            2 => limit.only = from.only,
            3 => (limit.each, limit.zone) = (from.each, from.zone),
            4 => (limit.enforce, limit.queue_max) = (from.enforce, from.queue_max),
            5 => new.prices = other.prices,
            7 => (limit.estimate, limit.reserve_max) = (from.estimate, from.reserve_max),
            8 => (limit.inherits, limit.begins_empty) = (from.inherits, from.begins_empty),
            9 => (limit.refuse_with, limit.notify_at) = (from.refuse_with, from.notify_at),
            10 => (limit.starts, limit.follows_billing_day) = (from.starts, from.follows_billing_day),
            6 => new.tiers = other.tiers,
            _ => new.priorities = other.priorities,
        }
        prop_assert_eq!(changes(Some(&old), &new).is_empty(), old == new);
    }
}

#[test]
fn a_file_has_dollars_and_no_defaults() {
    let [.., openai] = examples();
    let expected = r#"[[target]]
name = "openai"
prices.model.large = { input = "1.25", output = "10.00" }
prices.model.small = { input = "0.075", output = "0.30" }

[[target.limit]]
dimension = "micro_usd"
cap = "$500.00"
per = "month"
kind = "fixed"
each = "tenant"
queue_max = 0

[[target.priority]]
name = "p"
weight = 1
"#;
    assert_eq!(write("openai", &openai), expected);
}
