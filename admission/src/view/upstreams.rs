//! Views of a target's upstreams.

use crate::{LabelValue, LeftOut, Micros};

/// What the circuit breaker of a provider account says, from the best to the worst.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Health {
    /// Routed calls go there.
    #[default]
    Up,
    /// Only the tenants whose own calls have kept failing there are sent elsewhere. Their requests may be the cause.
    DownForSome,
    /// Routed calls go there only as probes, or if they have no other candidate. If all failures are of one
    /// [key](crate::LabelName::GATEWAY_KEY), that holds only for its calls.
    Down,
}

/// One upstream over all its models. [`TargetView::provider_accounts`](crate::TargetView::provider_accounts) has each model.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UpstreamUse {
    /// The upstream's name.
    pub name: LabelValue,
    /// The worst health of any of its models.
    pub health: Health,
    /// The longest time that is left of a hold of any of its models; 0 without one.
    pub held_for: Micros,
    /// The number of calls that wait for room there.
    pub waiting: u64,
    /// The requests that it has counted in the last minute.
    pub requests: u64,
    /// The tokens that it has counted in the last minute.
    pub tokens: u64,
    /// Its part of the `requests` of all upstreams, in thousandths.
    pub share_permille: u32,
    /// The sum of its models' caps on requests in a minute; `None` while none has one.
    pub requests_cap: Option<u64>,
    /// The sum of its models' caps on tokens in a minute, or else on input tokens; `None` while none has one.
    pub tokens_cap: Option<u64>,
    /// The smallest cap of the limits of slots that count its calls by their label `provider`; `None` without one.
    pub slots: Option<u64>,
}

/// What one upstream of the policy offers a routed call.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UpstreamWait {
    /// The upstream's name.
    pub name: LabelValue,
    /// Why it is no candidate; `None` if it is one.
    pub left_out: Option<LeftOut>,
    /// The call's wait there, which is 0 within the horizon; `None` if the call can never go there.
    pub wait: Option<Micros>,
    /// What is added to the wait in the comparison: the rest of `spill_after`, and `affinity_wait` away from the call's home.
    pub penalty: Micros,
    /// True if the call's affinity leads there.
    pub is_home: bool,
    /// True if the call would go there, or stay there, if it asked now.
    pub is_chosen: bool,
}
