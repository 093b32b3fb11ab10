//! Serves HTTP/1.1 on one connection, and ends it in the way that tells its caller the truth.

use super::socket::Socket;
use super::watch::{LazyTimer, Wait, Watch};
use super::{http2, probes};
use crate::call;
use crate::config::{Api, Bounds};
use crate::limits::{HEAD_BYTES_MAX, HEADERS_MAX, IDLE_MAX, LINGER_MAX, LINGER_SILENCE};
use crate::refusal::{Cause, Refusal};
use crate::relay::{Content, Reply};
use crate::shared::Worker;
use futures::FutureExt;
use http::header::CONNECTION;
use http::{HeaderValue, Request, Response};
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use std::convert::Infallible;
use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::task::{Poll, ready};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::timeout;
use weir_net::listen::{BusyGuard, Connection, ConnectionHandle, last_words};

/// The port that a connection has come to.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Port {
    Callers,
    Admin,
}

/// A request as its connection sees it. It lasts until the answer has been handed to the socket.
pub(crate) struct OpenRequest {
    watch: Arc<Watch>,
    handle: ConnectionHandle,
    busy: Option<BusyGuard>,
}

impl OpenRequest {
    pub(super) fn new(watch: Arc<Watch>, handle: ConnectionHandle) -> OpenRequest {
        watch.begin_request();
        OpenRequest {
            watch,
            handle,
            busy: None,
        }
    }

    /// Protects the connection from eviction. Those that have never shown a valid key are the first to go.
    pub(crate) fn note_valid_key(&mut self) {
        self.handle.note_call();
        self.busy = Some(self.handle.busy());
    }

    pub(crate) fn note_unknown_key(&self) {
        self.watch.has_shown_unknown_key.store(true, Relaxed);
    }

    pub(crate) fn has_shown_unknown_key(&self) -> bool {
        self.watch.has_shown_unknown_key.load(Relaxed)
    }

    /// Makes this request the connection's last, and throws the rest of its body away after the answer.
    pub(crate) fn note_unread_body(&self) {
        self.watch.has_unread_body.store(true, Relaxed);
    }

    /// Says that only the connection's end will show where the answer ends, so that any other end has to be a reset.
    pub(crate) fn note_unframed_answer(&self) {
        self.watch.must_reset.store(true, Relaxed);
    }

    /// Ends the connection once what has been passed on is written. Only the connection's own task may call it.
    pub(crate) fn abort(&self) {
        self.watch.must_abort.store(true, Relaxed);
    }
}

impl Drop for OpenRequest {
    fn drop(&mut self) {
        self.watch.end_request();
    }
}

/// Why a connection ends.
enum End {
    /// All answers are whole.
    Finished,
    /// A request could not be parsed, and hyper has said so.
    Malformed,
    /// The connection has begun with the preface of HTTP/2.
    Http2,
    HeadTooSlow,
    ReaderTooSlow,
    Broken,
}

