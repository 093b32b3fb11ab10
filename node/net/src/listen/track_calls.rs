//! Marks connections as used once they call, and busy during calls.

use super::ConnectionHandle;
use futures::future::BoxFuture;
use std::task::{Context, Poll};
use tonic::body::Body;
use tower::{Layer, Service};

/// Tracks calls to this port's own services. A call to any other does not mark its connection.
#[derive(Clone, Copy, Debug)]
pub struct TrackCallsLayer {
    /// Paths of the services.
    pub own: &'static [&'static str],
}

/// See [`TrackCallsLayer`].
#[derive(Clone, Debug)]
pub struct TrackCalls<S> {
    inner: S,
    own: &'static [&'static str],
}

impl<S> Layer<S> for TrackCallsLayer {
    type Service = TrackCalls<S>;

    fn layer(&self, inner: S) -> TrackCalls<S> {
        TrackCalls {
            inner,
            own: self.own,
        }
    }
}

impl<S> Service<http::Request<Body>> for TrackCalls<S>
where
    S: Service<http::Request<Body>>,
    S::Future: Send + 'static,
{
    type Response = S::Response;
    type Error = S::Error;
    type Future = BoxFuture<'static, Result<S::Response, S::Error>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.inner.poll_ready(context)
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        let path = request.uri().path();
        let is_own = self.own.iter().any(|service| path.starts_with(service));
        let connection = request
            .extensions()
            .get::<ConnectionHandle>()
            .filter(|_| is_own);
        // What goes on after its answer has begun, a session for one, says so itself.
        let busy = connection.map(|connection| {
            connection.note_call();
            connection.busy()
        });
        let answer = self.inner.call(request);
        Box::pin(async move {
            let answer = answer.await;
            drop(busy);
            answer
        })
    }
}
