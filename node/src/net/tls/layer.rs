//! Applies a connection's verdict to each of its requests.

use super::{Accepted, Presented};
use crate::net::listen::ConnectionHandle;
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
pub(crate) struct PresentLayer;

/// The service that [`PresentLayer`] makes.
#[derive(Clone, Debug)]
pub(crate) struct Present<S>(S);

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
        match present(request.extensions_mut()) {
            Ok(()) => Either::Left(self.0.call(request)),
            Err(why) => {
                let refusal = WireError::new(Reason::Unauthenticated, why);
                Either::Right(ok(refusal.to_status().into_http()))
            }
        }
    }
}

fn present(extensions: &mut Extensions) -> Result<(), String> {
    let (connection, (verdict, address)) = extensions
        .remove::<(ConnectionHandle, Arc<OnceLock<Accepted>>)>()
        .and_then(|(connection, accepted)| Some((connection, accepted.get()?.clone())))
        .ok_or("the connection was not verified")?;
    let presented = verdict.map_err(|refused| {
        refused.calls.inc();
        refused.why.to_string()
    })?;
    if let Presented::Node(node) = presented {
        extensions.insert(Certified(node));
    }
    if let Some(address) = address {
        extensions.insert(address);
    }
    extensions.insert(connection);
    extensions.insert(presented);
    Ok(())
}
