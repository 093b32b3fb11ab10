//! Views of a target for operators. This file has the target as a whole, with its plain limits and its queue.

mod accounts;
mod charges;
mod explanation;
mod providers;
mod upstreams;

pub use accounts::{
    AccountsView, HeldUse, LimitLeft, Page, Quota, QuotaChange, ScopedUse, TenantView, ValueCap,
};
pub use charges::{Booking, LedgerPage, LedgerTotals, PrepaidCalls, PricingBasis, Settlement};
pub use explanation::{Explanation, Holds, KnownAdmission, LimitAhead, PriorityAhead};
pub use providers::{Bound, FollowedLimit, HoldCause, ProviderAccount};
pub use upstreams::{Health, UpstreamUse, UpstreamWait};

use crate::{
    Amounts, BranchId, LabelValue, LimitName, Micros, Policy, Principal, PriorityName, RegionName,
    TargetName,
};

/// A target's policy and use at one moment. The numbers of tenants, grants and tickets may include expired
/// ones that were not swept yet; use never does.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TargetView<P = Policy> {
    /// The target's name.
    pub name: TargetName,
    /// The version of the target's policy.
    pub version: u64,
    /// The target's policy, or a reference to it.
    pub policy: P,
    /// Use of each limit, in the policy's order.
    pub limits: Vec<LimitUse>,
    /// Each priority, in the policy's order.
    pub priorities: Vec<PriorityUse>,
    /// Number of tenants with state, counted per priority, and per model where models have limits of their own.
    pub tenants: u64,
    /// Number of grants neither released nor expired.
    pub grants: u64,
    /// Number of calls in the queue. Callers that are late for their start have left it.
    pub waiting: u64,
    /// Time left of a hold after a Retry-After.
    pub held_for: Micros,
    /// Share of deferred callers that have lately returned, 0 to 100.
    pub returns_percent: u32,
    /// The policy's reply window, which callers get that name none.
    pub reply_window: Micros,
    /// The longest reply window that a caller can get.
    pub reply_window_max: Micros,
    /// The target's loans, in order of their branches.
    pub loans: Vec<LoanView>,
    /// The target's scoped limits, accounts and ledger.
    pub accounts: AccountsView,
    /// Under a policy with a provider, what is known of each model, in order of provider and model.
    pub provider_accounts: Vec<ProviderAccount>,
    /// The waits that were reported and have not passed, the one that ends last first. A hold may be shorter.
    pub waits: Vec<ReportedWait>,
    /// Each upstream, in the policy's order.
    pub upstreams: Vec<UpstreamUse>,
}

/// A Retry-After, a spent quota or a billing error, and who has passed it on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReportedWait {
    /// The principal of the release.
    pub principal: Principal,
    /// The call's label `model`, under a policy that tells calls apart by labels.
    pub model: Option<LabelValue>,
    /// The wait.
    pub wait: Micros,
    /// The time since it was reported.
    pub age: Micros,
}

/// The loan of one branch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LoanView {
    /// The branch.
    pub branch: BranchId,
    /// The branch's region.
    pub region: RegionName,
    /// The block that the branch was given last; empty once it can no longer use that.
    pub size: Amounts,
    /// Units that count against each limit, in the policy's order.
    pub counts: Vec<u64>,
    /// The time since the loan's last extension.
    pub silent_for: Micros,
    /// True if the branch's earlier use counts too, because it may have gone on alone.
    pub alone: bool,
    /// Time until the loan is forgotten, unless it is extended.
    pub ends_in: Micros,
}

/// Use of one limit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LimitUse {
    /// The limit's name.
    pub name: LimitName,
    /// Units that count against the cap now.
    pub used: u64,
    /// Units lent to branches, which count as well.
    pub lent: u64,
    /// The cap in units.
    pub cap: u64,
    /// The margin: the time that is added to the period, so that calls arrive a whole period apart.
    pub guard: Micros,
}

/// One priority's queue and counters.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PriorityUse {
    /// The priority's name.
    pub name: PriorityName,
    /// Number of tickets in the queue.
    pub waiting: u64,
    /// How many of the waiting callers are active: they can be woken, or are due back.
    pub here: u64,
    /// Asks admitted since the priority was added to the policy.
    pub admitted: u64,
    /// Asks deferred since the priority was added.
    pub deferred: u64,
    /// Asks for one call that were rejected since the priority was added.
    pub rejected: u64,
    /// Grants released as throttled since the priority was added.
    pub throttled: u64,
    /// Grants that were replaced because they came too late to be used, since the priority was added.
    pub late: u64,
    /// The `late` grants whose callers name no reply window.
    pub late_unnamed: u64,
    /// Dominant share served, in nanoseconds of cap time.
    pub served_ns: u64,
}

/// One version of a target's policy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PolicyVersion {
    /// The version's number, from 1.
    pub version: u64,
    /// The principal that put this version.
    pub put_by: Principal,
    /// The time since this version was put, in cluster time as of the last log entry.
    pub age: Micros,
    /// The policy.
    pub policy: Policy,
}

/// The calls of one tenant in one priority.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TenantCalls {
    /// Calls with a place in the target's queue, also those whose callers are late.
    pub waiting: u64,
    /// Calls that wait for an account instead.
    pub blocked: u64,
    /// Grants neither released nor expired.
    pub grants: u64,
}
