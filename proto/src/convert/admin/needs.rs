//! Says what an operator's request needs newer rules for. Nodes and clients refuse it in the same words.

use weir_admission::limits::PRICED_VALUES_V4_MAX;
use weir_admission::{
    AdminOperation, CalendarUnit, Clearing, Operation, Policy, Rules, ScopedLimit,
};

/// The first half of the refusal of an operation, such as `prices and tiers need version 4 of the rules on all nodes`.
pub fn needs_rules(operation: &Operation) -> String {
    let needed = operation.rules_needed();
    let what = match operation {
        Operation::Admin(AdminOperation::PutPolicy(put)) => return policy_needs(&put.policy),
        Operation::Admin(AdminOperation::UpdateTenant(_)) if needed.sells_credit() => {
            vec!["billing days", "the caps of members"]
        }
        Operation::Admin(AdminOperation::AdjustTenant(_)) => vec!["adjustments"],
        Operation::Admin(AdminOperation::WalkTenant(walk)) => match walk.clearing {
            None => vec!["billing days"],
            Some(Clearing::Reset { .. }) => vec!["resets of all members"],
            Some(Clearing::Delete { .. }) => vec!["deletions of tenants"],
        },
        Operation::Admin(AdminOperation::ResetLimit(_)) => vec!["resets of whole limits"],
        Operation::Admin(AdminOperation::UpdateTenant(_)) => vec!["the terms of tenants"],
        Operation::Admin(AdminOperation::TakeLedger(_)) => vec!["ledgers"],
        Operation::Worker(_) if needed.routes_calls() => vec!["asks with upstreams"],
        Operation::Admin(AdminOperation::Resume(_) | AdminOperation::DeletePolicy(_))
        | Operation::Worker(_)
        | Operation::System(_) => added_by(needed),
    };
    sentence(&listed(&what), needed)
}

/// The first half of the refusal of a list of tenants, of their members or of their adjustments.
pub fn lists_need() -> String {
    sentence("lists of tenants, members and adjustments", Rules::V5)
}

/// The first half of the refusal of a policy, which names the keys that need newer rules.
pub fn policy_needs(policy: &Policy) -> String {
    sentence(&newest_keys(policy), policy.rules_needed())
}

/// The keys for which a policy needs its version of the rules, as a list in words.
pub fn newest_keys(policy: &Policy) -> String {
    let needed = policy.rules_needed();
    let used = if needed.introduces(Rules::has_accounts) {
        keys_of_accounts(policy)
    } else if needed.introduces(Rules::tells_estimates_apart) {
        keys_of_billing(policy)
    } else if needed.introduces(Rules::knows_askers) {
        vec!["overdrafts (overdraft)"]
    } else {
        Vec::new()
    };
    listed(&if used.is_empty() {
        added_by(needed)
    } else {
        used
    })
}

/// What a policy uses of version 4.
fn keys_of_accounts(policy: &Policy) -> Vec<&'static str> {
    let is_strict = policy.priorities.iter().any(|priority| priority.strict);
    that_are_used(&[
        (
            !policy.scoped_limits.is_empty(),
            "scoped limits (each, only, queue_max, enforce, fixed, slots)",
        ),
        (!policy.tiers.is_empty(), "tiers"),
        (is_strict, "strict priorities"),
        (policy.queue_max.is_some(), "bounded queues (queue_max)"),
        (!policy.prices.is_empty(), "prices"),
        (policy.provider.is_some(), "followed limits (provider)"),
        (!policy.prepaid, "bans on prepaid grants (prepaid)"),
    ])
}

/// What a policy uses of version 5.
fn keys_of_billing(policy: &Policy) -> Vec<&'static str> {
    let (limits, scoped) = (&policy.limits, &policy.scoped_limits);
    let reserves = (limits.iter().map(|it| (it.estimate, it.reserve_max)))
        .chain(scoped.iter().map(|it| (it.estimate, it.reserve_max)))
        .any(|keys| keys != (None, None));
    let inherits = (scoped.iter()).any(|it| it.inherits.is_some() || it.begins_empty);
    let has_many = (policy.prices.values()).any(|it| it.len() > PRICED_VALUES_V4_MAX);
    that_are_used(&[
        (
            !policy.price_details.is_empty(),
            "details of prices (extra, when, estimated)",
        ),
        (!policy.price_aliases.is_empty(), "aliases in prices"),
        (has_many, "prices for more than 4096 names"),
        (policy.use_stated_cost, "stated costs (use_stated_cost)"),
        (
            reserves,
            "estimates of single limits (estimate, reserve_max)",
        ),
        (inherits, "predecessors of limits (inherits)"),
        (
            scoped.iter().any(ScopedLimit::is_credit),
            "limits of credit (per = \"never\")",
        ),
        (
            scoped.iter().any(has_new_period),
            "weeks, quarters, years and first days (per, starts)",
        ),
        (
            scoped.iter().any(|it| it.refuse_with.is_some()),
            "statuses of refusals (refuse_with)",
        ),
        (
            scoped.iter().any(ScopedLimit::gives_notices),
            "notices (notify_at, notify_below)",
        ),
        (
            policy.ledger_label.is_some(),
            "labels in the ledger (ledger_label)",
        ),
        (!policy.upstreams.is_empty(), "upstreams"),
    ])
}

fn has_new_period(limit: &ScopedLimit) -> bool {
    let units = [
        CalendarUnit::Week,
        CalendarUnit::Quarter,
        CalendarUnit::Year,
    ];
    limit.calendar.is_some_and(|it| units.contains(&it))
        || limit.starts.is_some()
        || limit.follows_billing_day
}

fn that_are_used(keys: &[(bool, &'static str)]) -> Vec<&'static str> {
    keys.iter().filter(|it| it.0).map(|it| it.1).collect()
}

/// All that operators can use only from this version on.
fn added_by(rules: Rules) -> Vec<&'static str> {
    let resume = rules.introduces(Rules::resumes_targets).then_some("resume");
    Policy::keys_added_by(rules).chain(resume).collect()
}

fn listed(names: &[&str]) -> String {
    match names.split_last() {
        Some((last, others @ [_, ..])) => format!("{} and {last}", others.join(", ")),
        Some((_, [])) | None => names.concat(),
    }
}

fn sentence(what: &str, needed: Rules) -> String {
    format!("{what} need version {needed} of the rules on all nodes")
}
