//! Checks that the keys of a policy agree with each other. Each check returns or reports the rules that are broken.

use super::check::Report;
use crate::limits::{
    ALONE_PERIOD_MAX, ALONE_PERIOD_MIN, CAP_EXCEPTIONS_MAX, DIMENSIONS_MAX, LIMITS_MAX,
    POLICY_ENTRIES_BYTES_MAX, TIER_TENANTS_MAX, TIERS_MAX,
};
use crate::{
    Blocks, DimensionName, Estimate, LabelName, LabelValue, Limit, Policy, Priority, TierName,
    WhenFull,
};
use std::collections::BTreeSet;

pub(super) fn strict_ones_first(policy: &Policy) -> Option<String> {
    let is_in_order = policy
        .priorities
        .is_sorted_by_key(|priority| !priority.strict);
    (!is_in_order).then(|| "must list strict priorities before the others".into())
}

pub(super) fn has_no_weight(priority: &Priority) -> Option<String> {
    (priority.strict && priority.weight > 1)
        .then(|| "excludes a weight; remove one of the two".into())
}

pub(super) fn is_strict(priority: &Priority) -> Option<String> {
    (priority.starvation_limit.is_some() && !priority.strict).then(|| "needs strict = true".into())
}

pub(super) fn has_a_bound(policy: &Policy) -> Option<String> {
    let has_places = policy.queue_max.is_some_and(|max| max > 0);
    (policy.when_full != WhenFull::Refuse && !has_places)
        .then(|| "needs a queue_max above 0".into())
}

pub(super) fn limits_few_dimensions(policy: &Policy) -> Option<String> {
    if policy.limits.is_empty() && policy.scoped_limits.is_empty() && policy.provider.is_none() {
        return Some(format!("must have 1 to {LIMITS_MAX} limits, has 0"));
    }
    let dimensions = policy.dimensions().len();
    (dimensions > DIMENSIONS_MAX)
        .then(|| format!("must name at most {DIMENSIONS_MAX} dimensions, has {dimensions}"))
}

pub(super) fn burst_within_period(limit: &Limit) -> Option<String> {
    (limit.burst? > limit.per).then(|| "must be at most per_us".into())
}

pub(super) fn can_go_on_alone(policy: &Policy) -> Vec<String> {
    let mut broken = Vec::new();
    if policy.alone_for == 0 {
        return broken;
    }
    if policy.blocks != Blocks::On {
        broken.push("needs blocks".into());
    } else if !policy.lends_blocks() {
        broken.push("excludes scoped limits, strict priorities, queue_max, prices, a provider and a limit's own estimate, which only the leader can decide".into());
    }
    let periods = ALONE_PERIOD_MIN..=ALONE_PERIOD_MAX;
    let suits = |limit: &Limit| limit.kind.allows_going_alone() && periods.contains(&limit.per);
    if !policy.limits.iter().all(suits) {
        broken.push(format!(
            "needs only sliding limits, over {ALONE_PERIOD_MIN} microseconds to {ALONE_PERIOD_MAX} microseconds"
        ));
    }
    broken
}

pub(super) fn check_tiers(policy: &Policy) -> Option<String> {
    let mut seen = BTreeSet::new();
    let mut tenants = policy.tiers.values().flatten();
    if let Some(twice) = tenants.find(|tenant| !seen.insert(*tenant)) {
        return Some(format!(
            "must have each tenant in one tier, {twice:?} is in two"
        ));
    }
    (policy.tiers.len() > TIERS_MAX || seen.len() > TIER_TENANTS_MAX).then(|| {
        format!("must have at most {TIERS_MAX} tiers and {TIER_TENANTS_MAX} tenants; give others their tiers with weir ctl tenant")
    })
}

