//! Says what an operator's request needs newer rules for. Nodes and clients refuse it in the same words.

use weir_admission::{AdminOperation, Operation, Policy, Rules};

/// The first half of the refusal of an operation, such as `prices and tiers need version 4 of the rules on all nodes`.
pub fn needs_rules(operation: &Operation) -> String {
    let needed = operation.rules_needed();
    let what = match operation {
        Operation::Admin(AdminOperation::PutPolicy(put)) => return policy_needs(&put.policy),
        Operation::Admin(AdminOperation::UpdateTenant(_)) => vec!["the terms of tenants"],
        Operation::Admin(AdminOperation::TakeLedger(_)) => vec!["ledgers"],
        Operation::Admin(AdminOperation::Resume(_) | AdminOperation::DeletePolicy(_))
        | Operation::Worker(_)
        | Operation::System(_) => added_by(needed),
    };
    sentence(&listed(&what), needed)
}

/// The first half of the refusal of a policy, which names the keys that need newer rules.
pub fn policy_needs(policy: &Policy) -> String {
    sentence(&newest_keys(policy), policy.rules_needed())
}

/// The keys for which a policy needs its version of the rules, as a list in words.
pub fn newest_keys(policy: &Policy) -> String {
    let needed = policy.rules_needed();
    let is_strict = policy.priorities.iter().any(|priority| priority.strict);
    let of_version_4 = [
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
    ];
    let used = Vec::from_iter(of_version_4.iter().filter(|it| it.0).map(|it| it.1));
    if needed.introduces(Rules::has_accounts) && !used.is_empty() {
        listed(&used)
    } else {
        listed(&added_by(needed))
    }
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
