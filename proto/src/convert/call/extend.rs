//! Conversion of grant extensions.

use crate::call;
use crate::convert::fields::Fields;
use crate::convert::{RequestContext, Violations, grant, outcome};
use crate::error::WireError;
use crate::v1;
use weir_admission::{Extend, ExtendOutcome, Outcome, TargetName, WorkerOutcome};

impl From<v1::ExtendRequest> for call::Extend {
    #[inline]
    fn from(message: v1::ExtendRequest) -> call::Extend {
        // Every field is named, so that a new one cannot be forgotten.
        let v1::ExtendRequest {
            target,
            grant,
            sent_late_us,
        } = message;
        call::Extend {
            target,
            grant: grant.map(Into::into),
            sent_late_us,
        }
    }
}

/// Reads an extension.
///
/// # Errors
/// Every field that breaks a rule.
pub fn read(
    request: &v1::ExtendRequest,
    context: RequestContext<'_>,
) -> Result<Extend, Violations> {
    check(&request.clone().into(), context)
}

pub(crate) fn check(
    request: &call::Extend,
    context: RequestContext<'_>,
) -> Result<Extend, Violations> {
    let mut fields = Fields::new();
    let target = fields.name("target", &request.target);
    let grant = grant::read(&mut fields, request.grant, target.as_ref(), context.shards);
    let sent_late = fields.optional_duration("sent_late_us", request.sent_late_us);
    let extend = || {
        Some(Extend {
            target: target?,
            principal: context.principal.clone(),
            grant: grant?,
            sent_late,
        })
    };
    fields.finish(extend())
}

/// The response to an extension at `target`.
///
/// # Errors
/// The refusal, if the rules refused the operation.
pub fn answer(outcome: Outcome, target: &TargetName) -> Result<v1::ExtendResponse, WireError> {
    let Outcome::Worker(WorkerOutcome::Extend(extended)) = outcome else {
        return Err(outcome::error(outcome, target, ""));
    };
    Ok(write(extended))
}

/// The response that tells the outcome of an extension.
pub fn write(extended: ExtendOutcome) -> v1::ExtendResponse {
    let (status, expires_in_us) = match extended {
        ExtendOutcome::Extended { expires_in } => (v1::ExtendStatus::Extended, expires_in),
        ExtendOutcome::Ended => (v1::ExtendStatus::Ended, 0),
        ExtendOutcome::Unknown => (v1::ExtendStatus::Unknown, 0),
    };
    v1::ExtendResponse {
        status: status.into(),
        expires_in_us,
    }
}
