//! Spellings under a policy with accounts: those of tenants, labels, upstreams, tiers and limits.
//!
//! Two spellings of a tenant or a label's value would have two accounts, and so twice the cap. Under such a policy they get
//! the spelling that it has, or else the composed one. Under other policies a name that is not listed stays as it is, as
//! in all releases.

use super::{known_spelling, peek};
use crate::shards::Shards;
use std::collections::BTreeSet;
use weir_admission::lean::IntoTree as _;
use weir_admission::{
    AdjustTenant, Admit, LabelName, LabelValue, Labels, LimitName, Operation, Policy, ResetLimit,
    TargetName, TenantName, TierName, UpdateTenant, Upstream, WorkerOperation,
};
use weir_proto::error::WireError;
use weir_proto::spelling::Spellings;

/// Normalizes the labels of an ask or a report, and the upstreams of an ask.
///
/// # Errors
/// As [`normalize`](super::normalize).
pub(crate) fn normalize_call(shards: &Shards, operation: &mut Operation) -> Result<(), WireError> {
    if let Operation::Worker(WorkerOperation::Admit(ask)) = operation {
        normalize_ask(shards, ask)
    } else if let Operation::Worker(WorkerOperation::Report(call)) = operation {
        normalize_labels(shards, &call.target, &mut call.labels)
    } else {
        Ok(())
    }
}

/// Normalizes the labels of an ask, and the upstreams that it lists or avoids.
///
/// # Errors
/// As [`normalize`](super::normalize).
pub(crate) fn normalize_ask(shards: &Shards, ask: &mut Admit) -> Result<(), WireError> {
    let target = &ask.target;
    normalize_labels(shards, target, &mut ask.labels)?;
    let Some(routing) = ask.routing.as_deref_mut() else {
        return Ok(());
    };
    if (routing.upstreams.iter().chain(&routing.avoid)).all(|it| it.as_str().is_ascii()) {
        return Ok(());
    }
    peek(shards, target, |state| {
        if let Some(policy) = state.policy(target) {
            routing.upstreams = upstreams_under(policy, &routing.upstreams);
            routing.avoid = upstreams_under(policy, &routing.avoid);
        }
    })
}

/// Upstreams as a policy spells them. Those that it lacks stay as they are.
fn upstreams_under(policy: &Policy, names: &BTreeSet<LabelValue>) -> BTreeSet<LabelValue> {
    let is_upstream = |text: &str| policy.upstreams.iter().any(|it| it.name.as_str() == text);
    let respelt = names.iter().map(|name| {
        let known = known_spelling(name.as_str(), is_upstream);
        let known = known.and_then(|known| LabelValue::new(&known).ok());
        known.unwrap_or_else(|| name.clone())
    });
    respelt.into_tree()
}

/// Normalizes the names and values of labels. If two names would become the same, all stay as they are.
///
/// # Errors
/// As [`normalize`](super::normalize).
pub(crate) fn normalize_labels(
    shards: &Shards,
    target: &TargetName,
    labels: &mut Labels,
) -> Result<(), WireError> {
    let list = labels.as_slice();
    if (list.iter()).all(|(name, value)| name.as_str().is_ascii() && value.as_str().is_ascii()) {
        return Ok(());
    }
    let respelt = peek(shards, target, |state| {
        let policy = state.policy(target).filter(|it| has_accounts(it))?;
        Labels::new(list.iter().map(|it| label(policy, it)).collect())
    })?;
    if let Some(respelt) = respelt {
        *labels = respelt;
    }
    Ok(())
}

/// Normalizes the tier, the limits, the members and the labels of an update.
///
/// # Errors
/// As [`normalize`](super::normalize).
pub(crate) fn normalize_update(
    shards: &Shards,
    update: &mut UpdateTenant,
) -> Result<(), WireError> {
    let target = update.target.clone();
    normalize_labels(shards, &target, &mut update.labels)?;
    peek(shards, &target, |state| {
        let Some(policy) = state.policy(&target) else {
            return;
        };
        let is_tier = |text: &str| policy.tiers.keys().any(|it| it.as_str() == text);
        if let Some(Some(tier)) = &mut update.tier
            && let Some(known) = known_spelling(tier.as_str(), is_tier)
            && let Ok(known) = TierName::new(&known)
        {
            *tier = known;
        }
        let limit = |name: &LimitName| limit_under(policy, name);
        update.caps = (update.caps.iter().map(|(name, cap)| (limit(name), *cap))).into_tree();
        update.reset = update.reset.iter().map(limit).into_tree();
        let value_caps = update.value_caps.iter().map(|((name, value), cap)| {
            let name = limit(name);
            let value = member_under(policy, &name, value);
            ((name, value), *cap)
        });
        update.value_caps = value_caps.into_tree();
    })
}

/// Normalizes the limits and the labels of an adjustment. If two spellings name one limit, their units add up.
///
/// # Errors
/// As [`normalize`](super::normalize).
pub(crate) fn normalize_adjustment(
    shards: &Shards,
    adjust: &mut AdjustTenant,
) -> Result<(), WireError> {
    let target = adjust.target.clone();
    normalize_labels(shards, &target, &mut adjust.labels)?;
    peek(shards, &target, |state| {
        let Some(policy) = state.policy(&target) else {
            return;
        };
        for (name, units) in std::mem::take(&mut adjust.add) {
            let sum = adjust.add.entry(limit_under(policy, &name)).or_default();
            *sum = sum.saturating_add(units);
        }
    })
}

