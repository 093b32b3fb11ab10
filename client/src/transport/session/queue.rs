//! The operations of one session: those queued for a frame, and those waiting for an answer. No socket, no
//! task.

use crate::clock::Moment;
use crate::limits::SESSION_QUEUE_MAX;
use crate::transport::failure::{Cause, Failure, Silence};
use std::collections::VecDeque;
use std::task::Waker;
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::Instant;
use weir_proto::frame::{Answer, ClientFrame, Encoded, Operation};
use weir_proto::limits::{FRAME_BYTES_MAX, FRAME_OPERATIONS_MAX};
use weir_proto::v1::{SessionLimits, SessionRequest, session_answer};

/// The released name of this module in log filters.
const LOG: &str = "weir_client::session::queue";

/// Overhead of an operation in bytes: keys, lengths, sequence and timeout.
const OPERATION_BYTES: usize = 32;
/// Overhead of a frame in bytes.
const FRAME_BYTES: usize = 16;

/// An answer, and when its operation was handed to the stream: the client rule counts from there.
#[derive(Debug)]
pub(crate) struct TimedAnswer {
    pub(crate) handed_at: Moment,
    pub(crate) answer: Answer,
}

/// The result of a call.
pub(super) type Reply = Result<TimedAnswer, CallFailure>;

/// Why a call has no answer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum CallFailure {
    /// The node does not support sessions. Nothing happened.
    Unimplemented,
    /// Any other failure.
    Failed(Failure),
}

/// An operation that waits for a frame.
struct Queued {
    sequence: u64,
    operation: Operation,
    bytes: usize,
    until: Instant,
    reply: oneshot::Sender<Reply>,
}

/// An operation that waits for its answer.
struct InFlight {
    sequence: u64,
    handed_at: Moment,
    reply: oneshot::Sender<Reply>,
}

/// The operations of one session, from their submission to their answers.
pub(super) struct OperationQueue {
    queue: VecDeque<Queued>,
    /// In order of their sequence numbers, which is mostly that of their answers.
    in_flight: VecDeque<InFlight>,
    next_sequence: u64,
    /// The node's limits; `None` until its hello has arrived. Nothing is sent before that.
    limits: Option<Limits>,
    /// When something was last received from the node.
    received_at: Option<Instant>,
    /// The error for further calls, once the session has ended.
    ended: Option<CallFailure>,
    /// Calls that have not ended.
    calls: usize,
    /// No further calls are accepted; the session ends with the last one.
    retired: bool,
    /// The writer of the stream, while it waits for operations.
    pub(super) writer: Option<Waker>,
}

/// The node's limits for a session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Limits {
    operations: usize,
    bytes: usize,
    in_flight: usize,
}

impl Limits {
    /// The limits of the node and this client combined; at least one operation, or nothing could ever be sent.
    fn of(given: &SessionLimits) -> Limits {
        let number = |given: u32| usize::try_from(given).unwrap_or(usize::MAX);
        Limits {
            operations: number(given.frame_operations).clamp(1, FRAME_OPERATIONS_MAX),
            bytes: number(given.frame_bytes).min(FRAME_BYTES_MAX),
            in_flight: number(given.operations_in_flight).max(1),
        }
    }
}

/// How far an operation got before its caller stopped waiting.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Stage {
    /// Sent to the node at this time. The node may have performed it.
    Sent(Instant),
    /// Not sent: the session is not open, or the node answers nothing.
    Unsent,
    /// Not sent: the session was busy with other operations, and the node does answer.
    Backlogged,
}

impl OperationQueue {
    pub(super) fn new() -> OperationQueue {
        OperationQueue {
            queue: VecDeque::new(),
            in_flight: VecDeque::new(),
            next_sequence: 1,
            limits: None,
            received_at: None,
            ended: None,
            calls: 0,
            retired: false,
            writer: None,
        }
    }

