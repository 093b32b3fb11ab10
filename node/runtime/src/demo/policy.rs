//! The cluster's policy for the mock provider.

use super::fleet::workload::Workload;
use super::provider::window::Dimension;
use super::provider::{ProviderConfig, ProviderCounts};
use std::time::Duration;
use weir_client::wire;

/// Spread of the time from a worker's send to the provider's count: 1 % of the cap of a 10 s window. The whole demo
/// (providers, fleets and three nodes) shares one machine that may be busy; the default of 17 ms suits workers with
/// dedicated CPUs.
const SEND_SPREAD: Duration = Duration::from_millis(100);

/// The provider's two limits and the workload's priorities.
///
/// A sliding limit keeps the cap in every window of any alignment, so it also fits a provider with fixed windows of
/// unknown phase. This provider is new, so its counters are known to be empty; for one that is already in use, leave
/// `initial_use` unset.
pub(crate) fn policy(workload: &Workload, provider: &ProviderConfig) -> wire::Policy {
    let limit = |dimension: Dimension, cap| wire::Limit {
        name: dimension.name().into(),
        dimension: dimension.name().into(),
        cap,
        per_us: micros(provider.window),
        kind: wire::LimitKind::Sliding.into(),
        enforced_by: wire::EnforcedBy::Provider.into(),
        initial_use: wire::InitialUse::Empty.into(),
        ..Default::default()
    };
    let rejected_counts = if provider.rejected_counts {
        wire::RejectedCounts::Yes
    } else {
        wire::RejectedCounts::No
    };
    let provider_counts = match provider.counts {
        ProviderCounts::Use => wire::ProviderCounts::Use,
        ProviderCounts::Reservation => wire::ProviderCounts::Reservation,
    };
    let classes = workload.classes.iter();
    wire::Policy {
        limits: vec![
            limit(Dimension::Requests, provider.cap_requests),
            wire::Limit {
                provider_counts: provider_counts.into(),
                ..limit(Dimension::Tokens, provider.cap_tokens)
            },
        ],
        priorities: classes
            .map(|class| wire::Priority {
                name: class.name.into(),
                weight: class.weight,
            })
            .collect(),
        send_spread_us: Some(micros(SEND_SPREAD)),
        rejected_counts: rejected_counts.into(),
        ..Default::default()
    }
}

/// The demo's policy without any limit: the cluster learns the limits from the provider's responses.
pub(crate) fn following(workload: &Workload, provider: &ProviderConfig) -> wire::Policy {
    wire::Policy {
        provider: Some("http".into()),
        limits: Vec::new(),
        ..policy(workload, provider)
    }
}

/// A policy with these upstreams, each of which is such a provider. Its caps are known from the start.
pub(crate) fn routed(
    workload: &Workload,
    provider: &ProviderConfig,
    upstreams: &[&str],
) -> wire::Policy {
    let limit = |dimension: Dimension, cap: u64| wire::ProviderLimit {
        name: dimension.name().into(),
        dimension: dimension.name().into(),
        per_us: micros(provider.window),
        start_cap: Some(cap),
        ..Default::default()
    };
    let upstream = |name: &&str| wire::Upstream {
        name: (*name).to_owned(),
        ..Default::default()
    };
    wire::Policy {
        provider: Some("any".into()),
        provider_limits: vec![
            limit(Dimension::Requests, provider.cap_requests),
            limit(Dimension::Tokens, provider.cap_tokens),
        ],
        upstreams: upstreams.iter().map(upstream).collect(),
        ..following(workload, provider)
    }
}

fn micros(duration: Duration) -> u64 {
    u64::try_from(duration.as_micros()).unwrap_or(u64::MAX)
}
