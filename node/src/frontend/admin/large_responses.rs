//! Bounds the memory of large responses that clients do not read.
//!
//! An HTTP/2 client can open a thousand calls and read none of the responses. Small ones may wait, but policy
//! listings take megabytes and milliseconds each. So a call first reserves memory for the largest response; the
//! response is encoded whole, counted until it is read, and sent in pieces. A connection that does not read one
//! in time is closed. Methods whose responses are nearly always small reserve less, so that many are served at once.
//!
//! Server streaming would not replace this. Released clients call these methods as unary and read one message, so the unary
//! methods and their bound would have to stay beside the streams; and a stream that nobody reads holds memory too.

use crate::access::grpc::method_at;
use crate::access::{Caller, Method, Share, Shares};
use crate::error::internal;
use crate::limits::{
    ANSWER_BYTES_MAX, LARGE_RESPONSE_BYTES_MAX, PAGE_ANSWER_BYTES, PIECE_READ_TIMEOUT,
    RESPONSE_PIECE_BYTES, RESPONSE_READ_TIMEOUT, RESPONSE_WAIT_MAX, RESPONSES_WAITING_MAX,
};
use bytes::Bytes;
use futures::future::BoxFuture;
use http_body::{Body as _, Frame};
use http_body_util::Full;
use std::collections::VecDeque;
use std::convert::Infallible;
use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll};
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;
use tokio_util::task::AbortOnDropHandle;
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::Service;
use tonic::server::NamedService;
use weir_admission::Principal;
use weir_net::listen::{BusyGuard, ConnectionHandle};
use weir_proto::error::{Reason, WireError};

/// The released name of this module in log filters.
const LOG: &str = "weir_node::service::large_responses";

/// How large the response of a method may be.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Size {
    /// It is not counted.
    Small,
    /// It is seldom large, so only [`PAGE_ANSWER_BYTES`] are reserved in advance.
    Page,
    /// [`ANSWER_BYTES_MAX`] are reserved.
    Large,
    /// Like `Large`. For the HTTP API it is encoded on another thread, because that could hold up the workers' requests.
    Long,
}

/// A unary service whose large responses are counted against a budget until the client has read them.
#[derive(Clone)]
pub(super) struct LargeResponses<S> {
    inner: S,
    size_of: fn(Method) -> Size,
    budget: ResponseBudget,
}

impl<S> LargeResponses<S> {
    pub(super) fn new(inner: S, size_of: fn(Method) -> Size) -> LargeResponses<S> {
        LargeResponses {
            inner,
            size_of,
            budget: ResponseBudget::new(),
        }
    }
}

impl<S: NamedService> NamedService for LargeResponses<S> {
    const NAME: &'static str = S::NAME;
}

impl<S> Service<http::Request<Body>> for LargeResponses<S>
where
    S: Service<http::Request<Body>, Response = http::Response<Body>, Error = Infallible>,
    S: Clone + Send + 'static,
    S::Future: Send + 'static,
{
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<http::Response<Body>, Infallible>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        self.inner.poll_ready(context)
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        let expected = match method_at(request.uri().path()).map(self.size_of) {
            Some(Size::Large | Size::Long) => ANSWER_BYTES_MAX,
            Some(Size::Page) => PAGE_ANSWER_BYTES,
            Some(Size::Small) | None => return Box::pin(self.inner.call(request)),
        };
        let connection = request.extensions().get::<ConnectionHandle>().cloned();
        let caller = request.extensions().get::<Caller>();
        let holder = caller.and_then(Caller::holder).cloned();
        let spare = self.inner.clone();
        let mut ready = std::mem::replace(&mut self.inner, spare);
        let budget = self.budget.clone();
        Box::pin(async move {
            let reservation = match budget.reserve_for(holder.as_ref(), expected).await {
                Ok(reservation) => reservation,
                Err(error) => return Ok(error.to_status().into_http()),
            };
            let (head, body) = ready.call(request).await?.into_parts();
            match buffer(body, reservation, connection).await {
                Ok(buffered) => Ok(http::Response::from_parts(head, Body::new(buffered))),
                Err(status) => Ok(status.into_http()),
            }
        })
    }
}

