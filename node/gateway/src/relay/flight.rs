//! A call that has been sent, and what becomes of it if its caller leaves.
//!
//! | the caller leaves | the upstream's connection | the call is billed for |
//! |---|---|---|
//! | before its request is written | is not used | nothing |
//! | a call that is no stream and holds no slot, any of a route with `read_to_end`, or a priced stream in the background | is read to its end | its usage |
//! | a stream that has a price and holds no slot, unless `read_to_end` is false | is read for up to 30 s | its usage, if it ends by then |
//! | a call in the background, before it has had its id | is read to its end | an estimate |
//! | any other answer after the model has stopped | is read for a moment | its usage |
//! | anything else | is closed, which stops the model | what has arrived, and the input's upper bound unless that was counted |
//!
//! An answer that is missing only because the gateway has closed the connection counts against no upstream.

use super::ending::Ending;
use super::source::Source;
use crate::config::{Api, Upstream};
use crate::limits::{READ_ON_FOR, USAGE_WITHIN};
use crate::request::{Dialect, Prepared};
use crate::shared::Worker;
use crate::upstream::{Awaited, Connected, SendError};
use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use http::header::TRANSFER_ENCODING;
use http::response::Parts;
use http::{HeaderMap, Method, Request, Response, StatusCode, Version};
use http_body::Body;
use hyper::body::Incoming;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::sync::OwnedSemaphorePermit;
use tokio::task::unconstrained;
use tokio::time::{Instant, timeout, timeout_at};
use weir_client::provider::watched::{Framing, Running, Watched};
use weir_client::wire::SentRequest;
use weir_client::{Guard, provider};

/// For how long a stream is read after its caller has left.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReadOn {
    No,
    /// For [`READ_ON_FOR`], unless it holds slots. Otherwise a caller could leave just before the usage, and pay for no reasoning.
    Briefly,
    ToEnd,
}

impl ReadOn {
    /// Closing the connection of a call `in_background` does not stop its model.
    pub(crate) fn of(read_to_end: Option<bool>, is_priced: bool, in_background: bool) -> ReadOn {
        match read_to_end {
            Some(true) => ReadOn::ToEnd,
            _ if is_priced && in_background => ReadOn::ToEnd,
            None if is_priced => ReadOn::Briefly,
            Some(false) | None => ReadOn::No,
        }
    }
}

/// What is known of one try. It counts as a running call for as long as it exists.
pub(crate) struct Flight {
    pub(super) worker: Arc<Worker>,
    pub(super) upstream: Arc<Upstream>,
    pub(super) is_routed: bool,
    read_on: ReadOn,
    pub(super) is_stream: bool,
    pub(super) api: Api,
    method: Method,
    path: String,
    pub(super) answers: u64,
    /// `None` unless the answer is to be a model's stream.
    pub(super) dialect: Option<Dialect>,
    input_tokens_max: u64,
    fee: Option<String>,
    request: Option<SentRequest>,
    /// How long the upstream may be silent.
    pub(super) silence: Duration,
    sent_at: Instant,
}

/// The head of an upstream's answer, with all its headers.
pub(crate) struct Head {
    pub(crate) parts: Parts,
    /// True if the body has an encoding that the gateway cannot decode.
    pub(crate) is_encoded: bool,
}

/// Why a try has no answer. The texts are for the log.
pub(crate) enum Unanswered {
    /// The request itself is at fault.
    Unsendable(String),
    /// The connection has failed.
    NotSent(String),
    /// The request may have arrived.
    Broken(String),
    Silent,
}

/// The head of an answer, or why there is none.
type Sent = Result<Response<Incoming>, Unanswered>;

impl Flight {
    pub(crate) fn new(
        worker: Arc<Worker>,
        api: Api,
        prepared: &Prepared,
        silence: Duration,
    ) -> Flight {
        worker.shared.metrics.running.inc();
        Flight {
            worker,
            upstream: prepared.upstream.clone(),
            is_routed: prepared.is_routed(),
            read_on: prepared.read_on,
            is_stream: prepared.is_stream,
            api,
            method: prepared.method().clone(),
            path: prepared.path().to_owned(),
            answers: prepared.answers,
            dialect: prepared.dialect(),
            input_tokens_max: prepared.input_tokens_max(),
            fee: prepared.fee.clone(),
            request: prepared.sent_request(),
            silence,
            sent_at: Instant::now(),
        }
    }

    pub(crate) fn elapsed(&self) -> Duration {
        self.sent_at.elapsed()
    }

    /// What reads an answer with this head.
    pub(super) fn reader(&self, status: StatusCode, headers: &HeaderMap) -> provider::Response {
        let (method, host) = (self.method.as_str(), self.upstream.url.host());
        provider::Response::new(method, status.as_u16(), headers, self.elapsed())
            .at_endpoint(host.unwrap_or_default(), &self.path)
            .with_answers(self.answers)
            .with_extra(self.fee.as_deref())
            .with_request(self.request)
    }

