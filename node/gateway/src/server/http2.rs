//! Serves HTTP/2 on one connection, for the SDKs that speak nothing else. Each stream is a call, and counts as a connection.

use super::connection::{OpenRequest, Port};
use super::watch::{LazyTimer, Wait, Watch};
use super::{Counted, no_room, probes};
use crate::call;
use crate::limits::{HEAD_BYTES_MAX, HTTP2_WINDOW_BYTES, IDLE_MAX, LINGER_SILENCE, STREAMS_MAX};
use crate::relay::{Content, Reply};
use crate::shared::Worker;
use bytes::Bytes;
use futures::FutureExt;
use http::header::CONTENT_LENGTH;
use http::{Method, Request, Response};
use http_body::{Body, Frame};
use hyper::body::Incoming;
use hyper::server::conn::http2;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use std::convert::Infallible;
use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::mpsc;
use tokio::time::timeout;
use weir_net::listen::ConnectionHandle;

/// Serves a connection from its preface on, until it ends.
pub(super) async fn serve(
    io: impl AsyncRead + AsyncWrite + Unpin,
    (watch, handle): (Arc<Watch>, ConnectionHandle),
    worker: &Arc<Worker>,
    port: Port,
) {
    let service = service_fn(|request| {
        let open = OpenRequest::new(watch.clone(), handle.clone());
        answer(worker.clone(), port, open, request).boxed()
    });
    let mut builder = http2::Builder::new(TokioExecutor::new());
    builder
        .max_concurrent_streams(STREAMS_MAX)
        .max_header_list_size(u32::try_from(HEAD_BYTES_MAX).unwrap_or(u32::MAX))
        .max_send_buf_size(HEAD_BYTES_MAX)
        .initial_connection_window_size(HTTP2_WINDOW_BYTES)
        .initial_stream_window_size(HTTP2_WINDOW_BYTES);
    let mut http = pin!(builder.serve_connection(TokioIo::new(io), service));
    let mut closing = pin!(worker.closing.cancelled().fuse());
    let (mut timer, mut last_wait) = (LazyTimer::new(IDLE_MAX), None);
    let mut is_closing = false;
    poll_fn(|cx| {
        watch.task.register(cx.waker());
        if port == Port::Callers && closing.as_mut().poll(cx).is_ready() {
            http.as_mut().graceful_shutdown();
            is_closing = true;
        }
        if http.as_mut().poll(cx).is_ready() {
            return Poll::Ready(());
        }
        // hyper would wait for the answer to a ping, which an idle client does not read. The last bytes may still be leaving.
        let wait = (watch.wait(), is_closing.then(|| watch.writes()));
        if last_wait.replace(wait) != Some(wait) {
            let bounds = &worker.shared.config().bounds;
            let idle_max = if is_closing { LINGER_SILENCE } else { IDLE_MAX };
            timer.set(match wait.0 {
                Wait::FirstRequest | Wait::Request(_) | Wait::Head(_) => Some(idle_max),
                Wait::Call => None,
                Wait::Reader(_) => Some(bounds.reader_silence),
            });
        }
        timer.poll(cx)
    })
    .await;
}

async fn answer(
    worker: Arc<Worker>,
    port: Port,
    open: OpenRequest,
    request: Request<Incoming>,
) -> Result<Response<Piped>, Infallible> {
    let (shared, is_head) = (&worker.shared, request.method() == Method::HEAD);
    let is_full = usize::try_from(shared.metrics.connections.get())
        .is_ok_and(|it| it > shared.connections_max);
    let counted = Counted::new(worker.clone());
    let own = probes::answer(shared, port, &request).or_else(|| is_full.then(no_room));
    let (mut head, reply) = match own {
        Some(response) => response.map(|it| Reply::new(Content::Whole(it), None, open)),
        None => call::answer(&worker, open, request).await,
    }
    .into_parts();
    let (chunks, piped) = mpsc::channel(1);
    if let Some(length) = reply.size_hint().exact().filter(|_| !is_head) {
        head.headers.insert(CONTENT_LENGTH, length.into());
    }
    if !is_head {
        worker.spawn(pipe(reply, chunks, counted));
    }
    Ok(Response::from_parts(
        head,
        Piped((!is_head).then_some(piped)),
    ))
}

/// Passes an answer on in a task of its own. hyper does not poll a body whose caller has stopped reading, so nothing else would
/// end its call.
async fn pipe(mut reply: Reply, chunks: mpsc::Sender<Option<Bytes>>, counted: Counted) {
    let silence = counted.0.shared.config().bounds.reader_silence;
    while let Ok(Ok(room)) = timeout(silence, chunks.reserve()).await {
        let chunk = tokio::select! {
            biased;
            () = chunks.closed() => return,
            chunk = poll_fn(|cx| reply.poll_chunk(cx)) => chunk,
        };
        let Ok(chunk) = chunk else { return };
        let is_last = chunk.is_none();
        room.send(chunk);
        if is_last {
            return;
        }
    }
}

/// The chunks of an answer, and then `None`. Without that, the answer has broken off, and its stream is reset.
struct Piped(Option<mpsc::Receiver<Option<Bytes>>>);

impl Body for Piped {
    type Data = Bytes;
    type Error = &'static str;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, &'static str>>> {
        let Some(chunks) = &mut self.0 else {
            return Poll::Ready(None);
        };
        Poll::Ready(match ready!(chunks.poll_recv(cx)) {
            Some(chunk) => chunk.map(|it| Ok(Frame::data(it))),
            None => Some(Err("the answer has broken off")),
        })
    }

    fn is_end_stream(&self) -> bool {
        self.0.is_none()
    }
}
