//! Errors for unexpected outcomes.

use crate::error::{Reason, WireError};
use weir_admission::{Outcome, TargetName};

/// The error of an outcome that does not answer the operation: a refusal, or the answer to another kind of
/// operation. `amounts` is the request field that holds the dimensions.
pub(super) fn error(outcome: Outcome, target: &TargetName, amounts: &str) -> WireError {
    let kind = match outcome {
        Outcome::Refused(refusal) => return WireError::from_refusal(refusal, target, amounts),
        Outcome::Admit(_) => "an ask",
        Outcome::Release(_) => "a release",
        Outcome::Cancel(_) => "a cancel",
        Outcome::Extend(_) => "an extension",
        Outcome::Report(_) => "a report",
        Outcome::Policy(_) => "a change of policy",
        Outcome::Unwoken => "a wake taken back",
        Outcome::Seeded => "a seed",
        Outcome::Resumed { .. } => "the end of a hold",
        Outcome::Upgraded => "an upgrade",
        Outcome::Renew(_) => "a renewal",
    };
    WireError::new(
        Reason::Internal,
        format!("the outcome is that of {kind}, which was not requested"),
    )
}
