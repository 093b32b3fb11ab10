//! Checks every call on the client port before a service sees it, and before its message is read.

use super::Access;
use super::credential::Credential;
use super::methods::Need;
use super::rights::Role;
use crate::metrics::Metrics;
use crate::shards::Shards;
use futures::future::{Either, Ready, ready};
use std::sync::Arc;
use std::task::{Context, Poll};
use tonic::body::Body;
use tower::{Layer, Service};
use weir_proto::error::{Reason, WireError};

/// Refuses a call, or gives it a [`Pass`](super::Pass).
#[derive(Clone)]
pub(crate) struct AccessLayer {
    access: Access,
    /// Counts the refusals.
    metrics: Arc<Metrics>,
}

impl AccessLayer {
    pub(crate) fn new(shards: &Shards, metrics: &Metrics) -> AccessLayer {
        let (access, metrics) = (shards.access().clone(), Arc::new(metrics.clone()));
        AccessLayer { access, metrics }
    }

    fn check(&self, request: &mut http::Request<Body>) -> Result<(), WireError> {
        let groups = &self.access.groups;
        let credential = Credential::of(request, groups.identity().node);
        let need = Need::of(request.uri().path());
        // An empty node knows no policy, and these methods would wait for its cluster and then act on it.
        if need.roles() == [Role::ClusterAdmin] && !groups.is_founded() {
            let message = "this node does not belong to a cluster yet; nothing happened";
            return Err(WireError::new(Reason::NoQuorum, message));
        }
        let verifier = self.access.verifier();
        if !verifier.exempts(&credential, need) {
            let pass = verifier.verify(credential, need)?;
            request.extensions_mut().insert(pass);
        }
        Ok(())
    }
}

/// See [`AccessLayer`].
#[derive(Clone)]
pub(crate) struct Checked<S> {
    inner: S,
    layer: AccessLayer,
}

impl<S> Layer<S> for AccessLayer {
    type Service = Checked<S>;

    fn layer(&self, inner: S) -> Checked<S> {
        let layer = self.clone();
        Checked { inner, layer }
    }
}

impl<S, B> Service<http::Request<Body>> for Checked<S>
where
    S: Service<http::Request<Body>, Response = http::Response<B>>,
    B: Default,
{
    type Response = S::Response;
    type Error = S::Error;
    type Future = Either<S::Future, Ready<Result<S::Response, S::Error>>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.inner.poll_ready(context)
    }

    fn call(&mut self, mut request: http::Request<Body>) -> Self::Future {
        match self.layer.check(&mut request) {
            Ok(()) => Either::Left(self.inner.call(request)),
            Err(error) => {
                // Not a warning: anyone who reaches the port could fill the log.
                tracing::debug!(method = request.uri().path(), %error, "call denied");
                self.layer.metrics.refused(error.reason.as_str());
                Either::Right(ready(Ok(error.to_status().into_http())))
            }
        }
    }
}
