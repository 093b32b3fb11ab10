//! The targets of the workload and their policies.

use super::provider::Provider;
use super::{Setting, crowd};
use std::time::Duration;
use weir_admission::{TargetName, shard_of};
use weir_proto::v1::{self, LimitKind};

/// The dimension of which each call uses one unit.
pub(crate) const REQUESTS: &str = "requests";
/// The dimension in which calls differ, and use less than they reserve.
pub(crate) const TOKENS: &str = "tokens";
/// The part of the lenient target's cap that the client in local mode may use in an outage.
pub(crate) const LOCAL_SHARE_PPM: u32 = 500_000;
/// How long a shard must be silent before a client's mode decides: the default.
pub(crate) const UNGATED_AFTER: Duration = Duration::from_secs(3);

/// A tenant, and the priority at which it calls.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Tenant {
    pub(crate) name: &'static str,
    pub(super) priority: &'static str,
    /// What the weights entitle it to while all tenants wait.
    pub(crate) percent: u64,
}

pub(super) const LARGE: Tenant = Tenant {
    name: "large",
    priority: "high",
    percent: 60,
};
pub(super) const SMALL: Tenant = Tenant {
    name: "small",
    priority: "high",
    percent: 20,
};
pub(super) const BATCH: Tenant = Tenant {
    name: "batch",
    priority: "low",
    percent: 20,
};
pub(crate) const TENANTS: [Tenant; 3] = [LARGE, SMALL, BATCH];

/// The names of the targets, which are spread over the shards.
pub(crate) struct Targets {
    /// For raw callers: two sliding limits, whose caps change.
    pub(crate) raw: String,
    /// For the library in closed mode: all tenants always wait.
    pub(crate) fair: String,
    /// For the library in the modes that send without a gate: a bucket.
    pub(crate) lenient: String,
    /// For raw callers with labels: quotas, a limit of some models, prices and a budget.
    pub(crate) metered: String,
    /// For slot holders: slots, a provider's fixed window, a strict priority and a short queue.
    pub(crate) hosted: String,
    /// For reporters, if the run has any: limits that follow two providers and three models.
    pub(crate) followed: String,
    /// For prepayers, if the run has any: high caps, a quota and prices.
    pub(crate) prepaid: String,
    /// For HTTP callers, if the run has any: two sliding limits.
    pub(crate) http: String,
    /// For the crowd, if the run has one: a sliding limit.
    pub(crate) crowded: String,
    /// For probes, one on each shard: a budget that is never used up.
    pub(crate) roomy: Vec<String>,
    has_followed: bool,
    has_prepaid: bool,
    has_http: bool,
    has_crowd: bool,
    shards: u32,
    spread_us: u64,
}

impl Targets {
    pub(crate) fn new(setting: &Setting) -> Targets {
        let shards = setting.shards.max(1);
        let name = |kind: &str, shard: u32| {
            let mut names = (0_u32..).map(|pool| format!("p{pool}/{kind}"));
            names
                .find(|name| shard_among(name, shards) == shard % shards)
                .unwrap_or_default()
        };
        Targets {
            raw: name("raw", 0),
            fair: name("fair", 1),
            lenient: name("lenient", 2),
            metered: name("metered", 0),
            hosted: name("hosted", 1),
            followed: name("followed", 2),
            has_followed: setting.follows_providers,
            prepaid: name("prepaid", 1),
            has_prepaid: setting.prepays,
            http: name("http", 0),
            has_http: setting.calls_over_http,
            crowded: name("crowded", 0),
            has_crowd: setting.crowd.is_some(),
            roomy: (0..shards).map(|shard| name("roomy", shard)).collect(),
            shards,
            spread_us: Provider::spread_us(setting.tick),
        }
    }

    pub(crate) fn shard_of(&self, target: &str) -> u32 {
        shard_among(target, self.shards)
    }

    /// The targets that only the library calls.
    pub(crate) fn of_library(&self) -> [&str; 5] {
        [
            &self.fair,
            &self.lenient,
            &self.hosted,
            &self.followed,
            &self.prepaid,
        ]
    }

