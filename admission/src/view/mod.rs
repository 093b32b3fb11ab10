//! Views of a target for operators.

mod upstreams;

pub use upstreams::{Health, UpstreamUse, UpstreamWait};

use crate::{
    AdmitOutcome, Amounts, BranchId, DimensionName, EstimateCause, Extent, Forecast, GrantId,
    LabelValue, Labels, LedgerRow, LimitName, Micros, Policy, Principal, PriorityName,
    ProviderWindow, RegionName, ScopedKind, Stamp, TargetName, TenantName, Terms, TierName,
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

/// What a target knows of the provider's limits for one model, or for models that share them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProviderAccount {
    /// The policy's provider, or under `any` the calls' label; `None` if they have none.
    pub provider: Option<LabelValue>,
    /// The models; empty for calls without that label.
    pub models: Vec<LabelValue>,
    /// The limits that bound the account's calls. A dimension of which nothing is known has none.
    pub limits: Vec<FollowedLimit>,
    /// The limit that calls wait for; `None` if none waits, or all wait for a hold.
    pub binding: Option<LimitName>,
    /// Number of calls that wait for this provider account.
    pub waiting: u64,
    /// The part of the pace that is left while the provider is overloaded, in percent: 6 to 100.
    pub pace_percent: u32,
    /// Why the provider account is held, if it is.
    pub hold: Option<HoldCause>,
    /// Time left of the hold.
    pub held_for: Micros,
    /// Time until the next call may try whether the hold is still needed, or whether the account is still down.
    pub probe_in: Micros,
    /// Number of workers whose newest responses count.
    pub reporters: u32,
    /// For how long one reporter has been saying what the others do not confirm; 0 if none does.
    pub outvoted_for: Micros,
    /// Time since the last response; `None` before the first.
    pub silent_for: Option<Micros>,
    /// What the circuit breaker says. Only the accounts of upstreams have one.
    pub health: Health,
    /// The number of failures that the circuit breaker has counted since the last success.
    pub failures: u32,
}

/// Why no calls for a model start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HoldCause {
    /// The provider has asked to wait.
    RetryAfter,
    /// A quota for a day or longer is used up.
    Exhausted,
    /// Billing refuses calls.
    Unpaid,
}

/// One of the provider's limits. All amounts are units per period.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FollowedLimit {
    /// The limit's name in the policy, or else one like `provider:tokens` or `provider:requests/1d`.
    pub name: LimitName,
    /// The dimension that the limit counts.
    pub dimension: DimensionName,
    /// The limit's period.
    pub per: Micros,
    /// How the provider is taken to count.
    pub window: ProviderWindow,
    /// The limit that the provider reports.
    pub reported: Option<u64>,
    /// The inferred outside use: what the provider counts beyond the calls of this target.
    pub outside: u64,
    /// How far the search for the cap has got.
    pub found: u64,
    /// The cap in force.
    pub cap: u64,
    /// The rate at which calls start, at most the cap.
    pub pace: u64,
    /// Units that count against the cap now.
    pub used: u64,
    /// What sets the pace.
    pub bound: Bound,
}

/// What sets the pace of a [`FollowedLimit`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Bound {
    /// The policy's `cap` or `min_cap`.
    Policy,
    /// The reported limit, or the policy's `share` of it.
    Reported,
    /// The part of the reported limit that outside use leaves.
    Outside,
    /// The search, which begins at `start_cap` and falls back after a 429.
    Search,
    /// The backoff from overload.
    Backoff,
}

/// The state of a target's scoped limits, accounts and ledger. Empty if its policy uses none of them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AccountsView {
    /// Each scoped limit, in the policy's order.
    pub limits: Vec<ScopedUse>,
    /// Number of accounts with use, up to [`ACCOUNTS_MAX`](crate::limits::ACCOUNTS_MAX).
    pub accounts: u64,
    /// Number of calls that wait for an account. They are not in the target's queue, nor among its `waiting` ones.
    pub blocked: u64,
    /// Number of tenants with [`Terms`].
    pub tenants_with_terms: u64,
    /// Calls that were shed from a full queue, since the target was created.
    pub shed: u64,
    /// Rows of the ledger, up to [`LEDGER_ROWS_MAX`](crate::limits::LEDGER_ROWS_MAX).
    pub ledger_rows: u64,
    /// Calls in the ledger's overflow row.
    pub ledger_overflow_calls: u64,
    /// All that the ledger has booked since the target was created, taken or not, in pico-USD.
    pub booked: u128,
    /// The estimates that corrections have reversed, and operators' refunds, in pico-USD.
    pub reversed: u128,
    /// Bookings that a late release can still correct, up to [`OPEN_BOOKINGS_MAX`](crate::limits::OPEN_BOOKINGS_MAX).
    pub open_bookings: u64,
    /// Adjustments that are remembered, up to [`ADJUSTMENTS_MAX`](crate::limits::ADJUSTMENTS_MAX).
    pub adjustments: u64,
}

