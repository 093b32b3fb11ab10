//! The keys of a policy, each declared once.
//!
//! A row has these parts:
//!
//! - Its doc comment is the key's entry in the manual and in `weir ctl policy-keys`.
//! - `since` is the first version of the rules that has the key. Required keys exist since version 1.
//! - `range` is what the key may be, and `also` names a check that involves other keys.
//! - `default` is its value where it is not set. Words after `=>` tell users what that amounts to.
//!
//! Rows are stored in their order. A new one goes at the end of its table, and a released one never changes.

use super::agreement::{
    burst_within_period, can_go_on_alone, check_tiers, has_a_bound, has_no_weight, is_strict,
    limits_few_dimensions, strict_ones_first,
};
use super::choices::{
    Blocks, EnforcedBy, Estimate, Headroom, InitialUse, Kind, ProviderCounts, WhenFull,
};
use super::table::KeyRange::{
    Choice, Flag, Map, Name, Number, Tables, Time, TimeUpTo, UniqueName, Units, Weights,
};
use super::table::keys;
use super::{PriceDetails, ProviderLimit, ScopedLimit, Upstream, prices};
use crate::lean::IntoTree as _;
use crate::limits::{
    AFFINITY_WAIT_DEFAULT, ALONE_FOR_MAX, CALLER_DURATION_MAX, HORIZON_DEFAULT, HORIZON_MAX,
    HORIZON_MIN, LIMITS_MAX, PERIOD_MAX, PERIOD_MIN, PRIORITIES_MAX, ROUTING_WAIT_MAX,
    SCOPED_LIMITS_MAX, SHARE_MAX, SIGMAS_MILLI_DEFAULT, SIGMAS_MILLI_MAX, SLOW_AFTER_MAX,
    SLOW_AFTER_MIN, STARVATION_LIMIT_MAX, TENANT_WEIGHT_DEFAULT, TENANT_WEIGHTS_MAX,
    TICKETS_PER_TARGET_MAX, UNITS_MAX, UPSTREAMS_MAX, WEIGHT_MAX, WINDOW_KNOB_MAX,
};
use crate::{
    DimensionName, LabelName, LabelValue, LimitName, Micros, PriorityName, ProviderName,
    RegionName, TenantName, TierName,
};
use std::collections::{BTreeMap, BTreeSet};

/// Prices in pico-USD for each unit, by label, its value and dimension. A valid policy has at most one label.
pub type Prices = BTreeMap<LabelName, BTreeMap<LabelValue, BTreeMap<DimensionName, u64>>>;

