//! Views of what a target has learned of its provider's limits.

use super::Health;
use crate::{DimensionName, LabelValue, LimitName, Micros, ProviderWindow};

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
