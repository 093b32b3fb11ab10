//! Serves a connection over HTTP/1.1 or 1.0.
//!
//! hyper parses and writes the messages. It has one timeout for both an idle connection and slow headers, misses a hang-up behind a
//! pipelined request, refuses without a body, and closes while the caller may still be sending. So it gets a `socket` that knows
//! what the connection is waiting for, and that this module keeps when hyper is done. The `bodies` of
//! requests and answers tell it when they end.

mod bodies;
mod socket;
#[cfg(test)]
mod tests;

use self::bodies::{Answer, Watched};
use self::socket::{End, Io, Socket};
use super::{Opened, Origin, Response, Secured, no_room};
use crate::frontend::http::{Failure, Request, is_probe, settles};
use crate::limits::{HTTP_HEAD_BYTES_MAX, HTTP_HEAD_WITHIN, HTTP_HEADERS_MAX, HTTP_LINGER};
use crate::telemetry::metrics::Metrics;
use http::header::CONNECTION;
use http::{HeaderValue, StatusCode};
use http_body::Body as _;
use hyper::body::Incoming;
use hyper::server::conn::http1::Builder;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use std::convert::Infallible;
use std::future::poll_fn;
use std::pin::pin;
use std::task::Poll;
use tokio::io::{AsyncWriteExt, copy, sink};
use tokio::time::{Instant, sleep_until, timeout};
use tokio_util::sync::CancellationToken;
use tonic::body::Body;
use weir_net::listen::last_words;

/// Answers the requests of a connection.
trait Serves: Sync {
    fn serve(&self, request: Box<Request>) -> impl Future<Output = Response> + Send;
}

/// A caller of the HTTP API.
struct Caller {
    origin: Origin,
    has_place: bool,
}

impl Serves for Caller {
    /// Serves a request. A connection without a place gets one answer, and can only probe or settle: the long polls that fill
    /// the node may wait for just that.
    async fn serve(&self, request: Box<Request>) -> Response {
        if self.has_place {
            return self.origin.serve_api(request).await;
        }
        let mut response = if settles(&request) || is_probe(&request) {
            Box::pin(self.origin.serve_api(request)).await
        } else {
            self.origin.connection.note_refusal();
            no_room().map(Body::new)
        };
        close_after(&mut response);
        response
    }
}

/// Resolves when the connection has ended.
pub(super) async fn serve(origin: Origin, io: Opened<Box<Secured>>, has_place: bool) {
    let caller = Caller { origin, has_place };
    let port = &caller.origin.port;
    converse(Socket::new(io), &caller, &port.closing, &port.api.metrics).await;
}

async fn converse<IO: Io>(
    socket: Socket<IO>,
    service: &impl Serves,
    closing: &CancellationToken,
    metrics: &Metrics,
) {
    let refusal = match exchange(&socket, service, closing).await {
        End::Gone => return,
        End::Closed => None,
        End::SlowHead => Some(too_slow()),
        End::Unreadable(error) => Some(unreadable(&error)),
    };
    let words = refusal.map(|it| last_words(it.respond(metrics)));
    Box::pin(close(socket, words.unwrap_or_default(), closing)).await;
}

/// Serves requests until either side has had enough. Returning drops the one in progress.
async fn exchange<IO: Io>(
    socket: &Socket<IO>,
    service: &impl Serves,
    closing: &CancellationToken,
) -> End {
    let answer = move |request: http::Request<Incoming>| {
        socket.begin(!request.body().is_end_stream());
        let request = Box::new(request.map(|body| Body::new(Watched(body, socket.clone()))));
        async move {
            let mut response = service.serve(request).await;
            if !socket.answer() {
                // The rest of the body is not read, and a caller that is not told would send its next request behind it.
                close_after(&mut response);
            }
            Ok::<_, Infallible>(response.map(|body| Answer(body, socket.clone())))
        }
    };
    let mut connection =
        pin!(builder().serve_connection(TokioIo::new(socket.clone()), service_fn(answer)));
    let mut closed = pin!(closing.cancelled());
    let mut is_closing = false;
    let mut timer = pin!(sleep_until(Instant::now() + HTTP_HEAD_WITHIN));
    poll_fn(|context| {
        // First, so that what came while this process stood still came in time, and is answered.
        let mut ended = connection.as_mut().poll(context);
        if ended.is_pending() && !is_closing && closed.as_mut().poll(context).is_ready() {
            is_closing = true;
            connection.as_mut().graceful_shutdown();
            ended = connection.as_mut().poll(context);
        }
        match ended {
            Poll::Ready(Ok(())) => Poll::Ready(End::Closed),
            Poll::Ready(Err(error)) if error.is_parse() => Poll::Ready(End::Unreadable(error)),
            Poll::Ready(Err(_)) => Poll::Ready(End::Gone),
            Poll::Pending => socket.poll_end(context, timer.as_mut()),
        }
    })
    .await
}

fn builder() -> Builder {
    let mut builder = Builder::new();
    builder
        .half_close(false)
        .header_read_timeout(None)
        .max_headers(HTTP_HEADERS_MAX)
        .max_header_size(HTTP_HEAD_BYTES_MAX as usize)
        .max_buf_size(HTTP_HEAD_BYTES_MAX as usize);
    builder
}

/// Says the last `words`, and reads until the caller closes. Closing with unread bytes resets the connection, and a caller that
/// is still sending would see the reset instead of its answer (RFC 9112, 9.6).
async fn close<IO: Io>(mut socket: Socket<IO>, words: Vec<u8>, closing: &CancellationToken) {
    let close = async {
        socket.part();
        socket.write_all(&words).await?;
        socket.shutdown().await?;
        // An idle caller notices the end only at its next request, and a node that stops does not wait for that.
        let mut nowhere = sink();
        let rest = closing.run_until_cancelled(copy(&mut socket, &mut nowhere));
        rest.await.transpose()
    };
    // The caller may be gone, or not listen.
    let _ = timeout(HTTP_LINGER, close).await;
}

fn close_after(response: &mut Response) {
    let close = HeaderValue::from_static("close");
    response.headers_mut().insert(CONNECTION, close);
}

fn too_slow() -> Failure {
    let detail = format!("the headers must arrive within {HTTP_HEAD_WITHIN:?}");
    Failure::new(StatusCode::REQUEST_TIMEOUT, "TOO_SLOW", detail)
}

fn unreadable(error: &hyper::Error) -> Failure {
    if error.is_parse_too_large() {
        let detail = format!(
            "a request may have {HTTP_HEADERS_MAX} headers, and {HTTP_HEAD_BYTES_MAX} bytes before its body; \
             have a proxy leave out its users' cookies"
        );
        let status = StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE;
        return Failure::new(status, "TOO_LARGE", detail);
    }
    Failure::malformed("request", &format!("is not valid HTTP/1.1: {error}"))
}
