//! What the service sells, once as its own terms and once as a policy. Money is in micro-USD.

use crate::mix::{self, AMPLE_SLOTS, Mix};
use weir_admission::Threshold;
use weir_proto::v1;

/// The customers.
pub const TENANTS: [&str; 3] = ["acme", "hooli", "umbra"];
/// The members of each.
pub const MEMBERS: [&str; 2] = ["ann", "bob"];
/// The label that names a member.
pub(super) const USER: &str = "user";
/// The only model.
pub(super) const MODEL: &str = "chat";
/// What the provider bills for a token.
const TOKEN_PRICE: u64 = 3;
/// What a call may list if the target has upstreams. Those of a list have one price, so a customer knows the reservation even
/// of a call that is rejected.
pub(super) const UPSTREAM_LISTS: [&[&str]; 2] = [&["east", "west"], &[PREMIUM]];
/// The upstream with a price of its own.
const PREMIUM: &str = "premium";
const PICO_PER_MICRO: u64 = 1_000_000;
const MINUTE_US: u64 = 60_000_000;

/// What a token costs at an upstream, or without one.
pub(super) fn token_price(upstream: Option<&str>) -> u64 {
    TOKEN_PRICE + u64::from(upstream == Some(PREMIUM))
}

/// One limit on money. Each is used up within a few calls, so that accounts pass their thresholds again and again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Budget {
    /// Its name in the policy.
    pub name: &'static str,
    /// True if each member has an account, and false if each tenant has.
    pub is_for_members: bool,
    /// What an account begins with.
    pub cap: u64,
    /// Where it gives notices, apart from the one that it is spent.
    pub thresholds: &'static [Threshold],
}

/// Credit, which never resets.
pub const CREDIT: Budget = Budget {
    name: "credit",
    is_for_members: false,
    cap: 20_000,
    thresholds: &[Threshold::Below(12_000)],
};
/// A budget for each month from the tenant's billing day, in UTC.
pub const PLAN: Budget = Budget {
    name: "plan",
    is_for_members: false,
    cap: 40_000,
    thresholds: &[Threshold::Percent(50), Threshold::Percent(80)],
};
/// A budget for each member's week, from Monday in Berlin.
pub const MEMBER: Budget = Budget {
    name: "member",
    is_for_members: true,
    cap: 25_000,
    thresholds: &[Threshold::Percent(75)],
};
/// All of them.
pub const BUDGETS: [Budget; 3] = [CREDIT, PLAN, MEMBER];

impl Budget {
    fn limit(&self, unit: v1::CalendarUnit) -> v1::ScopedLimit {
        let each = if self.is_for_members { USER } else { "tenant" };
        let mut limit = v1::ScopedLimit {
            name: self.name.into(),
            dimension: "micro_usd".into(),
            cap: self.cap,
            kind: v1::ScopedKind::Fixed.into(),
            calendar: unit.into(),
            each: Some(each.into()),
            queue_max: Some(0),
            ..v1::ScopedLimit::default()
        };
        for threshold in self.thresholds {
            match *threshold {
                Threshold::Percent(percent) => limit.notify_at.push(percent),
                Threshold::Below(units) => limit.notify_below = Some(units),
                Threshold::Spent => {}
            }
        }
        limit
    }
}

/// The target's policy. Calls reserve their upper bounds, so all budgets are hard, and none waits for one. No other limit
/// ever binds, and those on the provider's requests are higher by `raise`.
pub fn policy(mix: Mix, raise: u64) -> v1::Policy {
    let mut policy = with_budgets(600_000 + raise);
    if mix.slots {
        policy.scoped_limits.push(v1::ScopedLimit {
            each: Some("tenant".into()),
            ..mix::slots(AMPLE_SLOTS)
        });
    }
    if mix.upstreams {
        let limits = mix::provider_limits(600_000 + raise, 1_000_000_000, MINUTE_US);
        for name in UPSTREAM_LISTS.concat() {
            let mut upstream = v1::Upstream {
                name: name.into(),
                ..v1::Upstream::default()
            };
            if name == PREMIUM {
                upstream.prices =
                    mix::token_prices(MODEL, token_price(Some(name)) * PICO_PER_MICRO);
            }
            policy.upstreams.push(upstream);
        }
        (policy.provider, policy.provider_limits) = (Some("any".into()), limits);
    }
    policy
}

fn with_budgets(requests_per_minute: u64) -> v1::Policy {
    v1::Policy {
        limits: vec![v1::Limit {
            name: "rpm".into(),
            dimension: "requests".into(),
            cap: requests_per_minute,
            per_us: MINUTE_US,
            kind: v1::LimitKind::Sliding.into(),
            enforced_by: v1::EnforcedBy::Provider.into(),
            ..v1::Limit::default()
        }],
        scoped_limits: vec![
            v1::ScopedLimit {
                refuse_with: Some(402),
                ..CREDIT.limit(v1::CalendarUnit::Never)
            },
            v1::ScopedLimit {
                follows_billing_day: true,
                ..PLAN.limit(v1::CalendarUnit::Month)
            },
            v1::ScopedLimit {
                zone: Some("Europe/Berlin".into()),
                ..MEMBER.limit(v1::CalendarUnit::Week)
            },
        ],
        priorities: vec![v1::Priority {
            name: "normal".into(),
            weight: 1,
        }],
        estimate: v1::Estimate::Reserve.into(),
        prices: mix::token_prices(MODEL, TOKEN_PRICE * PICO_PER_MICRO),
        ledger_label: Some(USER.into()),
        ..v1::Policy::default()
    }
}
