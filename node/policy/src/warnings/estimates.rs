//! What is probably a mistake in how limits reserve. `limits` are always those with a cap of their own.

use crate::setting::is_budget;
use crate::upstream::followed_limits;
use weir_admission::DimensionName;
use weir_proto::v1 as wire;

/// Follows each remedy that names these keys. A file is checked without its cluster, whose level is thus unknown.
const NEEDS_LEVEL: &str =
    "if the cluster is still below feature level 5, run `weir ctl upgrade` first";

/// A sentence for each likely mistake.
pub(super) fn of(policy: &wire::Policy, limits: &[wire::ScopedLimit]) -> Vec<String> {
    let mut warnings = Vec::from_iter(of_target(policy, limits).map(str::to_owned));
    let enforced = || limits.iter().filter(|it| it.enforce != Some(false));
    // One warning of each sort is enough, since the same remedy suits all limits.
    let sorts = [soft_budget, whole_bound_in_budget, whole_bound_at_provider];
    for sort in sorts {
        let mut found = enforced().filter_map(|limit| Some((&limit.name, sort(limit, policy)?)));
        let first = found
            .next()
            .map(|(name, warning)| format!("limit {name:?}: {warning}; {NEEDS_LEVEL}"));
        let others = Vec::from_iter(found.map(|(name, _)| format!("{name:?}"))).join(", ");
        warnings.extend(first.map(|first| match others.as_str() {
            "" => first,
            _ => format!("{first} (likewise {others})"),
        }));
    }
    warnings.extend(limits.iter().filter_map(|it| overruled(it, policy, limits)));
    warnings.extend(enforced().filter_map(|it| beside_overdraft(it, limits)));
    warnings
}

fn reserves(limit: &wire::ScopedLimit, policy: &wire::Policy) -> bool {
    let own = Some(limit.estimate()).filter(|it| *it != wire::Estimate::Unspecified);
    limit.overdraft || own.unwrap_or(policy.estimate()) == wire::Estimate::Reserve
}

fn of_target(policy: &wire::Policy, limits: &[wire::ScopedLimit]) -> Option<&'static str> {
    let has_default = |limit: &wire::ScopedLimit| limit.estimate() != wire::Estimate::Learned;
    let all_reserve = policy.provider.is_none() && limits.iter().all(|it| reserves(it, policy));
    if policy.estimate() == wire::Estimate::Reserve && !limits.iter().any(has_default) {
        Some(
            "estimate = \"reserve\" has no effect, since no limit uses it: it is the default of limits with a cap, and \
             those that follow the provider count as its profile says",
        )
    } else {
        (policy.estimate_sigmas_milli.is_some() && all_reserve)
            .then_some("estimate_sigmas_milli has no effect with estimate = \"reserve\"")
    }
}

/// A policy that writes out `estimate = "learned"` has chosen that, and gets no warning.
fn soft_budget(limit: &wire::ScopedLimit, policy: &wire::Policy) -> Option<String> {
    let is_unset = [limit.estimate(), policy.estimate()] == [wire::Estimate::Unspecified; 2];
    let counts_use = limit.provider_counts() != wire::ProviderCounts::Reservation;
    (is_budget(limit, policy) && is_unset && counts_use && !limit.overdraft).then(|| {
        "calls that cost more than their learned estimates can overshoot this budget; set estimate = \"reserve\" and \
         reserve_max = \"$0.25\" in it for a firmer one, or estimate = \"learned\" to accept that"
            .into()
    })
}

fn is_unbounded(limit: &wire::ScopedLimit, policy: &wire::Policy) -> bool {
    reserves(limit, policy) && limit.reserve_max.is_none()
}

fn whole_bound_in_budget(limit: &wire::ScopedLimit, policy: &wire::Policy) -> Option<String> {
    (is_budget(limit, policy) && is_unbounded(limit, policy) && !limit.overdraft).then(|| {
        "a call reserves the price of its whole upper bound, which SDKs set to as much as 128,000 tokens, and is refused \
         unless that fits what is left; add reserve_max = \"$0.25\", or one as high as the cap if that is meant"
            .into()
    })
}

fn whole_bound_at_provider(limit: &wire::ScopedLimit, policy: &wire::Policy) -> Option<String> {
    let dimension = limit.dimension.as_str();
    let is_followed = [DimensionName::TOKENS, DimensionName::OUTPUT_TOKENS].contains(&dimension)
        || followed_limits(policy).any(|it| it.dimension == dimension);
    // A request has no upper bound, and a provider that counts reservations does so anyway.
    let has_range = dimension != DimensionName::REQUESTS
        && limit.provider_counts() != wire::ProviderCounts::Reservation;
    (policy.provider.is_some() && is_followed && has_range && is_unbounded(limit, policy)).then(|| {
        format!(
            "it reserves each call's whole upper bound of {dimension:?}, which the limits that follow the provider then \
             count too, so that few calls run at once; add a reserve_max, or set estimate = \"learned\" in this limit"
        )
    })
}

/// A reservation holds for a dimension, so one limit cannot opt out of that of another which counts all calls.
fn overruled(
    limit: &wire::ScopedLimit,
    policy: &wire::Policy,
    limits: &[wire::ScopedLimit],
) -> Option<String> {
    let is_wider =
        |other: &&wire::ScopedLimit| other.dimension == limit.dimension && other.only.is_empty();
    let mut others = limits
        .iter()
        .filter(|_| limit.estimate() == wire::Estimate::Learned);
    let other = others.find(|it| is_wider(it) && reserves(it, policy))?;
    Some(format!(
        "limit {:?}: estimate = \"learned\" has no effect, since limit {:?} makes all calls reserve {:?}",
        limit.name, other.name, limit.dimension
    ))
}

/// A limit with an overdraft makes calls reserve their whole upper bound in all limits of its dimension.
fn beside_overdraft(limit: &wire::ScopedLimit, limits: &[wire::ScopedLimit]) -> Option<String> {
    let is_fixed = limit.kind() == wire::ScopedKind::Fixed;
    let other = limits
        .iter()
        .find(|it| it.overdraft && it.dimension == limit.dimension)?;
    let remedy = match (is_fixed, limit.reserve_max) {
        (true, None) if limit.each.is_some() => "set overdraft = true in both",
        (true, Some(_)) => {
            "its reserve_max has no effect, so set overdraft = true in place of that and estimate"
        }
        (false, Some(_)) => "its reserve_max has no effect",
        (_, None) => return None,
    };
    (!limit.overdraft).then(|| {
        format!(
            "limit {:?} refuses a call unless its whole upper bound fits, which limit {:?} makes it reserve; {remedy}",
            limit.name, other.name
        )
    })
}
