//! What travels between nodes for a branch.

use crate::request::Answered;
use crate::request::error::internal;
use weir_admission::{DimensionName, Operation, Stamp, SystemOperation, TargetName};
use weir_proto::error::{Reason, WireError};
use weir_proto::peer::v1::CheckedOperation;
use weir_proto::stored::{decode_batch, encode_batch};
use weir_proto::v1::SessionAnswer;
use weir_proto::v1::session_answer::Answer;

/// An operation that a desk has checked, or that a branch has made.
#[derive(Clone, Debug)]
pub(crate) struct Checked {
    pub(crate) operation: Operation,
    /// With a release after a 429: the dimension that the provider named, for home's metrics.
    pub(crate) throttled: Option<DimensionName>,
}

impl From<Operation> for Checked {
    fn from(operation: Operation) -> Checked {
        Checked {
            operation,
            throttled: None,
        }
    }
}

impl Checked {
    pub(crate) fn target(&self) -> Result<&TargetName, WireError> {
        self.operation.target().ok_or_else(|| internal("no target"))
    }

    pub(super) fn write(&self) -> Result<CheckedOperation, WireError> {
        let batch = encode_batch(Stamp::ZERO, std::slice::from_ref(&self.operation));
        Ok(CheckedOperation {
            batch: batch.map_err(malformed)?,
            throttled_dimension: self.throttled.iter().map(|it| it.as_str()).collect(),
        })
    }

    /// # Errors
    /// `MALFORMED` unless it is one operation of a kind that branches send.
    pub(crate) fn read(message: &CheckedOperation) -> Result<Checked, WireError> {
        let (_, operations) = decode_batch(&message.batch).map_err(malformed)?;
        match <[Operation; 1]>::try_from(operations) {
            Ok(
                [
                    operation @ (Operation::Worker(_)
                    | Operation::System(SystemOperation::Renew(_))),
                ],
            ) => Ok(Checked {
                operation,
                throttled: DimensionName::new(&message.throttled_dimension).ok(),
            }),
            Ok(_) | Err(_) => Err(malformed("must hold one operation of a branch")),
        }
    }
}

fn malformed(why: impl std::fmt::Display) -> WireError {
    WireError::new(Reason::Malformed, format!("operation.batch: {why}"))
}

pub(crate) fn write_answer(answered: Answered) -> SessionAnswer {
    SessionAnswer {
        sequence: 0,
        answer: Some(answered.unwrap_or_else(|error| Answer::Error(error.to_session()))),
    }
}

pub(super) fn read_answer(answer: SessionAnswer) -> Answered {
    match answer.answer {
        Some(Answer::Error(error)) => {
            Err(WireError::from_session(error).unwrap_or_else(unreadable))
        }
        answer => answer.ok_or_else(unreadable),
    }
}

pub(super) fn unreadable() -> WireError {
    internal("this node cannot read the answer of another")
}
