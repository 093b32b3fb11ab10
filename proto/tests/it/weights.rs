//! The weights that a node sends for the draw in an outage.

use weir_proto::v1::{
    FollowedLimit, Names, Policy, ProviderAccount, ProviderLimit, Target, Upstream, UpstreamUse,
};
use weir_proto::weights;

fn limit(dimension: &str, cap: u64) -> ProviderLimit {
    ProviderLimit {
        name: dimension.into(),
        dimension: dimension.into(),
        per_us: 60_000_000,
        cap: Some(cap),
        ..ProviderLimit::default()
    }
}

/// A target whose upstreams are named `a`, `b` and so on.
fn target<const N: usize>(limits: [Vec<ProviderLimit>; N]) -> Target {
    let upstreams = ('a'..).zip(limits).map(|(name, provider_limits)| Upstream {
        name: name.into(),
        provider_limits,
        ..Upstream::default()
    });
    let policy = Policy {
        upstreams: upstreams.collect(),
        ..Policy::default()
    };
    Target {
        policy: Some(policy),
        ..Target::default()
    }
}

/// The upstream, the model, both weights in percent, and the cap on tokens.
fn rows(target: &Target) -> Vec<String> {
    let rows = weights::of(target).into_iter().map(|it| {
        let (weight, plain) = (it.weight / 10_000, it.weight_without_tokens / 10_000);
        format!(
            "{} {} {weight} {plain} {:?}",
            it.upstream, it.model, it.tokens_cap
        )
    });
    rows.collect()
}

#[test]
fn only_upstreams_with_equal_spill_after_share_calls() {
    let both = |tokens, requests| vec![limit("tokens", tokens), limit("requests", requests)];
    let mut read = target([both(300, 1), both(100, 9), Vec::new()]);
    read.policy.as_mut().unwrap().upstreams[2].spill_after_us = 1;
    let expected = [
        "a * 75 10 Some(300)",
        "b * 25 90 Some(100)",
        "c * 100 100 None",
    ];
    assert_eq!(rows(&read), expected);
    assert_eq!(rows(&target([])), [""; 0]);
}

#[test]
fn a_model_has_rows_only_where_it_differs() {
    let mut narrow = limit("tokens", 100);
    let names = vec!["small".to_owned()];
    narrow.only.insert("model".into(), Names { names });
    let mut read = target([
        vec![limit("tokens", 300), narrow],
        vec![limit("tokens", 100)],
    ]);
    read.provider_accounts.push(ProviderAccount {
        provider: "b".into(),
        models: vec!["large".into()],
        limits: vec![FollowedLimit {
            name: "tokens".into(),
            dimension: "tokens".into(),
            per_us: 60_000_000,
            cap: 75,
            reported: Some(90),
            ..FollowedLimit::default()
        }],
        ..ProviderAccount::default()
    });
    let expected = [
        "a * 75 50 Some(300)",
        "b * 25 50 Some(100)",
        "a large 80 50 Some(300)",
        "b large 20 50 Some(90)",
        "a small 50 50 Some(100)",
        "b small 50 50 Some(100)",
    ];
    assert_eq!(rows(&read), expected);
}

#[test]
fn a_start_cap_gives_a_weight_but_no_home() {
    let mut starting = limit("tokens", 1);
    starting.start_cap = starting.cap.take();
    let read = target([vec![starting], vec![limit("tokens", 9)]]);
    assert_eq!(rows(&read), ["a * 10 50 None", "b * 90 50 Some(9)"]);
}

#[test]
fn a_cap_of_no_slots_alone_is_no_measure() {
    let mut read = target([
        Vec::new(),
        vec![limit("requests", 1)],
        vec![limit("requests", 9)],
    ]);
    read.upstreams.push(UpstreamUse {
        name: "a".into(),
        slots: Some(0),
        ..UpstreamUse::default()
    });
    assert_eq!(
        rows(&read),
        ["a * 33 33 None", "b * 6 6 None", "c * 60 60 None"]
    );
}