/// The memory budget for large responses. Cheap to clone.
#[derive(Clone)]
pub(crate) struct ResponseBudget {
    /// One permit per byte.
    bytes: Arc<Semaphore>,
    /// One permit per waiting call.
    waiting: Arc<Semaphore>,
    /// Counts the responses of each confined principal, from their wait until they are read.
    shares: Shares,
}

/// The memory for one response.
#[derive(Debug)]
pub(crate) struct Reservation {
    bytes: OwnedSemaphorePermit,
    share: Share,
}

impl ResponseBudget {
    pub(crate) fn new() -> ResponseBudget {
        ResponseBudget {
            bytes: Arc::new(Semaphore::new(LARGE_RESPONSE_BYTES_MAX)),
            waiting: Arc::new(Semaphore::new(RESPONSES_WAITING_MAX)),
            shares: Shares::new("large responses", RESPONSES_WAITING_MAX),
        }
    }

    /// Reserves memory for a response that is expected to be no larger than this. `holder` is its caller if that is confined.
    pub(crate) async fn reserve_for(
        &self,
        holder: Option<&Principal>,
        bytes: usize,
    ) -> Result<Reservation, WireError> {
        let share = self.shares.take(holder, 1)?;
        let _waits = self.waiting.try_acquire().map_err(|_full| full())?;
        let permits = u32::try_from(bytes).map_err(|_large| full())?;
        let found = timeout(
            RESPONSE_WAIT_MAX,
            self.bytes.clone().acquire_many_owned(permits),
        );
        let found = found.await.map_err(|_elapsed| full())?;
        let bytes = found.map_err(|_closed| full())?;
        Ok(Reservation { bytes, share })
    }

    /// A body that counts until it is read, even if it is larger than expected.
    pub(crate) async fn body(
        &self,
        bytes: Bytes,
        mut reservation: Reservation,
        connection: Option<ConnectionHandle>,
    ) -> Result<Body, WireError> {
        widen(&self.bytes, &mut reservation.bytes, bytes.len())?;
        let buffered = buffer(Body::new(Full::new(bytes)), reservation, connection).await;
        let buffered = buffered.map_err(|status| internal(status.message()))?;
        Ok(Body::new(buffered))
    }
}

fn full() -> WireError {
    let message = "too many large responses are being made or waiting to be read";
    WireError::new(Reason::Overloaded, message).retry_after(RESPONSE_WAIT_MAX)
}

/// Takes more of the `budget` if a response is larger than expected. It does not wait, since two that waited could do so for each
/// other.
fn widen(
    budget: &Arc<Semaphore>,
    reservation: &mut OwnedSemaphorePermit,
    bytes: usize,
) -> Result<(), WireError> {
    let lacking = bytes.saturating_sub(reservation.num_permits());
    let lacking = u32::try_from(lacking).map_err(|_large| full())?;
    let more = budget.clone().try_acquire_many_owned(lacking);
    reservation.merge(more.map_err(|_full| full())?);
    Ok(())
}

/// Encodes a response, and returns the unused part of its reservation.
async fn buffer(
    body: Body,
    reservation: Reservation,
    connection: Option<ConnectionHandle>,
) -> Result<BufferedResponse, Status> {
    let (mut reservation, share) = (reservation.bytes, reservation.share);
    let mut body = pin!(body);
    let (mut frames, mut bytes) = (VecDeque::new(), 0);
    while let Some(frame) = poll_fn(|context| body.as_mut().poll_frame(context)).await {
        let frame = frame?;
        bytes += frame.data_ref().map_or(0, Bytes::len);
        frames.push_back(frame);
    }
    let budget = reservation.semaphore().clone();
    widen(&budget, &mut reservation, bytes).map_err(|error| error.to_status())?;
    let taken = reservation.split(bytes);
    let pieces = Arc::new(Notify::new());
    let busy = connection.as_ref().map(ConnectionHandle::busy);
    let close_task = connection.map(|connection| {
        AbortOnDropHandle::new(tokio::spawn(close_if_unread(connection, pieces.clone())))
    });
    Ok(BufferedResponse {
        frames,
        pieces,
        _reservation: taken.unwrap_or(reservation),
        _share: share,
        _close_task: close_task,
        _busy: busy,
    })
}

