//! Errors for unexpected outcomes.

use crate::error::{Reason, WireError};
use weir_admission::{Outcome, TargetName};

/// The error of an outcome that does not answer the operation: a refusal, or the answer to another kind of
/// operation. `amounts` is the request field that holds the dimensions.
pub(crate) fn error(outcome: Outcome, target: &TargetName, amounts: &str) -> WireError {
    match outcome {
        Outcome::Refused(refusal) => WireError::from_refusal(refusal, target, amounts),
        Outcome::Worker(_) | Outcome::Admin(_) | Outcome::System(_) => WireError::new(
            Reason::Internal,
            "the outcome is that of an operation which was not requested".to_owned(),
        ),
    }
}