/// Checks that the scoped limits agree with the rest of the policy.
pub(super) fn check_together(policy: &Policy, report: &mut Report<'_>) {
    let is_priority = |value: &LabelValue| {
        policy
            .priorities
            .iter()
            .any(|it| it.name.as_str() == value.as_str())
    };
    let mut exceptions = 0usize;
    for (i, limit) in policy.scoped_limits.iter().enumerate() {
        let mut refuse = |key, rule| report.refuse(format_args!("scoped_limits[{i}].{key}"), rule);
        if policy.limits.iter().any(|other| other.name == limit.name) {
            refuse(
                "name",
                format!(
                    "must be unique, {:?} appears twice (the default is the dimension)",
                    limit.name
                ),
            );
        }
        if let Some(tier) = limit
            .tier_caps
            .keys()
            .find(|tier| !policy.tiers.contains_key(tier))
        {
            refuse(
                "tier_caps",
                format!("names the tier {tier:?}; add it to the target's tiers, even if empty"),
            );
        }
        let priorities = limit
            .selector()
            .filter(|(label, _)| label.as_str() == LabelName::PRIORITY);
        if let Some(unknown) =
            priorities.and_then(|(_, values)| values.iter().find(|it| !is_priority(it)))
        {
            refuse(
                "only",
                format!("names the priority {unknown:?}, which the target does not have"),
            );
        }
        exceptions = exceptions.saturating_add(limit.caps.len());
        if exceptions > CAP_EXCEPTIONS_MAX && !limit.caps.is_empty() {
            refuse(
                "caps",
                format!(
                    "must be at most {CAP_EXCEPTIONS_MAX} in all limits; set others with weir ctl tenant"
                ),
            );
        }
    }
    check_reserve_max(policy, report);
    // The released keys alone always fit.
    if policy.scoped_entry_bytes() > 0 && policy.entry_bytes() > POLICY_ENTRIES_BYTES_MAX {
        let rule = format!(
            "must take at most {POLICY_ENTRIES_BYTES_MAX} bytes together with tiers, prices and tenant_weights; use fewer or shorter names"
        );
        let is_for_upstreams = policy.upstream_bytes() > POLICY_ENTRIES_BYTES_MAX / 2;
        let key = if is_for_upstreams {
            "upstreams"
        } else {
            "scoped_limits"
        };
        report.refuse(key, rule);
    }
}

fn check_reserve_max(policy: &Policy, report: &mut Report<'_>) {
    let plain = policy.limits.iter().map(|it| (it.estimate, it.reserve_max));
    let scoped = (policy.scoped_limits.iter()).map(|it| (it.estimate, it.reserve_max));
    let all = (plain.enumerate().map(|it| ("limits", it)))
        .chain(scoped.enumerate().map(|it| ("scoped_limits", it)));
    for (list, (i, (estimate, reserve_max))) in all {
        if reserve_max.is_some() && estimate.unwrap_or(policy.estimate) != Estimate::Reserve {
            let rule = "needs estimate = \"reserve\"".to_owned();
            report.refuse(format_args!("{list}[{i}].reserve_max"), rule);
        }
    }
}

/// Bytes of an entry beside its name: a length, and a number at its widest.
const ENTRY_BYTES: usize = 12;

fn bytes_of<'a>(names: impl Iterator<Item = &'a str>) -> usize {
    names.fold(0, |sum, name| {
        sum.saturating_add(name.len()).saturating_add(ENTRY_BYTES)
    })
}

impl Policy {
    fn entry_bytes(&self) -> usize {
        let weights = bytes_of(self.tenant_weights.keys().map(|name| name.as_str()));
        weights.saturating_add(self.scoped_entry_bytes())
    }

    /// Bytes of the entries in tiers, caps, selectors and prices, and of the upstreams.
    pub(super) fn scoped_entry_bytes(&self) -> usize {
        let tiers = self.tiers.values().flatten().map(|name| name.as_str());
        let limits = self.scoped_limits.iter().flat_map(|limit| {
            let values = limit.caps.keys().chain(limit.only.values().flatten());
            values
                .map(LabelValue::as_str)
                .chain(limit.tier_caps.keys().map(TierName::as_str))
        });
        let prices = self.prices.values().flatten().flat_map(|(value, prices)| {
            prices
                .keys()
                .map(DimensionName::as_str)
                .chain([value.as_str()])
        });
        let models = self.provider_limits.iter();
        let models = models.flat_map(|limit| limit.only.values().flatten().map(LabelValue::as_str));
        let entries = bytes_of(tiers.chain(limits).chain(prices).chain(models));
        (entries.saturating_add(self.price_detail_bytes())).saturating_add(self.upstream_bytes())
    }
}