/// Use of one scoped limit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ScopedUse {
    /// The limit's name.
    pub name: LimitName,
    /// The cap in units, without exceptions.
    pub cap: u64,
    /// Units that count against the cap now; `None` with `each`, where every account has its own.
    pub used: Option<u64>,
    /// Time until the next reset of a fixed window; `None` for other kinds, and until the leader has told the time.
    pub resets_in: Option<Micros>,
    /// Time left of a hold after a Retry-After.
    pub held_for: Micros,
    /// Asks that the limit has deferred or rejected since it was added to the policy.
    pub held: u64,
    /// Calls that the limit would have held if it were enforced, since it was added to the policy.
    pub would_hold: u64,
    /// The tenants of the latest of those calls, newest first, each with its number of them since it entered this list.
    pub would_hold_tenants: Vec<(TenantName, u64)>,
}

/// What a new policy would do to a [quota](crate::ScopedLimit::is_quota) that it adds, renames or changes in more than its caps.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QuotaChange {
    /// The limit's name in the new policy.
    pub limit: LimitName,
    /// The limits of the policy in force that it succeeds.
    pub predecessors: Vec<LimitName>,
    /// True if it takes their use, or that which it had when an earlier change removed it. False if it begins empty.
    pub takes_use: bool,
    /// The accounts in which that use reaches the cap: tenants, or values of the label in `each`.
    pub used_up: u64,
    /// The tenants whose own caps in a predecessor do not pass to it.
    pub caps_lost: u64,
}

/// What one tenant has left at a target.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Quota {
    /// The tenant's tier, from its terms or else from the policy.
    pub tier: Option<TierName>,
    /// The tier and the caps that are set for the tenant outside the policy.
    pub terms: Terms,
    /// The policy's `limits`, then those of its `scoped_limits` that can count the tenant's calls.
    pub limits: Vec<LimitLeft>,
    /// Version of the policy.
    pub policy_version: u64,
}

/// What is left of one limit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LimitLeft {
    /// The limit's name.
    pub name: LimitName,
    /// The dimension that the limit counts.
    pub dimension: DimensionName,
    /// The limit's kind.
    pub kind: ScopedKind,
    /// Which calls share the account.
    pub extent: Extent,
    /// The value of the label in `each` whose account this is; `None` without such a label.
    pub value: Option<LabelValue>,
    /// False if the limit only counts, and makes no call wait.
    pub enforce: bool,
    /// The account's cap in units, after tiers, exceptions and additions.
    pub cap: u64,
    /// Units that count against the cap now. Reports and corrections can take this above the cap.
    pub used: u64,
    /// Units that could start now, if no call waited and none was paced.
    pub remaining: u64,
    /// Time until the next reset of a fixed window, or else until all present use has expired. `None` for slots, and
    /// for credit, and for another fixed window until the leader has told the time.
    pub resets_in: Option<Micros>,
    /// The units that adjustments have added to the cap in this window. If they take it below 0, the rest counts as `used`.
    pub added: i64,
    /// True for a fixed window that never resets. Its balance is `cap` less `used`, and can be negative.
    pub is_credit: bool,
    /// True if nothing remains because the cluster was restored from a backup.
    pub is_restored: bool,
}

/// One tenant of a target.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TenantView {
    /// The tenant's name.
    pub name: TenantName,
    /// False if the tenant has neither terms nor accounts.
    pub is_known: bool,
    /// The tenant's tier, from its terms or else from the policy.
    pub tier: Option<TierName>,
    /// What is set for the tenant outside the policy.
    pub terms: Terms,
    /// The limits with `each = "tenant"`, in the policy's order.
    pub limits: Vec<LimitLeft>,
}

/// The cap that an operator has set for one member of a tenant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ValueCap {
    /// The limit.
    pub limit: LimitName,
    /// The value of the label in the limit's `each`.
    pub value: LabelValue,
    /// The cap in units.
    pub cap: u64,
}

/// A part of a long list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Page<T> {
    /// The items. There may be none although more follow.
    pub items: Vec<T>,
    /// Where the next page begins; `None` if this is the last.
    pub next: Option<u128>,
}

/// One page of a ledger's rows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LedgerPage {
    /// The rows, in an order that stays the same but means nothing.
    pub rows: Vec<LedgerRow>,
    /// Where the next page begins; `None` if this is the last.
    pub next: Option<u128>,
    /// Number of [takes](crate::TakeLedger) so far.
    pub takes: u64,
}

/// All that a target's ledger has booked under rules that correct bookings. Each number only grows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LedgerTotals {
    /// The cluster time of the first of these bookings, in microseconds; 0 before it. It tells this ledger from that of an
    /// earlier target with the same name.
    pub began: Micros,
    /// Number of bookings. Each [`Booking`] has the next.
    pub bookings: u64,
    /// Number of calls.
    pub calls: u64,
    /// Prices, in pico-USD.
    pub booked: u128,
    /// The estimates that corrections have reversed, and operators' refunds, in pico-USD.
    pub reversed: u128,
}

