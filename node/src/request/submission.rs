//! Valid operations on their way to a shard, and what the handler remembers of them meanwhile.

use super::Handler;
use super::batch::{Accepted, SubmitError};
use super::error::{internal, wire_error};
use super::wakes::ask_name;
use tokio::time::Instant;
use weir_admission::{AskName, DimensionName, Operation, ShardId, TargetName, WorkerOperation};
use weir_proto::error::WireError;

/// A valid operation as it passes between handler and branch, and between nodes.
#[derive(Clone, Debug)]
pub(crate) struct Checked {
    pub(crate) operation: Operation,
    /// With a release after a 429: the dimension that the provider named, for the leader's metrics.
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
    pub(super) fn new(operation: Operation, metadata: &Metadata) -> Checked {
        let throttled = metadata.throttled().cloned();
        Checked {
            operation,
            throttled,
        }
    }

    pub(crate) fn target(&self) -> Result<&TargetName, WireError> {
        self.operation.target().ok_or_else(|| internal("no target"))
    }
}

/// What the handler needs to know of an operation, beyond what returns from the log.
#[derive(Clone)]
pub(super) enum Metadata {
    Nothing,
    /// An ask whose caller wants to be woken. If that caller leaves early, the ask never returns.
    Wake(Box<AskName>),
    /// A release after a 429 in which the provider named this dimension. Only metrics use it.
    Throttled(DimensionName),
}

impl Metadata {
    pub(super) fn of(operation: &Operation, throttled: Option<DimensionName>) -> Metadata {
        if let Operation::Worker(WorkerOperation::Admit(ask)) = operation
            && ask.wake
        {
            return Metadata::Wake(Box::new(ask_name(ask)));
        }
        throttled.map_or(Metadata::Nothing, Metadata::Throttled)
    }

    pub(super) fn throttled(&self) -> Option<&DimensionName> {
        match self {
            Metadata::Throttled(dimension) => Some(dimension),
            Metadata::Nothing | Metadata::Wake(_) => None,
        }
    }
}

/// An operation that is authorized, normalized and checked.
pub(super) struct Prepared {
    pub(super) shard: ShardId,
    pub(super) operation: Operation,
    pub(super) metadata: Metadata,
}

/// Prepared operations of one shard, for one log entry.
#[derive(Clone)]
pub(super) struct Submission {
    pub(super) shard: ShardId,
    pub(super) operations: Vec<Operation>,
    /// One for each operation.
    pub(super) metadata: Vec<Metadata>,
}

impl Submission {
    pub(super) fn with_capacity(shard: ShardId, operations: usize) -> Submission {
        Submission {
            shard,
            operations: Vec::with_capacity(operations),
            metadata: Vec::with_capacity(operations),
        }
    }

    pub(super) fn push(&mut self, operation: Operation, metadata: Metadata) {
        self.operations.push(operation);
        self.metadata.push(metadata);
    }
}

impl From<Prepared> for Submission {
    fn from(prepared: Prepared) -> Submission {
        Submission {
            shard: prepared.shard,
            operations: vec![prepared.operation],
            metadata: vec![prepared.metadata],
        }
    }
}

/// What stays with the handler while a submission is decided.
pub(super) struct Pending {
    pub(super) shard: ShardId,
    pub(super) arrived: Instant,
    /// One for each operation.
    pub(super) metadata: Vec<Metadata>,
}

impl Handler {
    /// Hands a submission to its shard's batcher. If the queue is full, asks are refused, while operations that free
    /// capacity wait for room, even if their caller leaves meanwhile.
    pub(super) fn submit(
        &self,
        submission: Submission,
        arrived: Instant,
        deadline: Option<Instant>,
    ) -> Result<(Pending, Accepted), WireError> {
        let Submission {
            shard,
            operations,
            metadata,
        } = submission;
        let accepted = self.shards.accept(shard, operations, deadline);
        let pending = Pending {
            shard,
            arrived,
            metadata,
        };
        Ok((pending, accepted.map_err(|error| self.failure(error))?))
    }

    /// The error for operations that have no outcome.
    pub(super) fn failure(&self, error: SubmitError) -> WireError {
        wire_error(error, &self.shards)
    }
}
