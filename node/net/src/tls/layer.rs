//! Applies a connection's verdict to each of its requests.

use super::port::Refusal;
use super::{Accepted, Presented};
use crate::listen::ConnectionHandle;
use futures::future::{Either, Ready, ok};
use http::{Extensions, Request, Response};
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};
use tonic::body::Body;
use tower::{Layer, Service};
use weir_proto::error::{Reason, WireError};
use weir_raft::Certified;

/// Refuses a request without reading it, or gives it the extensions [`ConnectionHandle`], [`Presented`], the caller's
/// IP address and, from a node, [`Certified`]. It is the outermost layer, so a refused connection counts as unused,
/// and is evicted first.
#[derive(Clone, Copy, Debug)]
pub struct PresentLayer;

/// The service that [`PresentLayer`] makes.
#[derive(Clone, Debug)]
pub struct Present<S>(S);

impl<S> Layer<S> for PresentLayer {
    type Service = Present<S>;

    fn layer(&self, inner: S) -> Present<S> {
        Present(inner)
    }
}

impl<S: Service<Request<Body>, Response = Response<Body>>> Service<Request<Body>> for Present<S> {
    type Response = S::Response;
    type Error = S::Error;
    type Future = Either<S::Future, Ready<Result<S::Response, S::Error>>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.0.poll_ready(context)
    }

    fn call(&mut self, mut request: Request<Body>) -> Self::Future {
        let extensions = request.extensions_mut();
        let presented = match extensions.remove::<(ConnectionHandle, Arc<OnceLock<Accepted>>)>() {
            Some((connection, accepted)) => present(&connection, &accepted, extensions),
            None => Err(Refusal::Unverified),
        };
        match presented {
            Ok(()) => Either::Left(self.0.call(request)),
            Err(why) => Either::Right(ok(why.for_grpc())),
        }
    }
}

/// Gives a request the extensions of its connection, or counts it as refused.
pub fn present(
    connection: &ConnectionHandle,
    accepted: &OnceLock<Accepted>,
    extensions: &mut Extensions,
) -> Result<(), Refusal> {
    let (verdict, address) = accepted.get().ok_or(Refusal::Unverified)?;
    let presented = verdict.as_ref().map_err(|refused| {
        refused.calls.inc();
        refused.why.clone()
    })?;
    if let Presented::Node(node) = presented {
        extensions.insert(Certified(*node));
    }
    if let Some(address) = address {
        extensions.insert(*address);
    }
    extensions.insert(connection.clone());
    extensions.insert(presented.clone());
    Ok(())
}

impl Refusal {
    /// The answer to a gRPC call.
    pub fn for_grpc(&self) -> Response<Body> {
        let error = WireError::new(Reason::Unauthenticated, self.to_string());
        error.to_status().into_http()
    }

    /// The words for a caller of the HTTP API, which has no option `ca`.
    pub fn for_http(&self) -> String {
        if *self == Refusal::Plain {
            return "this node requires TLS; use https://, and trust the certificate of the cluster's authority".into();
        }
        self.to_string()
    }
}
