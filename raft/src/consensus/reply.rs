//! Returns the result of a log entry to its proposer.

use openraft::OptionalSend;
use openraft::raft::responder::Responder;
use tokio::sync::{OwnedSemaphorePermit, oneshot};

use crate::consensus::evidence::Proposed;
use crate::shard::proposals::Kept;
use crate::types::TypeConfig;

/// An entry's share of the in-flight limits, held until its result is known.
#[derive(Debug)]
pub(crate) struct InFlightPermit {
    pub(crate) _entry: OwnedSemaphorePermit,
    pub(crate) _bytes: OwnedSemaphorePermit,
    pub(crate) _proposal: Kept,
    pub(crate) _proposed: Proposed,
}

/// Sends a result to the proposer, if it still waits, and releases the entry's in-flight permits.
///
/// The permits belong to the reply and not to the proposer: the entry stays in flight even if its proposer gives
/// up.
#[derive(Debug)]
pub struct Reply<T> {
    to: oneshot::Sender<T>,
    permit: Option<InFlightPermit>,
}

impl<T> Reply<T> {
    pub(crate) fn new(permit: Option<InFlightPermit>) -> (Self, oneshot::Receiver<T>) {
        let (to, from) = oneshot::channel();
        (Self { to, permit }, from)
    }
}

impl<T: OptionalSend + 'static> Responder<TypeConfig, T> for Reply<T> {
    fn on_complete(self, result: T) {
        // First, so that the permits are free when the proposer gets the result.
        drop(self.permit);
        // The proposer may have timed out.
        drop(self.to.send(result));
    }
}
