//! Policies: the limits of a target and how they are shared.

pub(crate) mod versions;

use crate::limits::{
    ALONE_FOR_MAX, ALONE_PERIOD_MAX, ALONE_PERIOD_MIN, CALLER_DURATION_MAX, DIMENSIONS_MAX,
    HORIZON_DEFAULT, HORIZON_MAX, HORIZON_MIN, LIMITS_MAX, PERIOD_MAX, PERIOD_MIN, PRIORITIES_MAX,
    SIGMAS_MILLI_DEFAULT, SIGMAS_MILLI_MAX, TENANT_WEIGHT_DEFAULT, TENANT_WEIGHTS_MAX, UNITS_MAX,
    WEIGHT_MAX, WINDOW_KNOB_MAX,
};
use crate::{DimensionName, LimitName, Micros, PriorityName, RegionName, Rules, TenantName};
use std::collections::BTreeMap;
use std::collections::BTreeSet;

/// A target's limits, and the weights by which priorities and tenants share them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Policy {
    /// 1 to [`LIMITS_MAX`] limits with unique names, over at most [`DIMENSIONS_MAX`] dimensions.
    pub limits: Vec<Limit>,
    /// 1 to [`PRIORITIES_MAX`] priorities, highest first.
    pub priorities: Vec<Priority>,
    /// Weights of tenants inside a priority, 1 to [`WEIGHT_MAX`].
    pub tenant_weights: BTreeMap<TenantName, u32>,
    /// Weight of every other tenant.
    pub default_tenant_weight: u32,
    /// Longest time from ask to answer after which a grant may still be used, for callers that name no window of
    /// their own. `None`: a default per limit.
    pub reply_window: Option<Micros>,
    /// Spread of the send-to-provider latency over all clients. `None`: a default per limit.
    pub send_spread: Option<Micros>,
    /// An ask that can start within this time is granted at once. While callers oversleep, that grows up to 1 s.
    pub horizon: Micros,
    /// Room kept for an intermittent higher priority.
    pub headroom: Headroom,
    /// What is charged until the actual cost is known.
    pub estimate: Estimate,
    /// True if the provider counts calls that it answered with 429.
    pub rejected_counts: bool,
    /// Safety margin for estimated costs, in thousandths of a standard deviation.
    pub estimate_sigmas_milli: u32,
    /// Longest hold after a Retry-After, 0 to [`CALLER_DURATION_MAX`]. `None`: the longest period of the policy, at
    /// least [`HOLD_MAX_DEFAULT`](crate::limits::HOLD_MAX_DEFAULT).
    pub hold_max: Option<Micros>,
    /// Whether [branches](crate::branch) get blocks.
    pub blocks: Blocks,
    /// How long a branch that is cut off goes on with what it used before, 0 to [`ALONE_FOR_MAX`]. Above 0 it needs
    /// blocks, and only sliding limits over [`ALONE_PERIOD_MIN`] to [`ALONE_PERIOD_MAX`].
    pub alone_for: Micros,
    /// The region or zone in which the target's shard should be led. No decision depends on it.
    pub home: Option<RegionName>,
}

impl Default for Policy {
    /// No limits or priorities yet, so not valid; everything else has its default.
    fn default() -> Self {
        Policy {
            limits: Vec::new(),
            priorities: Vec::new(),
            tenant_weights: BTreeMap::new(),
            default_tenant_weight: TENANT_WEIGHT_DEFAULT,
            reply_window: None,
            send_spread: None,
            horizon: HORIZON_DEFAULT,
            headroom: Headroom::Auto,
            estimate: Estimate::Learned,
            rejected_counts: true,
            estimate_sigmas_milli: SIGMAS_MILLI_DEFAULT,
            hold_max: None,
            blocks: Blocks::On,
            alone_for: 0,
            home: None,
        }
    }
}