    /// Queues an operation for the next frame. Returns its sequence number and the receiver of its reply.
    pub(super) fn push(
        &mut self,
        operation: Operation,
        until: Instant,
    ) -> Result<(u64, oneshot::Receiver<Reply>), CallFailure> {
        if let Some(ended) = &self.ended {
            return Err(ended.clone());
        }
        if self.queue.len() >= SESSION_QUEUE_MAX {
            return Err(CallFailure::Failed(Failure::not_accepted()));
        }
        let sequence = self.next_sequence;
        self.next_sequence += 1;
        let (reply, answer) = oneshot::channel();
        let bytes = operation.size() + OPERATION_BYTES;
        self.queue.push_back(Queued {
            sequence,
            operation,
            bytes,
            until,
            reply,
        });
        self.calls += 1;
        Ok((sequence, answer))
    }

    /// A call has ended, in whatever way. True if the session has nothing left to do.
    pub(super) fn call_ended(&mut self) -> bool {
        self.calls = self.calls.saturating_sub(1);
        self.is_finished()
    }

    /// Accepts no further calls. True if the session has nothing left to do.
    pub(super) fn retire(&mut self) -> bool {
        self.retired = true;
        self.is_finished()
    }

    fn is_finished(&self) -> bool {
        self.retired && self.calls == 0
    }

    /// The error for further calls, once the session has ended.
    pub(super) fn end_reason(&self) -> Option<&CallFailure> {
        self.ended.as_ref()
    }

    /// The stage of an operation whose caller, which arrived at `since`, has stopped waiting.
    pub(super) fn stage(&self, sequence: u64, since: Instant) -> Stage {
        if let Some(in_flight) = self
            .position(sequence)
            .and_then(|at| self.in_flight.get(at))
        {
            return Stage::Sent(in_flight.handed_at.instant());
        }
        match self.received_at {
            Some(received_at) if self.limits.is_some() && received_at >= since => Stage::Backlogged,
            Some(_) | None => Stage::Unsent,
        }
    }

    /// The index of an operation among those in flight.
    fn position(&self, sequence: u64) -> Option<usize> {
        if self.in_flight.front()?.sequence == sequence {
            return Some(0);
        }
        self.in_flight
            .binary_search_by_key(&sequence, |it| it.sequence)
            .ok()
    }

    /// The node has sent its hello.
    pub(super) fn opened(&mut self, limits: &SessionLimits, now: Instant) {
        self.limits = Some(Limits::of(limits));
        self.received_at = Some(now);
    }

    /// True if the node has sent its hello.
    pub(super) fn was_open(&self) -> bool {
        self.limits.is_some()
    }

    /// When the node has last sent anything.
    pub(super) fn received_at(&self) -> Option<Instant> {
        self.received_at
    }

    /// The next frame, if operations are queued and the node has room for them.
    pub(super) fn next_frame(&mut self, now: Moment) -> Option<Encoded<SessionRequest>> {
        let limits = self.limits?;
        if self.queue.is_empty() || self.is_room_too_small(limits) {
            return None;
        }
        let mut frame = ClientFrame::with_capacity(self.queue.len().min(limits.operations));
        let (mut operations, mut bytes) = (0, FRAME_BYTES);
        while operations < limits.operations && self.in_flight.len() < limits.in_flight {
            let room = operations == 0
                || self
                    .queue
                    .front()
                    .is_some_and(|next| bytes + next.bytes <= limits.bytes);
            let Some(next) = self.queue.pop_front_if(|_| room) else {
                break;
            };
            // The caller has stopped waiting: do not send it.
            if next.reply.is_closed() {
                continue;
            }
            bytes += next.bytes;
            operations += 1;
            frame.push(
                next.sequence,
                micros_left(next.until, now.instant()),
                &next.operation,
            );
            self.in_flight.push_back(InFlight {
                sequence: next.sequence,
                handed_at: now,
                reply: next.reply,
            });
        }
        (operations > 0).then(|| frame.finish())
    }

