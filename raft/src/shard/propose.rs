//! The result of a proposed batch.

use crate::NodeId;
use crate::types::{ForwardToLeader, WriteError, WriteResult};
use openraft::errors::ForwardReason;
use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::Sleep;
use weir_admission::planted::Bug;
use weir_admission::{Operation, Outcome, Settlement, Stamp};

/// A committed and applied batch.
#[derive(Debug)]
pub struct Committed {
    /// The index of the batch's log entry. Index and offset identify each grant in it.
    pub index: u64,
    /// The entry's stamp.
    pub stamp: Stamp,
    /// The operations, as they were applied.
    pub operations: Vec<Operation>,
    /// One outcome per operation.
    pub outcomes: Vec<Outcome>,
    /// The settlement of each operation that ended a grant, in the order of the outcomes.
    pub settlements: Vec<Option<Settlement>>,
}

/// Why a batch or a read failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    /// Another node leads, or no leader is known. Nothing happened.
    #[error("not the leader of this shard")]
    NotLeader {
        /// The leader, if known.
        leader: Option<NodeId>,
    },
    /// This node leads but has no contact with a quorum; the batch did not enter the log. Nothing happened.
    #[error("no quorum")]
    NoQuorum,
    /// The batch may have entered the log; its outcome is unknown.
    #[error("outcome unknown")]
    Unknown,
    /// The group has too much in flight. Nothing happened.
    #[error("too much in flight")]
    Overloaded,
    /// The batch is not a valid log entry: it is empty, has too many operations or bytes, or contains an operation
    /// that replicas would refuse. Nothing happened.
    #[error("not a batch: {0}")]
    NotABatch(String),
    /// The node is stopping. Nothing happened.
    #[error("node is stopping")]
    Stopped,
}

impl From<ForwardToLeader> for ProposeError {
    fn from(forward: ForwardToLeader) -> Self {
        match forward.reason {
            ForwardReason::LeaseExpired => ProposeError::NoQuorum,
            // The next leader does not lead yet, but is the right node to retry at.
            ForwardReason::NotLeader | ForwardReason::LeadershipTransfer => {
                ProposeError::NotLeader {
                    leader: forward.leader_id.map(NodeId),
                }
            }
        }
    }
}

/// A batch in flight. Resolves when it is applied here, when it is certain not to be, or, with
/// [`ProposeError::Unknown`], after a timeout. Dropping it does not cancel the batch.
#[derive(Debug)]
pub struct Pending {
    result: oneshot::Receiver<WriteResult>,
    deadline: Pin<Box<Sleep>>,
}

impl Pending {
    pub(crate) fn new(result: oneshot::Receiver<WriteResult>, within: Duration) -> Self {
        Self {
            result,
            deadline: Box::pin(tokio::time::sleep(within)),
        }
    }
}

impl Future for Pending {
    type Output = Result<Committed, ProposeError>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        if let Poll::Ready(result) = Pin::new(&mut self.result).poll(cx) {
            // The reply was dropped: the group's core ended with the batch in flight.
            return Poll::Ready(result.map_or(Err(ProposeError::Unknown), committed));
        }
        ready!(self.deadline.as_mut().poll(cx));
        if Bug::UnknownCalledRefused.is_planted() {
            return Poll::Ready(Err(ProposeError::NoQuorum));
        }
        Poll::Ready(Err(ProposeError::Unknown))
    }
}

fn committed(result: WriteResult) -> Result<Committed, ProposeError> {
    match result {
        Ok(response) => Ok(Committed {
            index: response.log_id.index,
            stamp: response.data.stamp,
            operations: response.data.operations,
            outcomes: response.data.outcomes,
            settlements: response.data.settlements,
        }),
        Err(WriteError::ForwardToLeader(forward)) => Err(forward.into()),
        // Another leader's log replaced ours, but may contain the entry as well.
        Err(WriteError::LogEntryDiscarded(_)) => Err(ProposeError::Unknown),
        // Neither can result from a batch.
        Err(WriteError::ChangeMembershipError(_) | WriteError::PreconditionFailed(_)) => {
            Err(ProposeError::Unknown)
        }
    }
}
