//! Adds the valid names to the refusal of an unknown one. The rules say only which name is wrong.

use super::normalize::peek;
use super::priority::{UNNAMED, only};
use crate::access::Caller;
use crate::error::malformed;
use crate::limits::{RETRY_HINT_MIN, SELECTED_NAMED_MAX, TARGETS_NAMED_MAX, TARGETS_SEARCHED_MAX};
use crate::shards::Shards;
use weir_admission::lean::LeanSort as _;
use weir_admission::{
    Admit, DimensionName, EnforcedBy, LabelName, Policy, Routing, ScopedKind, ScopedLimit,
    TargetName, TierName, Upstream, pool_of,
};
use weir_proto::error::{Reason, WireError};
use weir_text::plural::quoted;

/// Lists the priorities, dimensions or upstreams of the policy, if the ask was refused for one that it does not have.
pub(crate) fn list_in_policy(shards: &Shards, ask: &Admit, error: WireError) -> WireError {
    let lacks_upstream = error.violations.iter().any(|it| it.field == "upstreams");
    let routing = ask.routing.as_deref().filter(|_| lacks_upstream);
    let lacks_name = matches!(
        error.reason,
        Reason::PriorityUnknown | Reason::DimensionUnknown
    );
    if !lacks_name && routing.is_none() {
        return error;
    }
    let listed = peek(shards, &ask.target, |state| {
        let policy = state.policy(&ask.target)?;
        Some(match routing {
            Some(routing) => extended(error.clone(), &other_upstreams(ask, routing, policy)),
            None => with_policy(ask, policy, error.clone()),
        })
    });
    listed.ok().flatten().unwrap_or(error)
}

/// What to add to the refusal of a call that none of its upstreams is for. A call that is pinned cannot list another, so this also
/// says how to let it in where it is.
fn other_upstreams(ask: &Admit, routing: &Routing, policy: &Policy) -> String {
    let model = ask.labels.named(LabelName::MODEL);
    let of_model = policy.upstreams.iter().filter(|it| it.serves_model(model));
    let (serving, excluding): (Vec<&Upstream>, Vec<&Upstream>) =
        of_model.partition(|it| it.selects(&ask.priority, &ask.labels));
    let others = if serving.is_empty() {
        "no upstream serves this call".to_owned()
    } else {
        let names = quoted(serving.iter().map(|it| it.name.as_str()));
        format!("upstreams that serve this call: {names}")
    };
    let listed = excluding
        .into_iter()
        .find(|it| routing.upstreams.contains(&it.name));
    match listed.and_then(|it| exclusion(ask, it)) {
        Some(why) => format!(" ({why}; {others})"),
        None => format!(" ({others})"),
    }
}

/// Says which calls an upstream's `only` lets in, and how this one could be among them.
fn exclusion(ask: &Admit, upstream: &Upstream) -> Option<String> {
    let (label, values) = upstream.only.first_key_value()?;
    let own = match label.as_str() {
        LabelName::PRIORITY => Some(ask.priority.as_str()),
        _ => ask.labels.get(label).map(|it| it.as_str()),
    };
    let remedy = match own {
        Some(own) => format!("to send this call there, add {own:?} to its only in the policy"),
        None => "to send this call there, give it that label".to_owned(),
    };
    let named = quoted(values.iter().take(SELECTED_NAMED_MAX).map(|it| it.as_str()));
    let more = match values.len().saturating_sub(SELECTED_NAMED_MAX) {
        0 => String::new(),
        more => format!(" and {more} more"),
    };
    let (name, label) = (upstream.name.as_str(), label.as_str());
    Some(format!(
        "{name:?} takes only calls with the {label} {named}{more}; {remedy}"
    ))
}

fn with_policy(ask: &Admit, policy: &Policy, error: WireError) -> WireError {
    if error.reason == Reason::DimensionUnknown {
        let all = policy.dimensions();
        // Under prices, the cost in money follows from the others.
        let may_name = |name: &&str| !policy.has_prices() || *name != DimensionName::MICRO_USD;
        let dimensions = all.iter().map(DimensionName::as_str).filter(may_name);
        return extended(error, &format!(" (they count {})", quoted(dimensions)));
    }
    let priorities = quoted(policy.priorities.iter().map(|it| it.name.as_str()));
    if ask.priority.as_str() != UNNAMED {
        return extended(error, &format!(" (it has {priorities})"));
    }
    if only(policy).is_some() {
        // The policy was applied here between the check of the ask and its decision.
        return WireError::new(Reason::NotLeader, "the policy has just changed; ask again")
            .retry_after(RETRY_HINT_MIN);
    }
    let target = &ask.target;
    let rule = format!("must be given, since target {target:?} has several: {priorities}");
    malformed("priority", rule)
}

