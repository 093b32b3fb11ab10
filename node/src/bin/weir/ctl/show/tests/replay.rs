//! Replays of a policy.

use super::*;
use weir_node::admin::planner::Planned;

/// Of 100 calls, these are admitted, and the others wait for a `limit` on money.
fn result(admitted: u64, limit: &str) -> wire::ReplayResult {
    let calls = |name: &str| wire::ReplayedCalls {
        name: name.into(),
        calls: 100,
        admitted,
        waiting: 100 - admitted,
        deferred: 40,
        wait_p95_us: 400_000 * (100 - admitted),
        limit: limit.into(),
        ..wire::ReplayedCalls::default()
    };
    wire::ReplayResult {
        all: Some(calls("")),
        priorities: vec![calls("batch")],
        tenants: vec![calls("acme")],
        limits: vec![wire::ReplayedLimit {
            name: limit.into(),
            dimension: "micro_usd".into(),
            cap: 5_000_000,
            peak: 50_001 * admitted,
            held: 40,
        }],
        used: [
            ("micro_usd".into(), 50_001 * admitted),
            ("tokens".into(), 700 * admitted),
        ]
        .into(),
        upstreams: Vec::new(),
    }
}

/// The same with the calls that each of these upstreams has got.
fn routed(served: &[(&str, u64)], limit: &str) -> wire::ReplayResult {
    let upstreams = served
        .iter()
        .map(|&(name, admitted)| wire::ReplayedUpstream {
            name: name.into(),
            admitted,
            wait_p50_us: 0,
            wait_p95_us: 2_000_000,
            used: result(admitted, limit).used,
        });
    wire::ReplayResult {
        upstreams: upstreams.collect(),
        ..result(served.iter().map(|it| it.1).sum(), limit)
    }
}

#[test]
fn a_replay_is_shown_beside_the_policy_in_force() {
    let replay = wire::ReplayResponse {
        target: "chat".into(),
        version: 3,
        calls: 100,
        span_us: 540_000_000,
        observed: Some(routed(&[("east", 71)], "daily")),
        current: Some(routed(&[("east", 70)], "daily")),
        proposed: Some(routed(&[("east", 50), ("west", 40)], "monthly")),
        notes: vec!["A note.".into()],
    };
    let policy = wire::Policy::default();
    let planned =
        ["chat", "left out"].map(|it| Planned::new(it.into(), 3, Some(&policy), policy.clone()));
    let replays = [Some(replay), None];
    check_both("what-if", |form| what_if(&planned, &replays, false, form));
}
