//! Conversion of cancels.

use crate::call;
use crate::convert::fields::Fields;
use crate::convert::{RequestContext, Violations, outcome};
use crate::error::WireError;
use crate::v1;
use weir_admission::{AskName, CancelOutcome, Outcome, TargetName, WorkerOutcome};

impl From<v1::CancelRequest> for call::Cancel {
    #[inline]
    fn from(message: v1::CancelRequest) -> call::Cancel {
        // Every field is named, so that a new one cannot be forgotten.
        let v1::CancelRequest {
            target,
            tenant,
            admission_id,
            attempt,
            ask,
        } = message;
        call::Cancel {
            target,
            tenant,
            admission_id,
            attempt,
            ask,
        }
    }
}

/// Reads a cancel.
///
/// # Errors
/// Every field that breaks a rule.
pub fn read(
    request: v1::CancelRequest,
    context: RequestContext<'_>,
) -> Result<AskName, Violations> {
    check(request.into(), context)
}

pub(crate) fn check(
    request: call::Cancel,
    context: RequestContext<'_>,
) -> Result<AskName, Violations> {
    let mut fields = Fields::new();
    let target = fields.name("target", &request.target);
    let tenant = fields.name("tenant", &request.tenant);
    let admission_id = fields.admission_id(request.admission_id);
    let attempt = fields.attempt(request.attempt);
    let ask = fields.ask(request.ask);
    let cancel = || {
        Some(AskName {
            target: target?,
            tenant: tenant?,
            principal: context.principal.clone(),
            admission_id: admission_id?,
            attempt,
            ask,
        })
    };
    fields.finish(cancel())
}

/// The response to a cancel at `target`.
///
/// # Errors
/// The refusal, if the rules refused the operation.
pub fn answer(outcome: Outcome, target: &TargetName) -> Result<v1::CancelResponse, WireError> {
    let Outcome::Worker(WorkerOutcome::Cancel(cancelled)) = outcome else {
        return Err(outcome::error(outcome, target, ""));
    };
    Ok(write(cancelled))
}

/// The response that tells the outcome of a cancel.
pub fn write(cancelled: CancelOutcome) -> v1::CancelResponse {
    let status = match cancelled {
        CancelOutcome::PlaceDropped => v1::CancelStatus::PlaceDropped,
        CancelOutcome::GrantRefunded => v1::CancelStatus::GrantRefunded,
        CancelOutcome::Nothing => v1::CancelStatus::Nothing,
        CancelOutcome::Stale => v1::CancelStatus::Stale,
    };
    v1::CancelResponse {
        status: status.into(),
    }
}