/// Lists the tiers of the policy, or its limits that a field may name, if a change of accounts was refused for that field.
pub(crate) fn list_for_update(shards: &Shards, target: &TargetName, error: WireError) -> WireError {
    let Some(field) = error.violations.first().map(|it| it.field.as_str()) else {
        return error;
    };
    let listed = peek(shards, target, |state| {
        let (what, names) = choices_for(state.policy(target)?, field)?;
        let names = quoted(names);
        let names = if names.is_empty() { "none" } else { &names };
        Some(format!(" ({what}: {names})"))
    });
    extended(error, &listed.ok().flatten().unwrap_or_default())
}

/// What a field of a change of accounts may name under a policy: in words, and one by one.
fn choices_for<'a>(policy: &'a Policy, field: &str) -> Option<(&'static str, Vec<&'a str>)> {
    const RESETTABLE: &str = "limits that can be reset";
    let scoped = |is_valid: fn(&ScopedLimit) -> bool| {
        let limits = policy.scoped_limits.iter().filter(|it| is_valid(it));
        Vec::from_iter(limits.map(|it| it.name.as_str()))
    };
    Some(match field {
        "tier" => (
            "its tiers",
            policy.tiers.keys().map(TierName::as_str).collect(),
        ),
        "caps" | "remove_caps" => ("such limits", scoped(|it| it.each.is_some())),
        "value_caps" => (
            "limits for members",
            scoped(|it| it.member_label().is_some()),
        ),
        "add" => (
            "such limits",
            scoped(|it| it.kind == ScopedKind::Fixed && it.is_quota()),
        ),
        "reset" => (
            RESETTABLE,
            scoped(|it| it.each.is_some() && it.is_resettable()),
        ),
        "limit" => {
            let mut names = scoped(|it| it.enforced_by == EnforcedBy::Us && it.is_resettable());
            let plain = policy
                .limits
                .iter()
                .filter(|it| it.enforced_by == EnforcedBy::Us);
            names.extend(plain.map(|it| it.name.as_str()));
            (RESETTABLE, names)
        }
        _ => return None,
    })
}

/// Names some targets that the caller may use, if its request was refused for an unknown one. Those of the same pool come
/// first. A node knows only the shards of which it has a replica.
pub(crate) fn list_targets(shards: &Shards, caller: &Caller, error: WireError) -> WireError {
    let resource = error.resource.as_deref();
    let wanted = resource
        .filter(|_| error.reason == Reason::TargetUnknown)
        .and_then(|it| TargetName::new(&it.name).ok());
    let Some(wanted) = wanted else {
        return error;
    };
    let mut names = some_targets(shards, &wanted);
    names.retain(|it| caller.sees(it.as_str()));
    names.lean_sort_by_key(|it| pool_of(it) != pool_of(&wanted));
    let named = quoted(names.iter().take(TARGETS_NAMED_MAX).map(TargetName::as_str));
    let known = match names.len() {
        0 => String::new(),
        _ => format!("; the targets include {named}"),
    };
    let commands = "; `weir ctl targets` lists all, and `weir ctl apply` creates one";
    extended(error, &format!("{known}{commands}"))
}

/// At most [`TARGETS_SEARCHED_MAX`] targets, beginning with the shard of `near`.
fn some_targets(shards: &Shards, near: &TargetName) -> Vec<TargetName> {
    let own = shards.shard_of(near);
    let others = shards.groups().all().filter(|it| it.shard() != own);
    let mut names = Vec::new();
    for group in shards.replica(own).into_iter().chain(others) {
        let room = TARGETS_SEARCHED_MAX - names.len();
        group.peek(|state| names.extend(state.target_names().take(room).cloned()));
    }
    names
}

/// Clients show the violations if there are any, and otherwise the message.
fn extended(mut error: WireError, text: &str) -> WireError {
    error.message.push_str(text);
    for violation in &mut error.violations {
        violation.description.push_str(text);
    }
    error
}