/// At most `cap` units of `dimension` in `per`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Limit {
    /// Unique in the policy.
    pub name: LimitName,
    /// The dimension that it counts.
    pub dimension: DimensionName,
    /// Units per period, up to [`UNITS_MAX`]. 0 blocks all calls that use this dimension.
    pub cap: u64,
    /// The period, [`PERIOD_MIN`] to [`PERIOD_MAX`].
    pub per: Micros,
    /// How capacity returns.
    pub kind: Kind,
    /// Who counts the use.
    pub enforced_by: EnforcedBy,
    /// Cap time that an idle target may grant at once, up to `per`. `None`: for a sliding limit a tenth of
    /// `per`, or ten times the largest call seen if that is more; for a bucket `per`, its full depth, and for a period
    /// of more than an hour `per` too, so that the cap may be used at any time.
    pub burst: Option<Micros>,
    /// Use assumed when the limit is added to a target whose earlier use in this dimension is unknown.
    pub initial_use: InitialUse,
    /// What a call counts for.
    pub provider_counts: ProviderCounts,
}

/// How capacity returns.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// A sliding window: at most `cap` in any window of `per`.
    Sliding,
    /// A token bucket that refills `cap` per `per`. Its depth is the burst.
    Bucket,
}

/// Who counts the use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EnforcedBy {
    /// The provider counts arrivals, so a guard is added to the period.
    Provider,
    /// We count starts; no guard is needed.
    Us,
}

/// What the provider counts against a limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ProviderCounts {
    /// What the call really used.
    #[default]
    Use,
    /// What the call may use, such as its `max_tokens`. Calls are charged their `cost_max` in this dimension, and
    /// the limit ignores corrections downwards, unless the call was not sent or its 429 does not count.
    Reservation,
}

/// Use assumed where it is unknown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InitialUse {
    /// The whole cap was used.
    Full,
    /// Nothing was used.
    Empty,
}

/// Whether a priority leaves room for one call of a higher priority that asked recently but does not wait.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Headroom {
    /// If that takes at most 1/200 of the cap.
    Auto,
    /// Always, up to a quarter of the cap.
    On,
    /// Never.
    Off,
}

/// What is charged until release if a cost has a lower and an upper bound.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Estimate {
    /// The tenant's learned mean, with a margin for its variance.
    Learned,
    /// The upper bound.
    Reserve,
}

/// Whether branches may start calls before their grants arrive.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Blocks {
    /// They may, in dimensions that have only sliding limits.
    #[default]
    On,
    /// Every call waits for home.
    Off,
}

/// A priority and its weight.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Priority {
    /// Unique in the policy.
    pub name: PriorityName,
    /// 1 to [`WEIGHT_MAX`]. Its share is its weight over the sum of the busy priorities' weights.
    pub weight: u32,
}

/// A rule that a policy breaks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// Path of the field, such as `limits[1].per_us`.
    pub field: String,
    /// The rule.
    pub description: String,
}

struct Report(Vec<Violation>);

impl Report {
    fn check(
        &mut self,
        holds: bool,
        field: impl FnOnce() -> String,
        rule: impl FnOnce() -> String,
    ) {
        if !holds {
            self.0.push(Violation {
                field: field(),
                description: rule(),
            });
        }
    }
}

impl Policy {
    /// All violations; a policy without any is valid. Stored policies are checked by it too, so a stricter rule takes a
    /// new format.
    pub fn violations(&self) -> Vec<Violation> {
        let mut report = Report(Vec::new());
        self.check_limits(&mut report);
        self.check_priorities(&mut report);
        self.check_tenants(&mut report);
        self.check_knobs(&mut report);
        self.check_alone(&mut report);
        report.0
    }

    /// The oldest rules that know every key that the policy sets.
    pub fn rules_needed(&self) -> Rules {
        let reserves = |limit: &Limit| limit.provider_counts == ProviderCounts::Reservation;
        if self.blocks == Blocks::Off || self.alone_for > 0 || self.home.is_some() {
            Rules::V3
        } else if self.hold_max.is_some() || self.limits.iter().any(reserves) {
            Rules::V2
        } else {
            Rules::V1
        }
    }

