//! Conversion of requests by operators: those that change targets, and those that read them.

use super::{accounts, policy, upstreams};
use crate::convert::fields::Fields;
use crate::convert::{RequestContext, Violations, amounts, outcome};
use crate::error::{Reason, WireError};
use crate::v1;
use weir_admission::limits::TARGETS_MAX;
use weir_admission::{
    AccountsView, AdminOutcome, LimitName, LimitUse, LoanView, Outcome, PolicyOutcome,
    PolicyVersion, PriorityUse, PutPolicy, ReportedWait, ShardId, TargetName, TargetView,
    TenantTable, Violation,
};

/// Reads a put.
///
/// # Errors
/// All invalid fields, including those of the policy. Unknown time zones are found only with the feature `zones`.
pub fn read_put(
    request: &v1::PutTargetRequest,
    context: RequestContext<'_>,
) -> Result<PutPolicy, Violations> {
    let mut fields = Fields::new();
    let target = fields.name("target", &request.target);
    let policy = match &request.policy {
        Some(policy) => {
            fields.enter("policy.".into());
            let policy = policy::read_into(&mut fields, policy);
            policy::check_depths(&mut fields, &policy);
            #[cfg(feature = "zones")]
            for violation in crate::zones::violations(&policy) {
                fields.refuse(&violation.field, &violation.description);
            }
            Some(policy)
        }
        None => {
            fields.refuse("policy", "must be set");
            None
        }
    };
    let expected_version = request.expected_version;
    let put = || {
        Some(PutPolicy {
            target: target?,
            principal: context.principal.clone(),
            policy: policy?,
            expected_version,
            drop_credit: request.drop_credit,
        })
    };
    fields.finish(put())
}

/// Reads the field `target` of a request that has no other name in it.
///
/// # Errors
/// The name is invalid.
pub fn read_name(target: &str) -> Result<TargetName, Violations> {
    let mut fields = Fields::new();
    let target = fields.name("target", target);
    fields.finish(target)
}

/// Converts the versions of a policy.
pub fn write_versions(versions: &[PolicyVersion]) -> v1::ListVersionsResponse {
    let write = |version: &PolicyVersion| v1::PolicyVersion {
        version: version.version,
        policy: Some(policy::write(&version.policy)),
        put_by: version.put_by.to_string(),
        age_us: version.age,
    };
    v1::ListVersionsResponse {
        versions: versions.iter().map(write).collect(),
    }
}

/// The response to a put of `target`.
///
/// # Errors
/// The refusal; a version conflict; the shard is full.
pub fn answer_put(
    outcome: Outcome,
    target: &TargetName,
) -> Result<v1::PutTargetResponse, WireError> {
    match policy_outcome(outcome, target)? {
        Changed::Put { version, changed } => Ok(v1::PutTargetResponse { version, changed }),
        Changed::Deleted => Err(mismatched("the outcome is that of a delete, not of a put")),
    }
}

/// The response to a delete of `target`.
///
/// # Errors
/// The refusal; a version conflict.
pub fn answer_delete(
    outcome: Outcome,
    target: &TargetName,
) -> Result<v1::DeleteTargetResponse, WireError> {
    match policy_outcome(outcome, target)? {
        Changed::Deleted => Ok(v1::DeleteTargetResponse {}),
        Changed::Put { .. } => Err(mismatched("the outcome is that of a put, not of a delete")),
    }
}

/// The error for an outcome that is not the one of the operation on `target`: its refusal, or else an internal error.
pub fn unexpected(outcome: Outcome, target: &TargetName) -> WireError {
    outcome::error(outcome, target, "")
}

enum Changed {
    Put { version: u64, changed: bool },
    Deleted,
}

fn policy_outcome(outcome: Outcome, target: &TargetName) -> Result<Changed, WireError> {
    let Outcome::Admin(AdminOutcome::Policy(outcome)) = outcome else {
        return Err(outcome::error(outcome, target, ""));
    };
    match outcome {
        PolicyOutcome::Put { version, changed } => Ok(Changed::Put { version, changed }),
        PolicyOutcome::Deleted => Ok(Changed::Deleted),
        PolicyOutcome::Conflict { version } => {
            let message = match version {
                0 => format!("target {target:?} has no policy"),
                _ => format!("version {version} of target {target:?} is in force"),
            };
            let error = WireError::new(Reason::VersionConflict, message);
            Err(WireError {
                version: Some(version),
                ..error
            })
        }
        PolicyOutcome::Full => Err(WireError::new(
            Reason::Full,
            format!(
                "the target's shard has {TARGETS_MAX} targets already; delete some, or use another pool, \
                 which is the part of the name before the first /"
            ),
        )),
        PolicyOutcome::HasCredit(limit) => Err(credit_at_stake(&limit, target)),
        PolicyOutcome::PeriodsFull => Err(accounts::full(TenantTable::Periods, target)),
        PolicyOutcome::Invalid { violation } => Err(invalid(&violation)),
    }
}