    /// Begins to read an answer for its usage.
    pub(crate) fn watch(
        &self,
        running: Running,
        response: Response<Incoming>,
    ) -> (Head, Watched<Source>) {
        let (mut parts, body) = response.into_parts();
        let read = self.reader(parts.status, &parts.headers);
        let coding = parts.headers.get_all(TRANSFER_ENCODING).iter().next_back();
        let is_chunked =
            coding.is_some_and(|it| it.as_bytes().to_ascii_lowercase().ends_with(b"chunked"));
        let is_framed = is_chunked || body.size_hint().exact().is_some();
        let is_models_stream = self.dialect.is_some() && parts.status.is_success();
        let framing = if is_framed && !is_models_stream {
            Framing::Protocol
        } else {
            Framing::Content
        };
        // Otherwise the server would answer its caller in the upstream's version, and with its words for the status.
        parts.version = Version::HTTP_11;
        parts.extensions.clear();
        let (mut source, is_encoded) = Source::new(body, &mut parts.headers, self.silence);
        if is_models_stream && !is_encoded {
            source.announce_end();
        }
        let body = Watched::new(source, running, read, is_encoded, framing);
        (Head { parts, is_encoded }, body)
    }

    /// Releases a call, unless that has been done. When this returns, the release is ahead of every later ask of this gateway.
    pub(crate) fn release(worker: &Worker, running: &mut Running) {
        let Some(release) = running.release() else {
            return;
        };
        let mut release = Box::pin(release.map(drop));
        if unconstrained(&mut release).now_or_never().is_none() {
            worker.spawn(release);
        }
    }

    /// For how long a call goes on without its caller; `None` if it is stopped. The provider does all the work for a whole answer
    /// whether or not anybody listens. Slots are kept only if the route wants the usage of every call, since others wait for them.
    fn goes_on_for(&self, running: &Running) -> Option<Duration> {
        let is_running = running.response().is_some();
        match self.read_on {
            _ if self.method == Method::GET => None,
            ReadOn::ToEnd if is_running => Some(self.silence),
            _ if running.holds_slots() => None,
            _ if !self.is_stream => Some(self.silence),
            ReadOn::Briefly if is_running => Some(READ_ON_FOR),
            ReadOn::No | ReadOn::Briefly | ReadOn::ToEnd => None,
        }
    }

    /// Room to read on without a caller, if that `is_worth` it. If not, the call ends here.
    fn read_on_or_end(
        &self,
        is_worth: bool,
        running: &mut Running,
    ) -> Option<OwnedSemaphorePermit> {
        let shared = &self.worker.shared;
        // Neither the caller nor the upstream is to blame for a gateway that stops.
        if shared.stages.cut.is_cancelled() {
            running.abandon(0);
            return None;
        }
        let room = is_worth.then(|| shared.left_calls.clone().try_acquire_owned().ok());
        let room = room.flatten();
        if room.is_none() {
            if is_worth
                && running.response().is_some()
                && let Some(missed) = shared.warnings.due("left_calls")
            {
                tracing::warn!(
                    missed,
                    "too many answers are read on without their callers, so a further one is billed at an estimate; raise limits.connections_max"
                );
            }
            running.abandon(self.input_tokens_max);
        }
        room
    }

    /// Ends a call whose caller has left during its answer. `ending` has read the same bytes as `body`.
    pub(super) fn leave_answer(self, mut body: Watched<Source>, ending: Option<Ending>) {
        let running = body.running();
        let goes_on_for = self.goes_on_for(running);
        let within = goes_on_for.unwrap_or(USAGE_WITHIN);
        // Reading to the end also keeps the connection for the next call.
        let is_nearly_over = !self.is_stream
            || running
                .response()
                .is_none_or(provider::Response::has_all_output);
        if let Some(room) = self.read_on_or_end(goes_on_for.is_some() || is_nearly_over, running) {
            spawn_left(
                &self.worker.clone(),
                room,
                self.read_out(body, ending, within),
            );
        }
    }

    /// Ends a call whose caller has left before its answer.
    fn leave_unanswered(self, mut running: Running, sent: BoxFuture<'static, Sent>) {
        let goes_on_for = self.goes_on_for(&running);
        let room = self.read_on_or_end(goes_on_for.is_some(), &mut running);
        let Some((room, within)) = room.zip(goes_on_for) else {
            return;
        };
        spawn_left(&self.worker.clone(), room, async move {
            let until = Instant::now() + within;
            let Ok(sent) = timeout_at(until, sent).await else {
                return running.abandon(self.input_tokens_max);
            };
            match sent {
                Ok(response) => {
                    let (head, mut body) = self.watch(running, response);
                    // Such an error may quote the request, which is no longer there to compare it with.
                    if let status @ (400 | 422) = head.parts.status.as_u16() {
                        body.running().keep_only_status(status);
                        return Flight::release(&self.worker, body.running());
                    }
                    let within = until.saturating_duration_since(Instant::now());
                    let ending = self.dialect.map(|it| Ending::new(it, self.answers));
                    self.read_out(body, ending, within).await;
                }
                Err(Unanswered::NotSent(_)) if self.is_routed => running.connection_failed().await,
                Err(Unanswered::Unsendable(_) | Unanswered::NotSent(_)) => running.not_sent().await,
                Err(Unanswered::Broken(_) | Unanswered::Silent) => drop(running),
            }
        });
    }

