//! The operator, who draws the terms of the upstreams, and writes them into the policy.

use super::record::Terms;
use super::{CALL, CALM, CREDIT, MODEL, PERIOD, Router, SLOTS_CAP, TARGET, UPSTREAMS, WITH_SLOTS};
use crate::mix::{self, AMPLE, Mix};
use crate::workload::record::{micros, now_us};
use std::collections::BTreeMap;
use weir_proto::v1;

/// The priorities, with their weights.
pub(super) const PRIORITIES: [(&str, u32); 2] = [("high", 3), ("low", 1)];

const MICRO_USD: u64 = 1_000_000;
/// What the target says of all upstreams. Each has lower caps of its own, and the second sometimes has this price.
pub(super) const OF_TARGET: Terms = Terms {
    requests: 1_000,
    tokens: 1_000_000,
    price: 2 * MICRO_USD,
};
/// A tenant's calls in a period. Some calls reach it, and so wait before their upstream is chosen for good.
const TENANT_CAP: u64 = 10;

/// Changes the policy every few seconds.
pub(super) async fn run(router: &Router, mix: Mix) {
    loop {
        router.pause_ms(2_000..7_000).await;
        if now_us() >= micros(CALM) {
            return;
        }
        revise(router, mix).await;
    }
}

/// Puts the next version of the policy, and returns when it is in force.
pub(super) async fn revise(router: &Router, mix: Mix) {
    let version = router.record().revisions.len() as u64;
    let (mut revision, mut upstreams) = (BTreeMap::new(), Vec::new());
    for (position, name) in (0_u64..).zip(UPSTREAMS) {
        if position > 0 && router.draw(0..4) == 0 {
            continue;
        }
        let terms = Terms {
            requests: router.draw(5..12),
            tokens: router.draw(3_000..7_000),
            // No two upstreams ever have the same price.
            price: (3 * router.draw(0..3) + position + 1) * MICRO_USD,
        };
        revision.insert(name, terms);
        upstreams.push(v1::Upstream {
            name: name.into(),
            spill_after_us: match router.draw(0..4) {
                0 => 1_000,
                1 => position * 500_000,
                _ => 0,
            },
            provider_limits: limits(terms),
            prices: if terms.price == OF_TARGET.price {
                BTreeMap::new()
            } else {
                prices(terms)
            },
            ..v1::Upstream::default()
        });
    }
    // An ungated call is priced when its report arrives, which may be under this version.
    for arrival in &mut router.record().arrivals {
        if arrival.is_ungated {
            let terms = revision.get(arrival.upstream).copied();
            arrival.terms.push(terms.unwrap_or(OF_TARGET));
        }
    }
    router.record().revisions.push(revision);
    let policy = v1::Policy {
        upstreams,
        // It also makes each policy differ from the last, so that each put counts as a version.
        affinity_wait_us: Some(version * 100_000),
        ..policy(mix)
    };
    let request = v1::PutTargetRequest {
        target: TARGET.into(),
        policy: Some(policy),
        // A late copy of this request must not undo a later one.
        expected_version: Some(version),
        ..v1::PutTargetRequest::default()
    };
    router.put(request).await;
    router.record().acknowledged += 1;
}

/// What all versions have. Calls reserve their upper bounds, so the caps on tokens are hard.
fn policy(mix: Mix) -> v1::Policy {
    let priorities = PRIORITIES.map(|(name, weight)| v1::Priority {
        name: name.into(),
        weight,
    });
    let mut policy = v1::Policy {
        provider: Some("any".into()),
        provider_limits: limits(OF_TARGET),
        scoped_limits: vec![v1::ScopedLimit {
            name: "quota".into(),
            dimension: "requests".into(),
            cap: TENANT_CAP,
            kind: v1::ScopedKind::Sliding.into(),
            per_us: Some(micros(PERIOD)),
            each: Some("tenant".into()),
            ..v1::ScopedLimit::default()
        }],
        priorities: priorities.into(),
        estimate: v1::Estimate::Reserve.into(),
        prices: prices(OF_TARGET),
        ledger_label: Some(CALL.into()),
        ..v1::Policy::default()
    };
    if mix.credit {
        policy.scoped_limits.push(v1::ScopedLimit {
            name: CREDIT.into(),
            dimension: "micro_usd".into(),
            cap: AMPLE,
            kind: v1::ScopedKind::Fixed.into(),
            calendar: v1::CalendarUnit::Never.into(),
            each: Some("tenant".into()),
            queue_max: Some(0),
            ..v1::ScopedLimit::default()
        });
    }
    if mix.slots {
        policy.scoped_limits.push(v1::ScopedLimit {
            only: mix::only("provider", &[WITH_SLOTS]),
            ..mix::slots(SLOTS_CAP)
        });
    }
    policy
}

fn limits(terms: Terms) -> Vec<v1::ProviderLimit> {
    mix::provider_limits(terms.requests, terms.tokens, micros(PERIOD))
}

fn prices(terms: Terms) -> BTreeMap<String, v1::LabelPrices> {
    mix::token_prices(MODEL, terms.price)
}
