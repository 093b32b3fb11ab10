//! Serves a connection over HTTP/2: gRPC calls, and requests of the HTTP API.

use super::{Opened, Origin, Secured};
use crate::limits::{
    BROKEN_CALLS_MAX, HTTP_HEAD_BYTES_MAX, HTTP2_WINDOW_BYTES, KEEPALIVE_INTERVAL,
    KEEPALIVE_TIMEOUT, PENDING_RESETS_MAX, STREAMS_PER_CONNECTION_MAX,
};
use crate::overload::{Stage, Turns};
use futures::FutureExt;
use futures::future::BoxFuture;
use hyper::body::Incoming;
use hyper::rt::Executor;
use hyper::server::conn::http2::Builder;
use hyper::service::Service;
use hyper_util::rt::{TokioIo, TokioTimer};
use std::convert::Infallible;
use std::pin::pin;
use std::sync::Arc;
use tonic::body::Body;
use weir_net::tls::present;

/// The released name of this module in log filters.
const LOG: &str = "weir_node::net::client_port::http2";

/// Resolves when the connection has ended. hyper drops the future of a request whose stream is reset.
pub(super) async fn serve(origin: Origin, io: Opened<Box<Secured>>) {
    let closing = origin.port.closing.clone();
    let streams = Streams(origin.port.api.shards.overload().turns().clone());
    let service = Both(Arc::new(origin));
    let connection = Builder::new(streams)
        .timer(TokioTimer::new())
        .max_concurrent_streams(STREAMS_PER_CONNECTION_MAX)
        .initial_stream_window_size(HTTP2_WINDOW_BYTES)
        .initial_connection_window_size(HTTP2_WINDOW_BYTES)
        .max_header_list_size(HTTP_HEAD_BYTES_MAX)
        .keep_alive_interval(KEEPALIVE_INTERVAL)
        .keep_alive_timeout(KEEPALIVE_TIMEOUT)
        .max_pending_accept_reset_streams(PENDING_RESETS_MAX)
        .max_local_error_reset_streams(BROKEN_CALLS_MAX)
        .serve_connection(TokioIo::new(io), service);
    let mut connection = pin!(connection);
    let ended = tokio::select! {
        biased;
        ended = connection.as_mut() => ended,
        () = closing.cancelled() => {
            connection.as_mut().graceful_shutdown();
            connection.await
        }
    };
    if let Err(error) = ended {
        tracing::debug!(target: LOG, %error, "a connection failed");
    }
}

/// Starts the task of each stream.
#[derive(Clone)]
struct Streams(Turns);

impl<F> Executor<F> for Streams
where
    F: Future + Send + 'static,
    F::Output: Send + 'static,
{
    fn execute(&self, stream: F) {
        let turns = self.0.clone();
        tokio::spawn(async move {
            turns.wait(Stage::Read).await;
            stream.await
        });
    }
}

/// Sorts the requests of a connection.
struct Both(Arc<Origin>);

impl Service<http::Request<Incoming>> for Both {
    type Response = http::Response<Body>;
    type Error = Infallible;
    /// Boxed, so that a gRPC call does not carry the future of a long poll.
    type Future = BoxFuture<'static, Result<Self::Response, Infallible>>;

    fn call(&self, request: http::Request<Incoming>) -> Self::Future {
        let (origin, mut request) = (self.0.clone(), request.map(Body::new));
        if !origin.port.grpc.takes(&request) {
            let request = Box::new(request);
            return async move { Ok(origin.serve_api(request).await) }.boxed();
        }
        let call = async move {
            let extensions = request.extensions_mut();
            if let Err(why) = present(&origin.connection, &origin.accepted, extensions) {
                return Ok(why.for_grpc());
            }
            Ok(origin.port.grpc.serve(&origin.port.api, request).await)
        };
        call.boxed()
    }
}