    fn check_limits(&self, report: &mut Report) {
        report.check(
            (1..=LIMITS_MAX).contains(&self.limits.len()),
            || "limits".into(),
            || {
                format!(
                    "must have 1 to {LIMITS_MAX} limits, has {}",
                    self.limits.len()
                )
            },
        );
        let dimensions: BTreeSet<_> = self.limits.iter().map(|l| &l.dimension).collect();
        report.check(
            dimensions.len() <= DIMENSIONS_MAX,
            || "limits".into(),
            || {
                format!(
                    "must name at most {DIMENSIONS_MAX} dimensions, has {}",
                    dimensions.len()
                )
            },
        );
        let mut names = BTreeSet::new();
        for (i, limit) in self.limits.iter().enumerate() {
            report.check(
                names.insert(&limit.name),
                || format!("limits[{i}].name"),
                || {
                    format!(
                        "must be unique, {:?} appears twice (the default is the dimension)",
                        limit.name
                    )
                },
            );
            report.check(
                limit.cap <= UNITS_MAX,
                || format!("limits[{i}].cap"),
                || format!("must be at most {UNITS_MAX} units"),
            );
            report.check(
                (PERIOD_MIN..=PERIOD_MAX).contains(&limit.per),
                || format!("limits[{i}].per_us"),
                || format!("must be {PERIOD_MIN} to {PERIOD_MAX} microseconds"),
            );
            report.check(
                limit.burst.is_none_or(|burst| burst <= limit.per),
                || format!("limits[{i}].burst_us"),
                || "must be at most per_us".into(),
            );
        }
    }

    fn check_priorities(&self, report: &mut Report) {
        report.check(
            (1..=PRIORITIES_MAX).contains(&self.priorities.len()),
            || "priorities".into(),
            || {
                format!(
                    "must have 1 to {PRIORITIES_MAX} priorities, has {}",
                    self.priorities.len()
                )
            },
        );
        let mut names = BTreeSet::new();
        for (i, priority) in self.priorities.iter().enumerate() {
            report.check(
                names.insert(&priority.name),
                || format!("priorities[{i}].name"),
                || format!("must be unique, {:?} appears twice", priority.name),
            );
            report.check(
                (1..=WEIGHT_MAX).contains(&priority.weight),
                || format!("priorities[{i}].weight"),
                || format!("must be 1 to {WEIGHT_MAX}"),
            );
        }
    }

    fn check_tenants(&self, report: &mut Report) {
        report.check(
            self.tenant_weights.len() <= TENANT_WEIGHTS_MAX,
            || "tenant_weights".into(),
            || format!("must name at most {TENANT_WEIGHTS_MAX} tenants"),
        );
        for (tenant, weight) in &self.tenant_weights {
            report.check(
                (1..=WEIGHT_MAX).contains(weight),
                || format!("tenant_weights[{tenant:?}]"),
                || format!("must be 1 to {WEIGHT_MAX}"),
            );
        }
        report.check(
            (1..=WEIGHT_MAX).contains(&self.default_tenant_weight),
            || "default_tenant_weight".into(),
            || format!("must be 1 to {WEIGHT_MAX}"),
        );
    }

    fn check_alone(&self, report: &mut Report) {
        if self.alone_for == 0 {
            return;
        }
        let field = || "alone_for_us".into();
        report.check(self.alone_for <= ALONE_FOR_MAX, field, || {
            format!("must be at most {ALONE_FOR_MAX} microseconds")
        });
        report.check(self.blocks == Blocks::On, field, || "needs blocks".into());
        let periods = ALONE_PERIOD_MIN..=ALONE_PERIOD_MAX;
        let suits = |limit: &Limit| limit.kind == Kind::Sliding && periods.contains(&limit.per);
        report.check(self.limits.iter().all(suits), field, || {
            format!("needs only sliding limits, over {ALONE_PERIOD_MIN} microseconds to {ALONE_PERIOD_MAX} microseconds")
        });
    }

    fn check_knobs(&self, report: &mut Report) {
        for (field, knob) in [
            ("reply_window_us", self.reply_window),
            ("send_spread_us", self.send_spread),
        ] {
            report.check(
                knob.is_none_or(|us| us <= WINDOW_KNOB_MAX),
                || field.into(),
                || format!("must be at most {WINDOW_KNOB_MAX} microseconds"),
            );
        }
        report.check(
            (HORIZON_MIN..=HORIZON_MAX).contains(&self.horizon),
            || "horizon_us".into(),
            || format!("must be {HORIZON_MIN} to {HORIZON_MAX} microseconds"),
        );
        report.check(
            self.estimate_sigmas_milli <= SIGMAS_MILLI_MAX,
            || "estimate_sigmas_milli".into(),
            || format!("must be at most {SIGMAS_MILLI_MAX}"),
        );
        report.check(
            self.hold_max.is_none_or(|us| us <= CALLER_DURATION_MAX),
            || "hold_max_us".into(),
            || format!("must be at most {CALLER_DURATION_MAX} microseconds"),
        );
    }
}