keys! {
    /// A target's limits, and the weights by which priorities and tenants share them.
    pub struct Policy;

    required {
        /// The limits. A call is admitted only when all of them have room for it.
        limits: Vec<Limit> {
            range: Tables { min: 0, max: LIMITS_MAX },
            also: limits_few_dimensions,
        }
        /// The priorities. Each call names one of them, unless there is only one.
        priorities: Vec<Priority> {
            range: Tables { min: 1, max: PRIORITIES_MAX },
            also: strict_ones_first,
        }
    }

    optional {
        /// Within a priority, tenants share capacity in proportion to these weights.
        tenant_weights: BTreeMap<TenantName, u32> {
            since: V1,
            range: Weights { each: 1..=WEIGHT_MAX, max: TENANT_WEIGHTS_MAX },
            default: BTreeMap::new() => "{}",
        }
        /// Weight of tenants that are not listed in `tenant_weights`.
        default_tenant_weight: u32 {
            since: V1,
            range: Number(1..=WEIGHT_MAX),
            default: TENANT_WEIGHT_DEFAULT,
        }
        /// How long Weir's permission for a call may take to reach the client, unless the client sets its own time; after
        /// that, the client asks again. Limits count each call for this much longer than their period, so a larger value
        /// costs capacity.
        reply_window: Option<Micros> {
            since: V1,
            range: Time(0..=WINDOW_KNOB_MAX),
            default: None => "per/600 of each limit, 12ms to 250ms",
        }
        /// How much the travel time of calls to the provider varies among your workers. If it is too small, the
        /// provider may see more than the cap in one period; larger values cost capacity, as with `reply_window`.
        send_spread: Option<Micros> {
            since: V1,
            range: Time(0..=WINDOW_KNOB_MAX),
            default: None => "per/600 of each limit, 10ms to 100ms",
        }
        // While callers oversleep, the rules stretch it up to 1 s.
        /// A call that may start within this time is granted at once, and the client delays it until then.
        horizon: Micros {
            since: V1,
            range: Time(HORIZON_MIN..=HORIZON_MAX),
            default: HORIZON_DEFAULT,
        }
        /// Whether to keep room free for one call of a rarely used higher priority, so that it need not wait: `auto` if
        /// that costs at most
        /// 1/200 of the cap, `on` always (up to a quarter of the cap), `off` never.
        headroom: Headroom {
            since: V1,
            range: Choice(Headroom::WORDS),
            default: Headroom::Auto,
        }
        /// What a running call counts for if its cost is a range (`cost` to `cost_max`): with `learned`, the average of
        /// earlier calls plus a margin; with `reserve`, its `cost_max`. A limit with a `cap` can override this with its own
        /// `estimate`.
        estimate: Estimate {
            since: V1,
            range: Choice(Estimate::WORDS),
            default: Estimate::Learned,
        }
        /// Whether the provider counts calls that it answers with 429. If not, their charge is refunded.
        rejected_counts: bool {
            since: V1,
            range: Flag,
            default: true,
        }
        /// The safety margin that `learned` estimates add to the average use, in thousandths of a standard deviation: 2500
        /// adds 2.5 deviations.
        estimate_sigmas_milli: u32 {
            since: V1,
            range: Number(0..=SIGMAS_MILLI_MAX),
            default: SIGMAS_MILLI_DEFAULT,
        }
        /// The longest that a provider's Retry-After may hold back the target's calls; with 0s, it holds back none. `weir
        /// ctl resume` ends a hold
        /// early.
        hold_max: Option<Micros> {
            since: V2,
            range: Time(0..=CALLER_DURATION_MAX),
            default: None => "the longest per, at least 1h",
        }
        /// Whether workers in other regions may start a few calls before their grants arrive. While they do and calls
        /// wait, 1.2 % of each cap stays unused. Dimensions with a bucket get no blocks, nor do targets with scoped
        /// limits, strict priorities, `queue_max`, `prices`, a `provider` or a limit's own `estimate` or `reserve_max`.
        blocks: Blocks {
            since: V3,
            range: Choice(Blocks::WORDS),
            default: Blocks::On,
        }
        /// How long a region that cannot reach the leader keeps admitting calls at its earlier rate. If the region is
        /// really down, its part of the cap stays unused for this time plus one period. Needs blocks, and only sliding
        /// limits over 10s to 10m.
        alone_for: Micros {
            since: V3,
            range: Time(0..=ALONE_FOR_MAX),
            default: 0,
            also: can_go_on_alone,
        }
        // No decision of the rules depends on it.
        /// The region or zone whose nodes should decide on the target's calls, so that workers there get the fastest answers.
        home: Option<RegionName> {
            since: V3,
            range: Name,
            default: None => "the cluster chooses",
        }
        /// The limits that count in accounts: those with `each`, `only`, `queue_max` or `enforce = false`, fixed windows
        /// and slots. A policy file lists them among the other limits.
        scoped_limits: Vec<ScopedLimit> {
            since: V4,
            range: Tables { min: 0, max: SCOPED_LIMITS_MAX },
            default: Vec::new() => "none",
        }
        /// The tenants of each tier. A limit's `caps` can give a tier another cap. A tier may be empty, and get its
        /// tenants from `weir ctl tenant`.
        tiers: BTreeMap<TierName, BTreeSet<TenantName>> {
            since: V4,
            range: Map("up to 64 tiers with 10000 tenants in all, each in one tier"),
            default: BTreeMap::new() => "{}",
            also: check_tiers,
        }
        /// The most calls that may wait for limits that all tenants share. With 0, a call that cannot start now is
        /// rejected.
        queue_max: Option<u32> {
            since: V4,
            range: Number(0..=TICKETS_PER_TARGET_MAX as u32),
            default: None => "100000",
        }
        /// What a new call does when `queue_max` calls wait. `refuse`: it is rejected. `drop_oldest`: it takes the place
        /// of the call that has waited longest. `shed_lowest`: it takes that of the newest call of the lowest priority
        /// below its own, and is rejected if there is none.
        when_full: WhenFull {
            since: V4,
            range: Choice(WhenFull::WORDS),
            default: WhenFull::Refuse,
            also: has_a_bound,
        }
        // Files have USD per million units, which is the same number with six decimals.
        /// What calls cost, by the value of one label and by dimension. A name also matches with a date at its
        /// end, one that ends in `*` matches all that begin with the rest, and `*` stands for all others. Calls are
        /// then charged in the dimension `micro_usd`, which limits can count, and booked in the target's ledger.
        prices: Prices {
            since: V4,
            range: Map("one label with up to 8192 values"),
            default: BTreeMap::new() => "{}",
            also: prices::check_prices,
        }
        /// Makes the target follow what the provider's responses say, for each value of the label `model`: its limits,
        /// overload and billing errors. This is the name of a profile, such as `openai` or `http`. With `any`, the
        /// label `provider` of each call names it. The target then needs no limits.
        provider: Option<ProviderName> {
            since: V4,
            range: Name,
            default: None => "only the policy's caps count",
        }
        /// The percentage of the provider's reported limits that this target may use. The rest is left to other users of the key.
        share: u32 {
            since: V4,
            range: Number(1..=SHARE_MAX),
            default: SHARE_MAX,
        }
        /// A response whose headers take longer than this counts as overload. Weir then sends more slowly. Use it for
        /// servers that slow down instead of answering 429.
        slow_after: Option<Micros> {
            since: V4,
            range: Time(SLOW_AFTER_MIN..=SLOW_AFTER_MAX),
            default: None => "slow responses change nothing",
        }
        /// The limits that have no `cap`, or a `start_cap`, `min_cap` or `window`. A policy file lists them among the
        /// other limits.
        provider_limits: Vec<ProviderLimit> {
            since: V4,
            range: Tables { min: 0, max: SCOPED_LIMITS_MAX },
            default: Vec::new() => "none",
        }
        /// Whether a busy caller may take one grant for many calls. This only permits it: a client turns it on with its
        /// option `prepaid`, and a node with `http.prepaid`. If false, each call gets a place in the queue and a grant of its own.
        prepaid: bool {
            since: V4,
            range: Flag,
            default: true,
        }
        /// What some entries of `prices` have beyond a price for each dimension. A policy file gives it within the entry,
        /// as `extra`, `when` and `estimated`.
        price_details: BTreeMap<LabelValue, PriceDetails> {
            since: V5,
            range: Map("up to 16 extra prices and 16 rows for each entry"),
            default: BTreeMap::new() => "{}",
            also: prices::check_details,
        }
        /// Values of the priced label that have the prices of another. A policy file gives that other name in place of
        /// an entry.
        price_aliases: BTreeMap<LabelValue, LabelValue> {
            since: V5,
            range: Map("the name of an entry for each"),
            default: BTreeMap::new() => "{}",
            also: prices::check_aliases,
        }
        /// Whether a cost that a response states, as OpenRouter's do, replaces the one that follows from `prices`.
        use_stated_cost: bool {
            since: V5,
            range: Flag,
            default: false,
            also: prices::check_stated_cost,
        }
        /// A label, such as `user`, by whose values the rows of the ledger are split further.
        ledger_label: Option<LabelName> {
            since: V5,
            range: Name,
            default: None => "rows by tenant and priced label",
            also: prices::check_ledger_label,
        }
        /// The places with limits of their own among which Weir chooses for a call that lists them, such as API keys or
        /// deployments. They need `provider = "any"`.
        upstreams: Vec<Upstream> {
            since: V5,
            range: Tables { min: 0, max: UPSTREAMS_MAX },
            default: Vec::new() => "none",
        }
        /// How much longer a call of an ongoing conversation waits for the upstream that probably has its prompt cached.
        /// With 1ms it goes
        /// there whenever there is room, and with 0s that upstream is not preferred.
        affinity_wait: Micros {
            since: V5,
            range: Time(0..=ROUTING_WAIT_MAX),
            default: AFFINITY_WAIT_DEFAULT,
        }
    }
}