/// Normalizes the limit of a reset.
///
/// # Errors
/// As [`normalize`](super::normalize).
pub(crate) fn normalize_reset(shards: &Shards, reset: &mut ResetLimit) -> Result<(), WireError> {
    let target = reset.target.clone();
    peek(shards, &target, |state| {
        if let Some(policy) = state.policy(&target) {
            reset.limit = limit_under(policy, &reset.limit);
        }
    })
}

/// A limit as a policy spells it.
fn limit_under(policy: &Policy, name: &LimitName) -> LimitName {
    let is_limit = |text: &str| {
        let scoped = policy.scoped_limits.iter().map(|it| &it.name);
        let mut names = scoped.chain(policy.limits.iter().map(|it| &it.name));
        names.any(|it| it.as_str() == text)
    };
    let known = known_spelling(name.as_str(), is_limit);
    let known = known.and_then(|known| LimitName::new(&known).ok());
    known.unwrap_or_else(|| name.clone())
}

/// A value of the label in a limit's `each`, in the spelling that calls get.
fn member_under(policy: &Policy, limit: &LimitName, value: &LabelValue) -> LabelValue {
    let limit = policy.scoped_limits.iter().find(|it| it.name == *limit);
    match limit.and_then(|it| it.member_label()) {
        Some(name) => label(policy, &(name.clone(), value.clone())).1,
        None => value.clone(),
    }
}

/// A tenant as a policy spells it.
pub(crate) fn tenant_under(policy: &Policy, name: &TenantName) -> TenantName {
    let stored = tenant(policy, name.as_str()).and_then(|it| TenantName::new(&it).ok());
    stored.unwrap_or_else(|| name.clone())
}

/// The spelling of a tenant under a policy; `None` if it stays as it is.
pub(super) fn tenant(policy: &Policy, name: &str) -> Option<String> {
    let has_cap = |text: &str| {
        let mut limits = policy.scoped_limits.iter();
        LabelValue::new(text).is_ok_and(|tenant| {
            limits.any(|it| is_each(&it.each, LabelName::TENANT) && it.caps.contains_key(&tenant))
        })
    };
    let is_known = |text: &str| {
        TenantName::new(text).is_ok_and(|tenant| {
            policy.tenant_weights.contains_key(&tenant)
                || policy.tiers.values().any(|tier| tier.contains(&tenant))
        }) || has_cap(text)
    };
    if has_accounts(policy) {
        known_or_composed(name, is_known).filter(|it| TenantName::new(it).is_ok())
    } else {
        known_spelling(name, is_known)
    }
}

fn label(policy: &Policy, (name, value): &(LabelName, LabelValue)) -> (LabelName, LabelValue) {
    let limits = || policy.scoped_limits.iter();
    let is_label = |text: &str| {
        let selectors = limits().flat_map(|it| it.only.keys().chain(&it.each));
        selectors
            .chain(policy.upstreams.iter().flat_map(|it| it.only.keys()))
            .chain(policy.priced_label())
            .chain(&policy.ledger_label)
            .any(|it| it.as_str() == text)
    };
    let known = known_spelling(name.as_str(), is_label).and_then(|it| LabelName::new(&it).ok());
    let name = known.unwrap_or_else(|| name.clone());
    let is_listed = |value: LabelValue| {
        (policy.prices.get(&name)).is_some_and(|prices| prices.contains_key(&value))
            || policy.price_aliases.contains_key(&value)
            || (policy.upstreams.iter()).any(|it| is_listed_by(it, &name, &value))
            || limits().any(|it| {
                it.only.get(&name).is_some_and(|only| only.contains(&value))
                    || (is_each(&it.each, name.as_str()) && it.caps.contains_key(&value))
            })
    };
    let is_value = |text: &str| LabelValue::new(text).is_ok_and(is_listed);
    let known =
        known_or_composed(value.as_str(), is_value).and_then(|it| LabelValue::new(&it).ok());
    (name, known.unwrap_or_else(|| value.clone()))
}

/// True if an upstream has this value of a label as its name, among its models, in its `only` or in its prices.
fn is_listed_by(upstream: &Upstream, name: &LabelName, value: &LabelValue) -> bool {
    let is_own = match name.as_str() {
        LabelName::PROVIDER => upstream.name == *value,
        LabelName::MODEL => upstream.models.contains(value),
        _ => false,
    };
    is_own
        || (upstream.only.get(name)).is_some_and(|only| only.contains(value))
        || (upstream.prices.get(name)).is_some_and(|prices| prices.contains_key(value))
        || upstream.price_aliases.contains_key(value)
}

fn known_or_composed(name: &str, is_known: impl Fn(&str) -> bool) -> Option<String> {
    known_spelling(name, is_known).or_else(|| Some(Spellings::of(name)?.composed))
}

fn is_each(each: &Option<LabelName>, name: &str) -> bool {
    each.as_ref().is_some_and(|each| each.as_str() == name)
}

fn has_accounts(policy: &Policy) -> bool {
    !policy.scoped_limits.is_empty() || !policy.prices.is_empty() || !policy.upstreams.is_empty()
}
