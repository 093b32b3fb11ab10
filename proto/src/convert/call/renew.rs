//! Conversion of the leader's answers to the extensions of loans. An extension itself travels between nodes in its stored
//! form.

use crate::convert::admin::policy;
use crate::convert::fields::Fields;
use crate::convert::{Violations, amounts};
use crate::v1;
use weir_admission::limits::LIMITS_MAX;
use weir_admission::{Lent, RenewOutcome};

/// Converts the leader's answer.
pub fn write_response(outcome: &RenewOutcome) -> v1::RenewResponse {
    let (status, lent) = match outcome {
        RenewOutcome::Lent(lent) => (v1::RenewStatus::Lent, Some(lent)),
        RenewOutcome::Stale => (v1::RenewStatus::Stale, None),
        RenewOutcome::Full => (v1::RenewStatus::Full, None),
    };
    v1::RenewResponse {
        status: status.into(),
        lent: lent.map(|lent| v1::Lent {
            number: lent.number,
            size: amounts::write(&lent.size),
            kept: lent.kept.clone(),
            policy_version: lent.policy_version,
            policy: lent.policy.as_ref().map(policy::write),
        }),
    }
}

/// Reads the leader's answer.
///
/// # Errors
/// Every field that breaks a rule.
pub fn read_response(response: &v1::RenewResponse) -> Result<RenewOutcome, Violations> {
    let mut fields = Fields::new();
    match (response.status(), &response.lent) {
        (v1::RenewStatus::Lent, Some(lent)) => return read_lent(lent),
        (v1::RenewStatus::Stale, _) => return Ok(RenewOutcome::Stale),
        (v1::RenewStatus::Full, _) => return Ok(RenewOutcome::Full),
        (v1::RenewStatus::Lent, None) => fields.refuse("lent", "must be set"),
        (v1::RenewStatus::Unspecified, _) => fields.refuse("status", "must be a known status"),
    }
    fields.finish(None)
}

fn read_lent(lent: &v1::Lent) -> Result<RenewOutcome, Violations> {
    let mut fields = Fields::new();
    let size = amounts::read(&mut fields, "lent.size", &lent.size);
    if lent.kept.len() > LIMITS_MAX {
        fields.refuse(
            "lent.kept",
            &format!("must have at most {LIMITS_MAX} limits"),
        );
    }
    fields.enter("lent.policy.".into());
    let policy = lent
        .policy
        .as_ref()
        .map(|it| policy::read_into(&mut fields, it));
    Ok(RenewOutcome::Lent(Box::new(Lent {
        number: lent.number,
        size: fields.finish(size)?,
        kept: lent.kept.clone(),
        policy_version: lent.policy_version,
        policy,
    })))
}