    /// True if the node has too little room to be worth a frame. Otherwise a full session would settle into
    /// frames of one operation each, because every answer makes room for one (silly window syndrome: D. Clark,
    /// RFC 813). Operations wait until half a frame fits, or all that are queued.
    fn is_room_too_small(&self, limits: Limits) -> bool {
        let room = limits.in_flight.saturating_sub(self.in_flight.len());
        let worth = limits.operations.min(limits.in_flight).div_ceil(2);
        room < worth.min(self.queue.len())
    }

    /// Passes answers to their callers.
    pub(super) fn answered(&mut self, answers: Vec<(u64, Answer)>, now: Instant) {
        self.received_at = Some(now);
        for (sequence, answer) in answers {
            let in_flight = self
                .position(sequence)
                .and_then(|at| self.in_flight.remove(at));
            let Some(InFlight {
                handed_at, reply, ..
            }) = in_flight
            else {
                tracing::debug!(target: LOG, sequence, "answer to an unknown operation");
                continue;
            };
            let result = without_error(answer).map(|answer| TimedAnswer { handed_at, answer });
            let result = result.map_err(CallFailure::Failed);
            // The caller may have stopped waiting.
            let _ = reply.send(result);
        }
    }

    /// The node ends the session and has performed nothing after `last`.
    pub(super) fn goodbye(&mut self, last: u64, failure: &Failure) {
        let performed = self.in_flight.partition_point(|it| it.sequence <= last);
        for in_flight in self.in_flight.drain(performed..) {
            let _ = in_flight
                .reply
                .send(Err(CallFailure::Failed(failure.clone())));
        }
        self.end(
            CallFailure::Failed(failure.clone()),
            "the node said goodbye",
        );
    }

    /// Ends the session. Operations not yet sent fail with `unsent`; those in flight may have been performed.
    pub(super) fn end(&mut self, unsent: CallFailure, message: &str) {
        let sent = match &unsent {
            // A refusal is not an outage, and must not look like one.
            CallFailure::Failed(failure) if failure.is_fault() => unsent.clone(),
            CallFailure::Failed(_) | CallFailure::Unimplemented => {
                let cause = Cause::Silent(Silence::Node);
                CallFailure::Failed(Failure::sent(cause, message.to_owned()))
            }
        };
        let in_flight = std::mem::take(&mut self.in_flight).into_iter();
        let queued = std::mem::take(&mut self.queue).into_iter();
        let replies = in_flight
            .map(|in_flight| (in_flight.reply, &sent))
            .chain(queued.map(|queued| (queued.reply, &unsent)));
        let mut counted = false;
        for (reply, reason) in replies {
            let reason = if counted {
                reason.counted_once()
            } else {
                reason.clone()
            };
            counted |= reply.send(Err(reason)).is_ok();
        }
        self.ended.get_or_insert(unsent.counted_once());
    }
}

impl CallFailure {
    /// The same failure for further calls: it counts against the node only once. Hundreds are in flight in a session,
    /// and a node must not be avoided for one lost connection.
    fn counted_once(&self) -> CallFailure {
        let mut repeated = self.clone();
        if let CallFailure::Failed(Failure { cause, .. }) = &mut repeated
            && *cause == Cause::Silent(Silence::Node)
        {
            *cause = Cause::Silent(Silence::Session);
        }
        repeated
    }
}

fn without_error(answer: Answer) -> Result<Answer, Failure> {
    let Answer::Other(other) = answer else {
        return Ok(answer);
    };
    let other = other.ok_or_else(Failure::invalid_answer)?;
    if let session_answer::Answer::Error(error) = *other {
        return Err(Failure::of_session(error));
    }
    Ok(Answer::Other(Some(other)))
}

/// Zero would mean no timeout.
fn micros_left(until: Instant, now: Instant) -> u64 {
    let left: Duration = until.saturating_duration_since(now);
    u64::try_from(left.as_micros()).unwrap_or(u64::MAX).max(1)
}

#[cfg(test)]
mod tests;