    async fn read_out(
        self,
        mut body: Watched<Source>,
        mut ending: Option<Ending>,
        within: Duration,
    ) {
        let read = async {
            while let Some(Ok(frame)) = poll_fn(|cx| body.poll_unreleased(cx)).await {
                if let Some((ending, chunk)) = ending.as_mut().zip(frame.data_ref()) {
                    ending.feed(chunk);
                }
                // The source announces its end, at which a stream that has broken off would be billed as whole.
                let at_end = ending.as_ref().filter(|_| frame.is_trailers());
                let is_over = body.running().response().is_some_and(|response| {
                    response.has_last_event() || at_end.is_some_and(|it| it.is_early(response))
                });
                if is_over {
                    Flight::release(&self.worker, body.running());
                }
            }
        };
        let _maybe_slow = timeout(within, read).await;
        body.running().abandon(self.input_tokens_max);
    }
}

impl Drop for Flight {
    fn drop(&mut self) {
        self.worker.shared.metrics.running.dec();
    }
}

fn spawn_left(
    worker: &Worker,
    room: OwnedSemaphorePermit,
    task: impl Future<Output = ()> + Send + 'static,
) {
    let cut = worker.shared.stages.cut.clone();
    worker.spawn(async move {
        cut.run_until_cancelled(task).await;
        drop(room);
    });
}

/// Sends a call, and resolves with the head of its answer. It is dropped if the caller leaves before that.
///
/// The grant is checked once there is a connection. If it is too late by then, nothing is sent, and the guard is the error.
pub(crate) struct Sending(Option<(Flight, Running, Stage)>);

enum Stage {
    Connecting(
        BoxFuture<'static, Result<Connected, Unanswered>>,
        Option<Awaited>,
    ),
    Written(BoxFuture<'static, Sent>),
}

/// The result of a step that has to end `by` this time.
async fn in_time<T>(
    by: Instant,
    step: impl Future<Output = Result<T, SendError>>,
) -> Result<T, Unanswered> {
    let result = timeout_at(by, step).await.map_err(|_| Unanswered::Silent)?;
    result.map_err(|error| match error {
        SendError::Unsendable(error) => Unanswered::Unsendable(error),
        SendError::NotSent(error) => Unanswered::NotSent(error),
        SendError::Broken(error) => Unanswered::Broken(error),
    })
}

async fn write(connected: Connected, awaited: Option<Awaited>, by: Instant) -> Sent {
    let response = in_time(by, connected.send()).await?;
    if let Some(awaited) = awaited {
        awaited.answered(response.status().is_success(), Instant::now());
    }
    Ok(response)
}

impl Sending {
    pub(crate) fn new(
        flight: Flight,
        running: Running,
        request: Request<Bytes>,
        awaited: Option<Awaited>,
    ) -> Sending {
        let (worker, upstream) = (flight.worker.clone(), flight.upstream.clone());
        let by = flight.sent_at + flight.silence;
        let connected = async move { in_time(by, upstream.connect(&worker.pool, request)).await };
        Sending(Some((
            flight,
            running,
            Stage::Connecting(Box::pin(connected), awaited),
        )))
    }

    /// Closes the connection of a call that has no answer yet, and leaves it to the caller to release it.
    pub(crate) fn withdraw(mut self) -> Option<Running> {
        self.0.take().map(|(_, running, _)| running)
    }
}

impl Future for Sending {
    type Output = Result<(Flight, Running, Sent), Guard>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let sent = loop {
            let Some((flight, running, stage)) = &mut self.0 else {
                return Poll::Pending;
            };
            let (connected, awaited) = match stage {
                Stage::Written(sent) => break ready!(sent.as_mut().poll(cx)),
                Stage::Connecting(connected, awaited) => {
                    match ready!(connected.as_mut().poll(cx)) {
                        Ok(connected) => (connected, awaited.take()),
                        Err(why) => break Err(why),
                    }
                }
            };
            if let Some(guard) = running.take_if_late() {
                self.0 = None;
                return Poll::Ready(Err(guard));
            }
            let by = flight.sent_at + flight.silence;
            *stage = Stage::Written(Box::pin(write(connected, awaited, by)));
        };
        (self.0.take()).map_or(Poll::Pending, |(flight, running, _)| {
            Poll::Ready(Ok((flight, running, sent)))
        })
    }
}

impl Drop for Sending {
    fn drop(&mut self) {
        match self.0.take() {
            Some((flight, running, Stage::Written(sent))) => flight.leave_unanswered(running, sent),
            Some((flight, running, Stage::Connecting(..))) => {
                flight.worker.spawn(running.not_sent())
            }
            None => {}
        }
    }
}