/// The refusal of a change after which no limit would go on with the balances of this one.
pub fn credit_at_stake(limit: &LimitName, target: &TargetName) -> WireError {
    let rule = format!(
        "must be true for a change that loses the credit in limit {limit:?} of target {target:?}; to keep it, keep a limit with \
         per = \"never\" and the same dimension and each"
    );
    WireError::about(Reason::Malformed, "drop_credit".into(), rule)
}

/// The error of a policy that passed the checks here but not those of the rules.
fn invalid(violation: &str) -> WireError {
    let (field, description) = violation.split_once(": ").unwrap_or(("", violation));
    let field = format!("policy.{field}");
    let error = WireError::new(Reason::Malformed, format!("{field} {description}"));
    WireError {
        violations: vec![Violation {
            field,
            description: description.into(),
        }],
        ..error
    }
}

fn mismatched(message: &str) -> WireError {
    WireError::new(Reason::Internal, message)
}

/// Converts a target.
pub fn write(view: &TargetView, ShardId(shard): ShardId) -> v1::Target {
    v1::Target {
        name: view.name.to_string(),
        version: view.version,
        policy: Some(policy::write(&view.policy)),
        shard,
        limits: view.limits.iter().map(write_limit).collect(),
        priorities: view.priorities.iter().map(write_priority).collect(),
        tenants: view.tenants,
        grants: view.grants,
        waiting: view.waiting,
        held_for_us: view.held_for,
        returns_percent: Some(view.returns_percent),
        reply_window_us: view.reply_window,
        reply_window_max_us: view.reply_window_max,
        loans: view.loans.iter().map(write_loan).collect(),
        accounts: has_accounts(view).then(|| accounts::write_view(&view.accounts)),
        provider_accounts: view
            .provider_accounts
            .iter()
            .map(super::providers::write)
            .collect(),
        waits: view.waits.iter().map(write_wait).collect(),
        upstreams: view.upstreams.iter().map(upstreams::write_use).collect(),
        weights: Vec::new(),
    }
}

/// The [weights](crate::weights) of a target's upstreams. It copies only the parts of the policy that they depend on.
pub fn write_weights(view: &TargetView<&weir_admission::Policy>) -> Vec<v1::UpstreamWeight> {
    let policy = weir_admission::Policy {
        upstreams: view.policy.upstreams.clone(),
        provider_limits: view.policy.provider_limits.clone(),
        ..Default::default()
    };
    let accounts = view.provider_accounts.iter();
    crate::weights::of(&v1::Target {
        policy: Some(policy::write(&policy)),
        provider_accounts: accounts.map(super::providers::write).collect(),
        upstreams: view.upstreams.iter().map(upstreams::write_use).collect(),
        ..v1::Target::default()
    })
}

fn write_wait(wait: &ReportedWait) -> v1::ReportedWait {
    v1::ReportedWait {
        principal: wait.principal.to_string(),
        model: accounts::text_of(wait.model.as_ref()),
        wait_us: wait.wait,
        age_us: wait.age,
    }
}

fn has_accounts(view: &TargetView) -> bool {
    view.accounts != AccountsView::default()
        || view.policy.queue_max.is_some()
        || view.policy.has_prices()
}

fn write_loan(loan: &LoanView) -> v1::Loan {
    v1::Loan {
        node_id: loan.branch.node,
        start: loan.branch.start,
        region: loan.region.to_string(),
        size: amounts::write(&loan.size),
        counts: loan.counts.clone(),
        silent_for_us: loan.silent_for,
        alone: loan.alone,
        ends_in_us: loan.ends_in,
    }
}

fn write_limit(limit: &LimitUse) -> v1::LimitUse {
    v1::LimitUse {
        name: limit.name.to_string(),
        used: limit.used,
        lent: limit.lent,
        cap: limit.cap,
        guard_us: limit.guard,
    }
}

fn write_priority(priority: &PriorityUse) -> v1::PriorityUse {
    v1::PriorityUse {
        name: priority.name.to_string(),
        waiting: priority.waiting,
        admitted: priority.admitted,
        deferred: priority.deferred,
        rejected: priority.rejected,
        throttled: priority.throttled,
        served_ns: priority.served_ns,
        here: priority.here,
        late: priority.late,
        late_unnamed: priority.late_unnamed,
    }
}
