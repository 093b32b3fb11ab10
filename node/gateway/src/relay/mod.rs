//! Passes an upstream's answer on, and releases its call.
//!
//! A call that has been sent is a `flight`. The body of its answer is a `source` of plain bytes, if need be after a `decode`.
//! The client's [`Watched`] reads the usage from those, and a [`Relay`] hands them to the `reply`. All this runs within the poll of
//! the caller's connection: there is no task, queue or copy in between, so a slow reader slows its upstream. The `ending`
//! of a model's stream shows whether that is whole, and its `first_event` whether it has begun at all. A `void` answer
//! has nothing in it, and counts as a failure of its upstream. A silent stream gets a `keep_alive`. A `job` that
//! goes on after its answer is followed to its end.

mod decode;
mod ending;
mod first_event;
mod flight;
mod job;
mod keep_alive;
mod reply;
mod source;
mod void;

pub(crate) use self::first_event::{EarlyError, Start};
pub(crate) use self::flight::{Flight, Head, ReadOn, Sending, Unanswered};
pub(crate) use self::job::Job;
pub(crate) use self::reply::{Content, Reply};
pub(crate) use self::source::Source;

use self::ending::Ending;
use self::keep_alive::KeepAlive;
use self::source::Break;
use self::void::Opening;
use crate::answer::{SecretHider, UsageHider, without_account};
use crate::config::Api;
use crate::seal::AnswerSealer;
use crate::telemetry::{Breaker, Failure};
use bytes::Bytes;
use http::header::CONTENT_TYPE;
use http::{HeaderMap, HeaderValue};
use http_body::Body;
use std::future::poll_fn;
use std::task::{Context, Poll, ready};
use std::time::Duration;
use weir_client::provider::Response;
use weir_client::provider::watched::{Running, Watched};

/// The reason for an answer that its upstream has broken off.
const BROKE: &str = "upstream_broke";

/// What an answer needs on its way, beside the hiding of secrets.
pub(crate) struct Care {
    /// True if the caller has not asked for the usage of its stream.
    pub(crate) hides_usage: bool,
    /// True if it has to have a model's output.
    pub(crate) needs_output: bool,
    /// Its caller's timeout, if comments may be added to its events.
    pub(crate) keeps_alive_for: Option<Duration>,
    pub(crate) sealer: Option<AnswerSealer>,
}

/// The body of a success on its way to the caller.
pub(crate) struct Relay {
    /// `None` once the upstream's body has ended or broken off.
    call: Option<(Flight, Watched<Source>)>,
    /// The bytes that are still to come from the upstream, if the caller is told their number.
    length: Option<u64>,
    ending: Option<Ending>,
    hider: Option<UsageHider>,
    secret_hider: SecretHider,
    sealer: Option<AnswerSealer>,
    keep_alive: Option<KeepAlive>,
    /// What has been read ahead of the caller, and the reason for which the answer has broken off after that.
    held: Bytes,
    broken: Option<&'static str>,
    /// True while a break would send the call to another upstream.
    may_move: bool,
    /// The call of an answer that has ended with an error or a silence in that time. Its release depends on what follows.
    ended: Option<Running>,
    /// True once an error has begun in the body, even if the call has been released since.
    has_error: bool,
    /// `None` unless the answer has to have a model's output.
    opening: Option<Opening>,
    /// True once the call has been released as failed because its answer has nothing in it.
    is_void: bool,
}

impl Relay {
    pub(crate) fn new(
        mut flight: Flight,
        mut body: Watched<Source>,
        headers: &mut HeaderMap,
        Care {
            hides_usage,
            needs_output,
            keeps_alive_for,
            sealer,
        }: Care,
        secrets: &[Bytes],
    ) -> Relay {
        let media_type = headers.get(CONTENT_TYPE).map(|it| it.as_bytes());
        let has_events = media_type.is_some_and(|it| it.starts_with(b"text/event-stream"));
        flight.is_stream |= has_events;
        if flight.is_stream {
            // nginx would otherwise hold the events back.
            headers.insert("x-accel-buffering", HeaderValue::from_static("no"));
        }
        // The events of a stream may change on their way.
        let length = body
            .size_hint()
            .exact()
            .filter(|_| !flight.is_stream && sealer.is_none());
        let is_empty = body.is_end_stream();
        let is_void = is_empty && needs_output;
        if is_void {
            body.running().blame_upstream();
        }
        if is_empty {
            Flight::release(&flight.worker, body.running());
        }
        Relay {
            ending: flight.dialect.map(|it| Ending::new(it, flight.answers)),
            call: (!is_empty).then_some((flight, body)),
            length: if is_empty { Some(0) } else { length },
            hider: hides_usage.then(UsageHider::new),
            secret_hider: SecretHider::new(secrets),
            sealer,
            keep_alive: keeps_alive_for.filter(|_| has_events).map(KeepAlive::new),
            held: Bytes::new(),
            broken: None,
            may_move: false,
            ended: None,
            has_error: false,
            opening: needs_output.then(Opening::default),
            is_void,
        }
    }

