//! The policies of the targets with scoped limits and prices. Each limit binds at times.

use super::targets::{BATCH, LARGE, REQUESTS, TOKENS, Targets, limit};
use std::collections::BTreeMap;
use weir_admission::limits::{PROVIDER_WINDOW_MIN, TTL_MIN};
use weir_admission::{DimensionName, LabelName, LabelValue};
use weir_proto::v1::{self, LimitKind, ScopedKind};

/// The label on which prices depend.
pub(super) const MODEL: &str = "model";
/// Its values. The first two share a limit, and the last has no price of its own.
pub(super) const MODELS: [&str; 3] = ["deep", "deep-mini", "quick"];
/// The label with an account for each value.
pub(super) const USER: &str = "user";
/// Its values; the empty one counts as missing.
pub(super) const USERS: [&str; 2] = ["ann", ""];
/// The tier with a larger quota.
pub(super) const PREMIUM: &str = "premium";
/// The limit on each tenant's requests.
pub(super) const QUOTA: &str = "quota";
/// The limit on each tenant's money.
pub(super) const BUDGET: &str = "budget";

const SECOND_US: u64 = 1_000_000;

/// The period of all limits of the target for prepaid calls.
pub(crate) const PREPAID_PERIOD_US: u64 = SECOND_US;
/// Its cap of requests.
pub(crate) const PREPAID_REQUESTS: u64 = 1_000;
/// Its cap of tokens, which binds at about the same rate.
pub(crate) const PREPAID_TOKENS: u64 = 10_000;
/// Its cap of each tenant's requests, which binds for the large tenant.
pub(crate) const PREPAID_QUOTA: u64 = 600;
/// Its price of a token in pico-USD.
pub(crate) const PREPAID_PRICE: u64 = 700_003;

impl Targets {
    /// A version of the metered target's policy. A cap and a price change while calls run.
    pub(super) fn metered_policy(&self, version: u64) -> v1::Policy {
        let [deep, mini, _] = MODELS;
        let scoped_limits = vec![
            v1::ScopedLimit {
                per_us: Some(2 * SECOND_US),
                tier_caps: [(PREMIUM.into(), 3)].into(),
                ..for_each(LabelName::TENANT, QUOTA, ScopedKind::Sliding, 1)
            },
            v1::ScopedLimit {
                per_us: Some(2 * SECOND_US),
                ..for_each(USER, USER, ScopedKind::Bucket, 1)
            },
            v1::ScopedLimit {
                dimension: TOKENS.into(),
                per_us: Some(2 * SECOND_US),
                only: [(MODEL.into(), names(&[deep, mini]))].into(),
                ..shared("family", ScopedKind::Sliding, 200 + 50 * (version % 3))
            },
            v1::ScopedLimit {
                dimension: DimensionName::MICRO_USD.into(),
                per_us: Some(5 * SECOND_US),
                queue_max: Some(0),
                ..for_each(LabelName::TENANT, BUDGET, ScopedKind::Fixed, 450)
            },
            v1::ScopedLimit {
                calendar: v1::CalendarUnit::Day.into(),
                zone: Some("America/Los_Angeles".into()),
                enforce: Some(false),
                ..for_each(LabelName::TENANT, "trial", ScopedKind::Fixed, 3)
            },
        ];
        // No whole micro-dollars, so that a rounding shows.
        let by_model = [
            (deep, 2_500_007 - 100_000 * (version % 3)),
            (mini, 1_250_001),
            (LabelValue::OTHERS, 700_003),
        ];
        v1::Policy {
            scoped_limits,
            tiers: [(PREMIUM.into(), names(&[LARGE.name]))].into(),
            prices: prices(TOKENS, &by_model),
            ..self.policy(vec![limit(REQUESTS, LimitKind::Sliding, 2, 1)])
        }
    }

    /// The policy of the target for prepaid calls.
    pub(super) fn prepaid_policy(&self) -> v1::Policy {
        let quota = v1::ScopedLimit {
            per_us: Some(PREPAID_PERIOD_US),
            ..for_each(LabelName::TENANT, QUOTA, ScopedKind::Sliding, PREPAID_QUOTA)
        };
        let caps = [(REQUESTS, PREPAID_REQUESTS), (TOKENS, PREPAID_TOKENS)];
        let seconds = PREPAID_PERIOD_US / SECOND_US;
        let limits =
            caps.map(|(dimension, cap)| limit(dimension, LimitKind::Sliding, cap, seconds));
        v1::Policy {
            scoped_limits: vec![quota],
            prices: prices(TOKENS, &[(LabelValue::OTHERS, PREPAID_PRICE)]),
            ..self.policy(limits.into())
        }
    }

    /// The hosted target's policy. It has fewer slots and places than workers.
    pub(super) fn hosted_policy(&self) -> v1::Policy {
        let scoped_limits = vec![
            v1::ScopedLimit {
                ttl_us: Some(TTL_MIN),
                ..shared("running", ScopedKind::Slots, 3)
            },
            v1::ScopedLimit {
                per_us: Some(PROVIDER_WINDOW_MIN),
                ..shared("window", ScopedKind::Fixed, 5)
            },
        ];
        let priorities = vec![
            v1::Priority {
                name: LARGE.priority.into(),
                weight: 1,
            },
            v1::Priority {
                name: BATCH.priority.into(),
                weight: 1,
            },
        ];
        v1::Policy {
            scoped_limits,
            priorities,
            strict_priorities: vec![v1::StrictPriority {
                starvation_limit: Some(2),
            }],
            queue_max: Some(2),
            when_full: v1::WhenFull::ShedLowest.into(),
            prices: prices(REQUESTS, &[(LabelValue::OTHERS, 300_001)]),
            ..self.policy(Vec::new())
        }
    }
}

/// A provider's limit on requests.
fn shared(name: &str, kind: ScopedKind, cap: u64) -> v1::ScopedLimit {
    v1::ScopedLimit {
        name: name.into(),
        dimension: REQUESTS.into(),
        cap,
        kind: kind.into(),
        ..v1::ScopedLimit::default()
    }
}

fn for_each(each: &str, name: &str, kind: ScopedKind, cap: u64) -> v1::ScopedLimit {
    v1::ScopedLimit {
        each: Some(each.into()),
        ..shared(name, kind, cap)
    }
}

pub(super) fn names(names: &[&str]) -> v1::Names {
    let names = names.iter().map(|it| (*it).to_owned()).collect();
    v1::Names { names }
}

fn prices(dimension: &str, by_model: &[(&str, u64)]) -> BTreeMap<String, v1::LabelPrices> {
    let values = by_model.iter().map(|(model, price)| {
        let pico_usd = [(dimension.into(), *price)].into();
        ((*model).to_owned(), v1::UnitPrices { pico_usd })
    });
    let values = values.collect();
    [(MODEL.into(), v1::LabelPrices { values })].into()
}
