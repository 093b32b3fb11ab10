//! Serves an operator's request for the whole cluster, whichever node has received it.
//!
//! A method of [`Admin`] answers only for its own node. A gRPC client finds the right nodes itself, and puts their answers
//! together. For callers that cannot, such as those of the HTTP API, the [`Coordinator`] does both:
//!
//! - `relay` takes one call to the node that can serve it. All other parts make their calls through it, so each call is
//!   authorized, checked and audited by the node that serves it.
//! - `targets` lists the targets of all shards.
//! - `summaries` merges the pages that consoles poll from the answers of all `leaders`.
//! - `history` sums what all nodes have recorded, and keeps `recent` answers that were costly.
//! - `keys` makes a key with its budget.
//! - `policies` applies the targets of a policy file with the [planner](super::planner), replays them, and exports policies.
//!
//! Requests and answers travel encoded, as they do between nodes, so an answer that needs no merging is never decoded here.

mod history;
mod keys;
mod leaders;
mod policies;
mod recent;
mod relay;
mod summaries;
mod targets;

pub(crate) use self::relay::decode;

use super::Admin;
use crate::access::{Caller, Method};
use crate::error::internal;
use crate::limits::{OPERATOR_FORWARDS_MAX, TRANSLATE_INLINE_BYTES_MAX};
use crate::region::link::Peers;
use crate::shards::Shards;
use bytes::Bytes;
use futures::future::BoxFuture;
use prost::Message;
use std::time::Duration;
use tokio::sync::Semaphore;
use weir_proto::error::WireError;

/// Serves an encoded request of a method on this node, for a caller that waits for the given time, and returns the encoded
/// response. The gRPC frontend provides it, since it knows which method of [`Admin`] takes which message.
pub(crate) type ServeLocally = for<'a> fn(
    &'a Admin,
    &'a Caller,
    Method,
    Bytes,
    Duration,
) -> BoxFuture<'a, Result<Bytes, WireError>>;

/// Makes an operator's calls at the nodes that can serve them, and merges their answers. A node has one.
pub(crate) struct Coordinator {
    admin: Admin,
    serve_locally: ServeLocally,
    shards: Shards,
    peers: Peers,
    /// One permit for each call that is with another node.
    forwards: Semaphore,
    recent: history::RecentAnswers,
}

impl Coordinator {
    /// The coordinator of the node that has this `admin`, and reaches the other nodes through `peers`.
    pub(crate) fn new(admin: &Admin, peers: &Peers, serve_locally: ServeLocally) -> Coordinator {
        Coordinator {
            admin: admin.clone(),
            serve_locally,
            shards: admin.shards.clone(),
            peers: peers.clone(),
            forwards: Semaphore::new(OPERATOR_FORWARDS_MAX),
            recent: history::RecentAnswers::default(),
        }
    }

    /// Does `work` on a message of this `length` in bytes: at once if the message is short, and else on another thread.
    ///
    /// # Errors
    /// `INTERNAL` if that thread did not finish the work.
    pub(crate) async fn offload_if_long<T: Send + 'static>(
        &self,
        length: usize,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, WireError> {
        if length <= TRANSLATE_INLINE_BYTES_MAX {
            return Ok(work());
        }
        self.offload(work).await
    }

    /// Does `work` on another thread, where it does not hold up the workers' requests.
    ///
    /// # Errors
    /// `INTERNAL` if that thread did not finish the work.
    pub(crate) async fn offload<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, WireError> {
        let done = self.admin.threads().offload(move || Ok(work())).await;
        done.map_err(|error| internal(&error.to_string()))
    }
}

/// A message in the form in which the coordinator passes it on.
pub(crate) fn encoded(message: impl Message) -> Bytes {
    message.encode_to_vec().into()
}
