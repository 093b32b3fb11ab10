//! The requests of operators. Their answers are the messages of the schema ([`crate::wire`]), except for those about
//! tenants, ledgers and keys, which applications use too.
//!
//! There is one file for each subject. It adds the methods that send its requests to [`Client`].
//! A request about a target or a shard goes to that shard's leader, and most others to any node. The list of targets and the
//! usage history are put together from the answers of several nodes, and say which are missing.
//!
//! Operators wait for their answers, so the first tries have short timeouts, which get past a node that hangs, and the last
//! has a long one, which lets a slow cluster finish. Retries end after ten seconds. A try whose answer was lost may have
//! taken effect; each method says what its retry then reports.

pub(crate) mod access;
pub(crate) mod adjustments;
pub(crate) mod backup;
mod calls;
mod cluster;
mod gateways;
pub(crate) mod history;
pub(crate) mod keys;
pub(crate) mod ledger;
mod members;
mod replay;
mod targets;
pub(crate) mod tenant_lists;
pub(crate) mod tenants;

pub use self::targets::TargetList;

use crate::call::target_name;
use crate::limits::{ADMIN_FIRST_TIMEOUTS, ADMIN_TIMEOUT, LIST_PAGES_MAX, RETRY_MAX};
use crate::options::Timeout;
use crate::shared::Destination;
use crate::transport::connections::Try;
use crate::transport::failure::Failure;
use crate::transport::operator::{EncodedRequest, Opaque, OperatorRpc};
use crate::transport::rpc::{Rpc, Tried};
use crate::{Client, Error, wire};
use std::pin::Pin;
use tokio::task::JoinSet;
use tokio::time::Instant;

/// The answer to an operator's request, after all its tries.
type Answer<R> = Result<<R as OperatorRpc>::Answer, Error>;

impl Client {
    async fn ask_leader<R: OperatorRpc>(&self, target: &str, request: R) -> Answer<R> {
        self.ask(&leader_of(target)?, request).await
    }

    pub(crate) async fn ask_any_node<R: OperatorRpc>(&self, request: R) -> Answer<R> {
        self.ask(&Destination::Any, request).await
    }

    /// Asks a target's leader for the pages of a `list`, each with the `request` for its token. `read` takes a page, and
    /// returns the next token, which is empty at the end.
    async fn ask_for_pages<R: OperatorRpc>(
        &self,
        target: &str,
        list: &str,
        request: impl Fn(String) -> R,
        mut read: impl FnMut(R::Answer) -> String,
    ) -> Result<(), Error> {
        let mut token = String::new();
        for _ in 0..LIST_PAGES_MAX {
            token = read(self.ask_leader(target, request(token)).await?);
            if token.is_empty() {
                return Ok(());
            }
        }
        let message = format!("the pages of the {list} do not end");
        Err(Error::internal(message))
    }

    /// Sends a request once to each node, to all at the same time, so that those that hang cost one timeout together. Each
    /// answer comes after the id of its node.
    fn ask_each<R: Rpc>(
        &self,
        nodes: &[wire::NodeAddress],
        request: &R,
    ) -> JoinSet<(u64, Tried<R>)> {
        let ask = |node: &wire::NodeAddress| {
            let (shared, request) = (self.owner.shared.clone(), request.clone());
            let (id, address) = (node.node_id, node.address.as_str().into());
            async move {
                let at = Try::at(&address, ADMIN_TIMEOUT);
                (id, shared.send(None, at, &request).await)
            }
        };
        nodes.iter().map(ask).collect()
    }

    async fn ask<R: OperatorRpc>(&self, destination: &Destination, request: R) -> Answer<R> {
        let delivered = self.deliver_encoded(destination, request.encoded()).await;
        let answer = delivered.map_err(Failure::into_error)?;
        R::decode_answer(&answer).map_err(|status| Failure::of(&status).into_error())
    }

    /// Neither generic nor async, so that it is compiled only once.
    fn deliver_encoded<'a>(
        &'a self,
        destination: &'a Destination,
        request: EncodedRequest,
    ) -> Pin<Box<dyn Future<Output = Result<Opaque, Failure>> + Send + 'a>> {
        Box::pin(self.try_deliver(destination, request))
    }

    /// Like [`Client::ask`], for the few requests that are sent in a way of their own.
    pub(crate) async fn deliver<R: Rpc>(
        &self,
        destination: &Destination,
        request: R,
    ) -> Result<R::Answer, Error> {
        let delivered = self.try_deliver(destination, request).await;
        delivered.map_err(Failure::into_error)
    }

    async fn try_deliver<R: Rpc>(&self, destination: &Destination, request: R) -> Tried<R> {
        let shared = &self.owner.shared;
        let started = Instant::now();
        let until = started + RETRY_MAX;
        let deliver = |timeout, until, again| {
            let timeout = Timeout::Exactly(timeout);
            shared.deliver_on(destination, &request, timeout, until, again)
        };
        let mut again = false;
        for timeout in ADMIN_FIRST_TIMEOUTS {
            match deliver(timeout, Instant::now() + timeout, again).await {
                Ok(answer) => return Ok(answer),
                // No node has answered for the shard: try again with a longer timeout.
                Err(failure) if !failure.is_fault() => again |= failure.may_have_happened,
                Err(failure) => return Err(failure),
            }
        }
        let delivered = deliver(ADMIN_TIMEOUT, until, again);
        delivered.await.map_err(|mut failure| {
            if !failure.is_denial() {
                // The message is about the last try only; add how long all of them took.
                let tried_for = started.elapsed().as_secs_f64();
                failure.message = format!("{}; tried for {tried_for:.1} s", failure.message).into();
            }
            failure
        })
    }
}

/// The destination of a request about a target.
fn leader_of(target: &str) -> Result<Destination, Error> {
    target_name(target).map(Destination::Target)
}