keys! {
    /// At most `cap` units of `dimension` in `per`.
    pub struct Limit;

    required {
        /// Name of the limit in answers, tables and metrics.
        name: LimitName {
            range: UniqueName { in_files: Some("the dimension") },
        }
        /// What is counted, as named in the cost of calls. Calls without a cost in it are not limited.
        dimension: DimensionName {
            range: Name,
        }
        /// Units per period. With 0, calls that may have a cost in the dimension are rejected.
        cap: u64 {
            range: Units(0..=UNITS_MAX),
        }
        /// The period.
        per: Micros {
            range: Time(PERIOD_MIN..=PERIOD_MAX),
        }
    }

    optional {
        /// `sliding`: at most the cap in any window of one period. `bucket`: a token bucket that is refilled with the
        /// cap per period.
        kind: Kind {
            since: V1,
            range: Choice(Kind::WORDS),
            default: Kind::Sliding,
        }
        /// `provider`: the provider enforces this limit too, so Weir keeps a margin for calls that reach it late
        /// (`reply_window` and `send_spread`).
        /// `us`: the limit is your own, so it needs no margin.
        enforced_by: EnforcedBy {
            since: V1,
            range: Choice(EnforcedBy::WORDS),
            default: EnforcedBy::Provider,
        }
        /// How much may start at once after idle time, given as a part of the period: 10s of 60s is a sixth of the cap.
        /// The rest is paced evenly. For a bucket it sets the size, which must hold at least one unit.
        burst: Option<Micros> {
            since: V1,
            range: TimeUpTo("per"),
            default: None => "sliding: per/10, or ten times the largest call; bucket, or over an hour: per",
            also: burst_within_period,
        }
        /// Whether the limit starts used up (`full`) or unused (`empty`) when a policy change leaves its past use unknown,
        /// as with a new dimension or a more than doubled period. No effect on a new target.
        initial_use: InitialUse {
            since: V1,
            range: Choice(InitialUse::WORDS),
            default: InitialUse::Full => "full if the provider enforces it, empty if we do",
        }
        /// `use`: a call counts for what it really used. `reservation`: it counts for its upper bound (`cost_max`), and
        /// using less frees nothing, unless it was not sent or its 429 does not count.
        provider_counts: ProviderCounts {
            since: V2,
            range: Choice(ProviderCounts::WORDS),
            default: ProviderCounts::Use,
        }
        /// What a running call counts for in this limit if its cost is a range: with `learned`, the average of earlier
        /// calls; with `reserve`, its `cost_max`. Other limits of the call in the same dimension then count the reservation
        /// too.
        estimate: Option<Estimate> {
            since: V5,
            range: Choice(Estimate::WORDS),
            default: None => "the target's",
        }
        /// With `reserve`, a call reserves no more than this, or than its estimate if that is higher. It can overdraw the
        /// limit by the rest.
        reserve_max: Option<u64> {
            since: V5,
            range: Units(1..=UNITS_MAX),
            default: None => "the whole upper bound",
        }
    }
}

