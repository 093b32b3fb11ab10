//! Combinations of features that have to meet for anything to happen, and that uniform draws would seldom bring together.

use super::{Edit, Incident};
use crate::units::SECOND;
use weir_admission::{EnforcedBy, Kind, Policy, ScopedKind, ScopedLimit};

/// What a scenario is mainly about. All else is still drawn.
pub(super) struct Focus {
    /// True for the policies that it needs.
    pub(super) suits: fn(&Policy) -> bool,
    /// What operators keep doing.
    pub(super) incidents: &'static [Incident],
    /// True if rates are high and calls short, so that a round trip or a margin spans several calls.
    pub(super) is_fast: bool,
}

const NONE: Focus = Focus {
    suits: |_| true,
    incidents: &[],
    is_fast: false,
};

pub(super) const FOCUSES: [Focus; 10] = [
    NONE,
    NONE,
    NONE,
    Focus {
        suits: has_forking_budget,
        ..NONE
    },
    Focus {
        suits: has_forking_slots,
        ..NONE
    },
    Focus {
        suits: types_a_providers_cap,
        ..NONE
    },
    Focus {
        suits: has_notices,
        incidents: &[Incident::Adjust],
        ..NONE
    },
    Focus {
        suits: has_kindred_quotas,
        incidents: &[
            Incident::UpdateTenant,
            Incident::Put(Edit::Names),
            Incident::Put(Edit::Periods),
        ],
        ..NONE
    },
    Focus {
        suits: shares_a_window,
        is_fast: true,
        ..NONE
    },
    Focus {
        suits: has_shallow_bucket,
        is_fast: true,
        ..NONE
    },
];

/// True if the calls of one account of this `kind` go on to different others, at several priorities.
fn forks(policy: &Policy, kind: ScopedKind) -> bool {
    let limits = || policy.scoped_limits.iter();
    policy.priorities.len() > 1
        && limits().any(|it| it.each.is_some() && it.only.is_empty() && it.kind == kind)
        && limits().any(|it| it.each.is_none() && !it.only.is_empty())
}

fn has_forking_budget(policy: &Policy) -> bool {
    forks(policy, ScopedKind::Fixed)
}

fn has_forking_slots(policy: &Policy) -> bool {
    forks(policy, ScopedKind::Slots)
}

fn types_a_providers_cap(policy: &Policy) -> bool {
    policy.upstreams.is_empty() && policy.provider_limits.iter().any(|it| it.cap.is_some())
}

fn has_notices(policy: &Policy) -> bool {
    let notifies = |it: &ScopedLimit| it.notify_below.is_some() || !it.notify_at.is_empty();
    policy.scoped_limits.iter().any(notifies)
}

/// True if credit and another quota could inherit from each other.
fn has_kindred_quotas(policy: &Policy) -> bool {
    let quotas = || policy.scoped_limits.iter().filter(|it| it.each.is_some());
    quotas().filter(|it| it.is_credit()).any(|credit| {
        quotas().any(|it| {
            it.name != credit.name && (&it.dimension, &it.each) == (&credit.dimension, &credit.each)
        })
    })
}

/// True if tenants and priorities compete for nothing but the target's own sliding windows.
fn shares_a_window(policy: &Policy) -> bool {
    let is_plain = policy.scoped_limits.is_empty() && policy.provider.is_none();
    is_plain
        && policy.priorities.len() > 1
        && policy.limits.iter().all(|it| it.kind == Kind::Sliding)
}

fn has_shallow_bucket(policy: &Policy) -> bool {
    policy.limits.iter().any(|it| {
        let is_shallow = it.burst.is_some_and(|burst| burst < SECOND);
        is_shallow && it.kind == Kind::Bucket && it.enforced_by == EnforcedBy::Provider
    })
}