    /// The targets with accounts.
    pub(crate) fn scoped(&self) -> [&str; 4] {
        [&self.metered, &self.hosted, &self.followed, &self.prepaid]
    }

    /// The roomy target on the shard of the raw one.
    pub(super) fn beside_raw(&self) -> &str {
        self.roomy.first().map_or("", String::as_str)
    }

    /// Each target with its first policy.
    pub(crate) fn policies(&self) -> Vec<(&str, v1::Policy)> {
        let only = |kind, cap, seconds| self.policy(vec![limit(REQUESTS, kind, cap, seconds)]);
        let mut policies = vec![
            (self.raw.as_str(), self.raw_policy(1)),
            (&self.fair, only(LimitKind::Sliding, 4, 1)),
            (&self.lenient, only(LimitKind::Bucket, 3, 2)),
            (&self.metered, self.metered_policy(1)),
            (&self.hosted, self.hosted_policy()),
        ];
        policies.extend(
            self.roomy
                .iter()
                .map(|name| (name.as_str(), only(LimitKind::Sliding, 1_000_000, 86_400))),
        );
        policies.extend(self.followed_with_policy(1));
        policies.extend(
            self.has_prepaid
                .then(|| (self.prepaid.as_str(), self.prepaid_policy())),
        );
        if self.has_http {
            let limits = vec![
                limit(REQUESTS, LimitKind::Sliding, 2, 1),
                limit(TOKENS, LimitKind::Sliding, 500, 2),
            ];
            policies.push((self.http.as_str(), self.policy(limits)));
        }
        if self.has_crowd {
            policies.push((&self.crowded, only(LimitKind::Sliding, crowd::CAP, 1)));
        }
        policies
    }

    /// The targets with accounts whose policies change, each with this version.
    pub(super) fn changed_scoped_policies(&self, version: u64) -> Vec<(&str, v1::Policy)> {
        let mut policies = vec![(self.metered.as_str(), self.metered_policy(version))];
        policies.extend(self.followed_with_policy(version));
        policies
    }

    fn followed_with_policy(&self, version: u64) -> Option<(&str, v1::Policy)> {
        (self.has_followed).then(|| (self.followed.as_str(), self.followed_policy(version)))
    }

    /// A version of the raw target's policy. Caps rise and fall, and either limit binds at times.
    pub(super) fn raw_policy(&self, version: u64) -> v1::Policy {
        let (requests, tokens) = match version % 3 {
            1 => (4, 500),
            2 => (2, 600),
            _ => (5, 400),
        };
        self.policy(vec![
            limit(REQUESTS, LimitKind::Sliding, requests, 1),
            limit(TOKENS, LimitKind::Sliding, tokens, 2),
        ])
    }

    pub(super) fn policy(&self, limits: Vec<v1::Limit>) -> v1::Policy {
        let priority = |tenant: Tenant, weight| v1::Priority {
            name: tenant.priority.into(),
            weight,
        };
        v1::Policy {
            limits,
            priorities: vec![priority(LARGE, 4), priority(BATCH, 1)],
            tenant_weights: [(LARGE.name.into(), 300), (SMALL.name.into(), 100)].into(),
            reply_window_us: Some(20_000),
            send_spread_us: Some(self.spread_us),
            // The cap is promised only if no call uses more than it was charged.
            estimate: v1::Estimate::Reserve.into(),
            // This key makes a shard leave the first rules before any call: the model does not know them.
            hold_max_us: Some(500_000),
            ..v1::Policy::default()
        }
    }
}

fn shard_among(target: &str, shards: u32) -> u32 {
    TargetName::new(target).map_or(0, |name| shard_of(&name, shards).0)
}

pub(super) fn limit(dimension: &str, kind: LimitKind, cap: u64, seconds: u64) -> v1::Limit {
    v1::Limit {
        name: dimension.into(),
        dimension: dimension.into(),
        cap,
        per_us: seconds * 1_000_000,
        kind: kind.into(),
        enforced_by: v1::EnforcedBy::Provider.into(),
        ..v1::Limit::default()
    }
}