    /// The next chunk, which is not empty. The error names the reason for which the answer has broken off.
    fn poll_chunk(&mut self, cx: &mut Context<'_>) -> Poll<Result<Option<Bytes>, &'static str>> {
        let polled = match self.broken {
            _ if !self.held.is_empty() => Poll::Ready(Ok(Some(std::mem::take(&mut self.held)))),
            Some(reason) => Poll::Ready(Err(reason)),
            None => self.poll_upstream(cx),
        };
        match (&mut self.keep_alive, &polled) {
            (Some(keep_alive), Poll::Pending) => return keep_alive.poll(cx).map(|it| Ok(Some(it))),
            (Some(keep_alive), Poll::Ready(Ok(Some(chunk)))) => keep_alive.note(chunk),
            _ => {}
        }
        polled
    }

    /// Closes the connection of an answer that has had no output, and leaves it to the caller to release its call.
    pub(crate) fn withdraw(&mut self) -> Option<Running> {
        let ended = self.ended.take();
        let running = self.call.take().map(|(_, mut body)| body.running().take());
        ended.or(running)
    }

    /// All of the body; `None` if it breaks off or has more than `bytes_max`.
    pub(crate) async fn whole(&mut self, bytes_max: usize) -> Option<Vec<u8>> {
        let mut body = Vec::new();
        while let Some(chunk) = poll_fn(|cx| self.poll_chunk(cx)).await.ok()? {
            body.extend_from_slice(&chunk);
            if body.len() > bytes_max {
                return None;
            }
        }
        Some(body)
    }

    fn has_ended(&self) -> bool {
        self.call.is_none() && self.held.is_empty() && self.broken.is_none()
    }

    /// Like [`Relay::poll_chunk`], without what has been read ahead.
    fn poll_upstream(&mut self, cx: &mut Context<'_>) -> Poll<Result<Option<Bytes>, &'static str>> {
        while let Some((flight, body)) = &mut self.call {
            let mut chunk = match ready!(body.poll_unreleased(cx)) {
                // The source announces its end. A call that is released has had its last event.
                Some(Ok(frame)) if frame.is_trailers() => {
                    let read = self.ending.as_ref().zip(body.running().response());
                    if read.is_some_and(|(ending, response)| ending.is_early(response)) {
                        if self.opening.as_ref().is_some_and(Opening::is_void) {
                            body.running().blame_upstream();
                        }
                        let why =
                            Break::Broken("the stream ended before its last event".to_owned());
                        return Poll::Ready(Err(self.break_off(&why)));
                    }
                    continue;
                }
                Some(Ok(frame)) => frame.into_data().unwrap_or_default(),
                None if body.is_whole() => Bytes::new(),
                Some(Err(why)) => return Poll::Ready(Err(self.break_off(&why))),
                None => {
                    let why = Break::Broken("the body ended before the answer did".to_owned());
                    return Poll::Ready(Err(self.break_off(&why)));
                }
            };
            if let Some(ending) = &mut self.ending {
                ending.feed(&chunk);
            }
            if let Some(opening) = &mut self.opening {
                opening.feed(&chunk);
            }
            let is_over = body.is_whole();
            let response = body.running().response();
            self.has_error |= response.is_some_and(Response::has_error);
            let has_error = self.has_error;
            chunk = self.secret_hider.pass(chunk, has_error, is_over);
            // A plain API's ids may be the caller's own data, and Bedrock's events have checksums.
            if has_error && !matches!(flight.api, Api::Http | Api::Bedrock) {
                chunk = without_account(&chunk);
            }
            // An SDK returns at the last event, and its program's next call has to meet this one's charge.
            if is_over || response.is_some_and(Response::has_last_event) {
                if !has_error && self.opening.take().is_some_and(|it| it.is_void()) {
                    self.is_void = true;
                    body.running().blame_upstream();
                }
                if self.may_move && has_error {
                    self.ended.get_or_insert_with(|| body.running().take());
                } else {
                    Flight::release(&flight.worker, body.running());
                }
            }
            if let Some(hider) = &mut self.hider {
                chunk = hider.pass(chunk);
                let rest = if is_over { hider.end() } else { Bytes::new() };
                if !rest.is_empty() {
                    chunk = [chunk, rest].concat().into();
                }
            }
            if let Some(sealer) = &mut self.sealer {
                chunk = sealer.pass(chunk);
            }
            if is_over {
                self.call = None;
            }
            if !chunk.is_empty() {
                self.length = self.length.map(|it| it.saturating_sub(chunk.len() as u64));
                return Poll::Ready(Ok(Some(chunk)));
            }
        }
        Poll::Ready(Ok(None))
    }

    /// Ends a call whose upstream has failed it, and returns the reason.
    fn break_off(&mut self, why: &Break) -> &'static str {
        let reason = match why {
            Break::Broken(_) => BROKE,
            Break::Silent => "upstream_silent",
        };
        if let Some((flight, mut body)) = self.call.take() {
            let (shared, upstream) = (&flight.worker.shared, &flight.upstream.name);
            if self.may_move && reason == BROKE {
                body.running().blame_upstream();
            } else if flight.is_routed {
                body.running().broke_off();
            }
            if self.may_move && reason != BROKE {
                self.ended.get_or_insert_with(|| body.running().take());
            }
            Flight::release(&flight.worker, body.running());
            shared.metrics.count_broken(Breaker::Upstream);
            if matches!(why, Break::Silent) {
                shared.metrics.count_failure(upstream, Failure::Silent);
            }
            if let Some(missed) = shared.warnings.due(reason) {
                tracing::warn!(upstream, error = %why, missed, "an answer has broken off");
            }
        }
        reason
    }

    /// Ends a call whose answer nobody reads any more. Returns who is the cause, unless the caller has had all that matters.
    fn leave(&mut self) -> Option<Breaker> {
        let (flight, mut body) = self.call.take()?;
        let is_released = body.running().response().is_none();
        // SDKs close a stream at its error event.
        let by =
            (!is_released && !self.has_error).then(|| Breaker::of_leaving(&flight.worker.shared));
        if let Some(by) = by {
            flight.worker.shared.metrics.count_broken(by);
        }
        flight.leave_answer(body, self.ending.take());
        by
    }
}

impl Drop for Relay {
    fn drop(&mut self) {
        self.leave();
    }
}