/// Closes the connection if the client reads no piece for a while, or not the whole response in time.
async fn close_if_unread(connection: ConnectionHandle, pieces: Arc<Notify>) {
    let taking = async { while timeout(PIECE_READ_TIMEOUT, pieces.notified()).await.is_ok() {} };
    // Either timeout expired: the task is aborted once the response has been read.
    let _late = timeout(RESPONSE_READ_TIMEOUT, taking).await;
    tracing::warn!(target: LOG, "closed a connection because its client does not read a response");
    connection.cut();
}

/// A response that waits to be read.
struct BufferedResponse {
    frames: VecDeque<Frame<Bytes>>,
    /// Notified of each piece that is read.
    pieces: Arc<Notify>,
    _reservation: OwnedSemaphorePermit,
    _share: Share,
    _close_task: Option<AbortOnDropHandle<()>>,
    /// The connection counts as busy until the response is read.
    _busy: Option<BusyGuard>,
}

impl http_body::Body for BufferedResponse {
    type Data = Bytes;
    type Error = Status;

    /// Returns at most one piece: HTTP/2 requests the next one only after the client has read this one.
    fn poll_frame(
        mut self: Pin<&mut Self>,
        _context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let Some(frame) = self.frames.pop_front() else {
            return Poll::Ready(None);
        };
        self.pieces.notify_one();
        let frame = match frame.into_data() {
            Ok(mut bytes) if bytes.len() > RESPONSE_PIECE_BYTES => {
                let piece = bytes.split_to(RESPONSE_PIECE_BYTES);
                self.frames.push_front(Frame::data(bytes));
                Frame::data(piece)
            }
            Ok(bytes) => Frame::data(bytes),
            Err(trailers) => trailers,
        };
        Poll::Ready(Some(Ok(frame)))
    }