keys! {
    /// A priority and its weight. A policy lists its priorities from the highest to the lowest.
    pub struct Priority;

    required {
        /// The name by which calls refer to it.
        name: PriorityName {
            range: UniqueName { in_files: None },
        }
        /// Its share of capacity, relative to the other priorities with demand.
        weight: u32 {
            range: Number(1..=WEIGHT_MAX),
        }
    }

    optional {
        /// Whether its calls go before those of all lower priorities, instead of sharing by weight. Strict priorities
        /// are listed first, and have no `weight`.
        strict: bool {
            since: V4,
            range: Flag,
            default: false,
            also: has_no_weight,
        }
        /// After this many calls of a strict priority in a row, one call of the lower ones goes next.
        starvation_limit: Option<u32> {
            since: V4,
            range: Number(1..=STARVATION_LIMIT_MAX),
            default: None => "lower priorities wait as long as it does",
            also: is_strict,
        }
    }
}

impl Default for Policy {
    /// No limits or priorities yet, so not valid; everything else has its default.
    fn default() -> Self {
        Policy::new(Vec::new(), Vec::new())
    }
}

impl Policy {
    /// The dimensions that it counts or prices, `micro_usd` if it has prices, and the usual four if it has a provider.
    pub fn dimensions(&self) -> BTreeSet<DimensionName> {
        let limited = self.limits.iter().map(|limit| &limit.dimension);
        let scoped = self.scoped_limits.iter().map(|limit| &limit.dimension);
        let priced = (self.price_tables())
            .flat_map(|it| it.prices.values())
            .flat_map(BTreeMap::values)
            .flat_map(BTreeMap::keys);
        let mut dimensions: BTreeSet<_> = limited.chain(scoped).chain(priced).cloned().into_tree();
        if self.provider.is_some() {
            let usual = DimensionName::OF_PROVIDERS.into_iter();
            dimensions.extend(usual.flat_map(DimensionName::new));
            dimensions.extend(self.followed_limits().map(|it| it.dimension.clone()));
        }
        if self.has_prices() {
            dimensions.extend(DimensionName::new(DimensionName::MICRO_USD));
        }
        dimensions
    }

    /// The part of an open range of costs that a call is taken to use before any has reported its use: all of it if a limit
    /// reserves, and otherwise half.
    pub(crate) fn guess(&self, span: u64) -> u64 {
        let plain = self.limits.iter().map(|it| it.estimate);
        let mut estimates = plain.chain(self.scoped_limits.iter().map(|it| it.estimate));
        if self.estimate == Estimate::Reserve || estimates.any(|it| it == Some(Estimate::Reserve)) {
            span
        } else {
            span / 2
        }
    }

    /// True if [branches](crate::branch) get blocks. They get none if only the leader can tell whether a call may start
    /// or what it costs.
    pub fn lends_blocks(&self) -> bool {
        self.blocks == Blocks::On
            && !self.has_accounts()
            && !self.priorities.iter().any(|it| it.strict)
    }

    /// True if its calls are told apart by more than their tenants and priorities, its queue is bounded, or its limits
    /// reserve in different ways.
    pub(crate) fn has_accounts(&self) -> bool {
        !self.scoped_limits.is_empty()
            || !self.prices.is_empty()
            || self.queue_max.is_some()
            || self.provider.is_some()
            || (self.limits.iter()).any(|it| it.estimate.is_some() || it.reserve_max.is_some())
    }
}