/// Serves a connection until it ends.
pub(super) async fn serve(io: Connection<Socket>, worker: &Arc<Worker>, port: Port) {
    let (watch, handle) = (io.get_ref().watch.clone(), io.handle().clone());
    let service = service_fn(|request| {
        let open = OpenRequest::new(watch.clone(), handle.clone());
        Box::pin(answer(worker.clone(), port, open, request))
    });
    let mut http = http1::Builder::new()
        .max_buf_size(HEAD_BYTES_MAX)
        .max_header_size(HEAD_BYTES_MAX)
        .max_headers(HEADERS_MAX)
        // That timeout would also end idle connections, and without a 408.
        .header_read_timeout(None)
        .serve_connection(TokioIo::new(io.without_preface_timeout()), service);
    let mut closing = pin!(worker.closing.cancelled().fuse());
    let (mut timer, mut last_wait) = (LazyTimer::new(IDLE_MAX), None);
    let end = poll_fn(|cx| {
        if let Poll::Ready(served) = http.poll_without_shutdown(cx) {
            return Poll::Ready(match served {
                Ok(()) => End::Finished,
                Err(error) if error.is_parse_version_h2() => End::Http2,
                Err(error) if error.is_parse() => End::Malformed,
                Err(_) => End::Broken,
            });
        }
        if port == Port::Callers && closing.as_mut().poll(cx).is_ready() {
            Pin::new(&mut http).graceful_shutdown();
            cx.waker().wake_by_ref();
        }
        let wait = watch.wait();
        if wait == Wait::Call && watch.must_abort.load(Relaxed) {
            return Poll::Ready(End::Broken);
        }
        if last_wait.replace(wait) != Some(wait) {
            timer.set(time_for(wait, &worker.shared.config().bounds));
        }
        ready!(timer.poll(cx));
        Poll::Ready(match wait {
            Wait::FirstRequest | Wait::Request(_) | Wait::Call => End::Finished,
            Wait::Head(_) => End::HeadTooSlow,
            Wait::Reader(_) => End::ReaderTooSlow,
        })
    })
    .await;
    // This drops the call, if there still is one.
    let http1::Parts { io, read_buf, .. } = http.into_parts();
    let io = io.into_inner();
    // Boxed, so that an open connection has no room for these.
    if matches!(end, End::Http2) {
        let (reader, writer) = tokio::io::split(io);
        let io = tokio::io::join(std::io::Cursor::new(read_buf).chain(reader), writer);
        return Box::pin(http2::serve(io, (watch, handle), worker, port)).await;
    }
    Box::pin(close(io, end, worker)).await;
}

fn time_for(wait: Wait, bounds: &Bounds) -> Option<Duration> {
    match wait {
        Wait::FirstRequest | Wait::Head(_) => Some(bounds.head_timeout),
        Wait::Request(_) => Some(IDLE_MAX),
        Wait::Call => None,
        Wait::Reader(_) => Some(bounds.reader_silence),
    }
}

async fn answer(
    worker: Arc<Worker>,
    port: Port,
    open: OpenRequest,
    request: Request<Incoming>,
) -> Result<Response<Reply>, Infallible> {
    let watch = open.watch.clone();
    let mut response = match probes::answer(&worker.shared, port, &request) {
        Some(response) => response.map(|it| Reply::new(Content::Whole(it), None, open)),
        None => call::answer(&worker, open, request).await,
    };
    if watch.has_unread_body.load(Relaxed) || worker.shared.stages.draining.is_cancelled() {
        (response.headers_mut()).insert(CONNECTION, HeaderValue::from_static("close"));
    }
    Ok(response)
}

async fn close(mut io: Connection<Socket>, end: End, worker: &Worker) {
    let watch = io.get_ref().watch.clone();
    let (words, lingers) = match end {
        End::Finished => (Vec::new(), watch.has_unread_body.load(Relaxed)),
        End::Malformed => (Vec::new(), true),
        End::HeadTooSlow => (head_too_slow(worker), true),
        // The system would otherwise keep what is unread for minutes.
        End::ReaderTooSlow => return watch.must_reset.store(true, Relaxed),
        End::Broken | End::Http2 => return,
    };
    watch.must_reset.store(false, Relaxed);
    let finish = async {
        io.write_all(&words).await?;
        io.shutdown().await
    };
    if matches!(timeout(LINGER_SILENCE, finish).await, Ok(Ok(()))) && lingers {
        // Closing with unread bytes resets the connection, and a caller that is still writing would lose its answer.
        let discard = async {
            let mut buffer = vec![0; 16 * 1024];
            while let Ok(Ok(1..)) = timeout(LINGER_SILENCE, io.read(&mut buffer)).await {}
        };
        let _maybe_endless = timeout(LINGER_MAX, discard).await;
    }
}

fn head_too_slow(worker: &Worker) -> Vec<u8> {
    let config = worker.shared.config();
    let within = config.bounds.head_timeout;
    let message = format!("the request's headers did not arrive within {within:?}");
    let refusal = Refusal::new(Cause::Timeout, message);
    worker.shared.metrics.count_unrouted(refusal.cause);
    let api = config.routes.first().map_or(Api::OpenAi, |it| it.api);
    last_words(refusal.response(api).map(Full::new))
}