/// One entry in a target's ledger, for a call that was admitted or reported under rules that correct bookings.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Booking {
    /// The tenant that is charged.
    pub tenant: TenantName,
    /// The value of the priced label; `None` for calls without it.
    pub value: Option<LabelValue>,
    /// The value of the policy's `ledger_label`; `None` for calls without it.
    pub label: Option<LabelValue>,
    /// The calls that were not booked before: 0 in a correction or an adjustment.
    pub calls: u32,
    /// The price, in pico-USD.
    pub booked: u64,
    /// The estimate that this price replaces, or an operator's refund, in pico-USD.
    pub reversed: u64,
    /// Why the price is an estimate, and for how many calls; `None` if it is settled.
    pub estimated: Option<(EstimateCause, u32)>,
    /// In a correction, the time since the call was first booked; else 0.
    pub age: Micros,
    /// The ledger's totals after this booking.
    pub totals: LedgerTotals,
}

/// What a leader needs in order to price the calls of a grant that is live, or whose booking is open.
#[derive(Clone, Copy, Debug)]
pub struct PricingBasis<'a> {
    /// The policy under which the grant was given, or the oldest that is kept.
    pub policy: &'a Policy,
    /// The labels of the call.
    pub labels: &'a Labels,
    /// When the call started, in cluster time.
    pub started: Stamp,
    /// What one call of the grant is expected to use; `None` for a grant of rules that had no such estimate, which ignore
    /// the leader's price.
    pub forecast: Option<&'a Forecast>,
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

/// Explains the answer that an ask would get.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Explanation {
    /// The answer to a dry run.
    pub outcome: AdmitOutcome,
    /// True if the admission already waits in the queue; otherwise it is treated as new.
    pub waits: bool,
    /// What is remembered of the admission, if anything.
    pub known: Option<KnownAdmission>,
    /// Time left of a hold after a Retry-After.
    pub held_for: Micros,
    /// Share of deferred callers that have lately returned, 0 to 100.
    pub returns_percent: u32,
    /// Each limit, in the policy's order.
    pub limits: Vec<LimitAhead>,
    /// Each priority, in the policy's order.
    pub priorities: Vec<PriorityAhead>,
    /// Each scoped limit that counts the call, with the cap and use of the call's account.
    pub scoped_limits: Vec<LimitAhead>,
    /// For a routed call, each upstream in the policy's order. All else is about the one that is chosen.
    pub upstreams: Vec<UpstreamWait>,
}

/// What is remembered of an admission: enough to cancel it by hand.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KnownAdmission {
    /// The call's newest attempt.
    pub attempt: u64,
    /// The highest ask of that attempt.
    pub ask: u32,
    /// The call's place or grant, if it has one.
    pub holds: Holds,
}

/// The place or the grant that a call has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Holds {
    /// Nothing: the call was cancelled, rejected or dropped.
    Nothing,
    /// A place in the queue.
    Place,
    /// A live grant.
    Grant(GrantId),
    /// Nothing: the call's grant was released, cancelled or expired.
    EndedGrant(GrantId),
    /// A charge: its client sent it ungated and reported it.
    Charge,
}

/// How one limit affects an ask.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LimitAhead {
    /// The limit's name.
    pub name: LimitName,
    /// The dimension that the limit counts.
    pub dimension: DimensionName,
    /// The cap in units.
    pub cap: u64,
    /// Units that count against the cap now.
    pub used: u64,
    /// Units lent to branches, which count as well.
    pub lent: u64,
    /// Units of the tickets ahead.
    pub ahead: u64,
    /// Units that the call would be charged.
    pub cost: u64,
    /// First start after those tickets if this were the only limit.
    pub earliest_in: Micros,
}

/// What one priority puts ahead of an ask.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PriorityAhead {
    /// The priority's name.
    pub name: PriorityName,
    /// Number of tickets in the priority's queue.
    pub waiting: u64,
    /// How many of the waiting callers are active: they can be woken, or are due back.
    pub here: u64,
    /// Number of tickets ahead.
    pub ahead: u64,
    /// How many of the tickets ahead have active callers.
    pub ahead_here: u64,
    /// Dominant share of the tickets ahead, in nanoseconds of cap time.
    pub share_ns: u64,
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

/// The change that an operation makes to an earlier charge, or the whole charge of a reported call.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Settlement {
    /// The tenant that is charged.
    pub tenant: TenantName,
    /// The priority of the call.
    pub priority: PriorityName,
    /// The call's value of the priced label; `None` without prices or without that label.
    pub priced: Option<LabelValue>,
    /// Units charged so far, in dimensions with any.
    pub charged: Vec<(DimensionName, u64)>,
    /// Change in units, in dimensions that change.
    pub change: Vec<(DimensionName, i64)>,
    /// For a prepaid grant, the calls that no earlier settlement has counted.
    pub prepaid: Option<PrepaidCalls>,
    /// True if the call's price, if it has one, is among the [`Booking`]s. That of a grant from older rules is not.
    pub has_forecast: bool,
}

/// Numbers of calls on a prepaid grant.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PrepaidCalls {
    /// The calls that have started.
    pub started: u32,
    /// The calls that have ended.
    pub ended: u32,
    /// The calls that have ended with a 429.
    pub throttled: u32,
    /// The calls that have failed in another way.
    pub failed: u32,
    /// The calls that were served and have reported their use.
    pub reported: u32,
}