    fn is_end_stream(&self) -> bool {
        self.frames.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt;
    use std::time::Duration;
    use tokio::time::Instant;

    fn of(bytes: usize) -> Body {
        let frame = Frame::data(Bytes::from(vec![7; bytes]));
        Body::new(BufferedResponse {
            frames: VecDeque::from([frame, Frame::trailers(http::HeaderMap::new())]),
            pieces: Arc::default(),
            _reservation: Arc::new(Semaphore::new(1)).try_acquire_owned().unwrap(),
            _share: Share::default(),
            _close_task: None,
            _busy: None,
        })
    }

    async fn buffered(bytes: usize, budget: &ResponseBudget) -> BufferedResponse {
        let reservation = budget.reserve_for(None, ANSWER_BYTES_MAX).await.unwrap();
        buffer(of(bytes), reservation, None).await.unwrap()
    }

    #[tokio::test]
    async fn a_response_arrives_in_pieces() {
        let budget = ResponseBudget::new();
        for bytes in [0, 1, RESPONSE_PIECE_BYTES, 10 * RESPONSE_PIECE_BYTES + 1] {
            let mut buffered = Box::pin(buffered(bytes, &budget).await);
            let (mut taken, mut trailers) = (0, 0);
            while let Some(frame) = poll_fn(|context| buffered.as_mut().poll_frame(context)).await {
                match frame.unwrap().into_data() {
                    Ok(piece) => {
                        assert!(piece.len() <= RESPONSE_PIECE_BYTES);
                        assert!(piece.iter().all(|byte| *byte == 7));
                        taken += piece.len();
                    }
                    Err(_trailers) => trailers += 1,
                }
            }
            assert_eq!((taken, trailers), (bytes, 1));
        }
        assert_eq!(budget.bytes.available_permits(), LARGE_RESPONSE_BYTES_MAX);
    }

    #[tokio::test(start_paused = true)]
    async fn unread_responses_count_until_they_are_dropped() {
        let budget = ResponseBudget::new();
        let first = buffered(1_000, &budget).await;
        assert_eq!(
            budget.bytes.available_permits(),
            LARGE_RESPONSE_BYTES_MAX - 1_000
        );
        let second = buffered(ANSWER_BYTES_MAX, &budget).await;
        let begun = Instant::now();
        let error = budget
            .reserve_for(None, ANSWER_BYTES_MAX)
            .await
            .unwrap_err();
        assert_eq!(begun.elapsed(), RESPONSE_WAIT_MAX);
        assert_eq!(error.reason, Reason::Overloaded);
        assert!(error.retry_after.is_some());
        drop(first);
        let third = budget.reserve_for(None, ANSWER_BYTES_MAX).await.unwrap();
        drop((second, third));
        assert_eq!(budget.bytes.available_permits(), LARGE_RESPONSE_BYTES_MAX);
    }

    #[tokio::test]
    async fn calls_whose_responses_are_seldom_large_are_served_together_and_count_in_full() {
        let entered = Arc::new(Semaphore::new(0));
        let counted = entered.clone();
        let inner = tower::service_fn(move |request: http::Request<Body>| {
            counted.add_permits(1);
            async move {
                if request.uri().query().is_none() {
                    std::future::pending::<()>().await;
                }
                Ok::<_, Infallible>(http::Response::new(of(PAGE_ANSWER_BYTES + 1)))
            }
        });
        let mut service = LargeResponses::new(inner, |_| Size::Page);
        let request = |uri| http::Request::post(uri).body(Body::empty()).unwrap();
        let _unread = service
            .call(request("/weir.v1.TargetsService/GetTarget?large"))
            .await
            .unwrap();
        let left = LARGE_RESPONSE_BYTES_MAX - PAGE_ANSWER_BYTES - 1;
        assert_eq!(service.budget.bytes.available_permits(), left);
        let mut calls = Vec::from_iter(
            (0..20).map(|_| service.call(request("/weir.v1.TargetsService/GetTarget"))),
        );
        assert!(calls.iter_mut().all(|it| it.now_or_never().is_none()));
        assert_eq!(entered.available_permits(), 21);
    }

    #[tokio::test]
    async fn a_body_counts_with_its_own_size_whatever_was_expected() {
        let budget = ResponseBudget::new();
        let body = async |expected, bytes| {
            let reservation = budget.reserve_for(None, expected).await.unwrap();
            budget.body(vec![7; bytes].into(), reservation, None).await
        };
        let _held = (body(10, 300).await.unwrap(), body(500, 20).await.unwrap());
        let left = LARGE_RESPONSE_BYTES_MAX - 320;
        assert_eq!(budget.bytes.available_permits(), left);
        let _rest = budget.reserve_for(None, left - 10).await.unwrap();
        assert_eq!(body(10, 11).await.unwrap_err().reason, Reason::Overloaded);
    }

    #[tokio::test(start_paused = true)]
    async fn waiting_calls_are_served_in_order_and_excess_ones_refused_at_once() {
        let budget = ResponseBudget::new();
        let _held = buffered(LARGE_RESPONSE_BYTES_MAX - ANSWER_BYTES_MAX, &budget).await;
        let making = budget.reserve_for(None, ANSWER_BYTES_MAX).await.unwrap();
        let mut waiting: Vec<_> = (0..RESPONSES_WAITING_MAX)
            .map(|_| Box::pin(budget.reserve_for(None, ANSWER_BYTES_MAX)))
            .collect();
        for one in &mut waiting {
            assert!(one.now_or_never().is_none());
        }
        let begun = Instant::now();
        budget
            .reserve_for(None, ANSWER_BYTES_MAX)
            .await
            .unwrap_err();
        assert_eq!(begun.elapsed(), Duration::ZERO);
        drop(making);
        let mut last = None;
        for one in waiting {
            drop(last.take());
            last = Some(
                one.now_or_never()
                    .expect("calls are served in order")
                    .unwrap(),
            );
        }
    }
}
