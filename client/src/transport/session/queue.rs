//! The operations of one session: those queued for a frame, and those waiting for an answer. No socket, no
//! task.

use super::slots::{CallId, Slots};
use crate::clock::{Moment, micros};
use crate::limits::{SESSION_QUEUE_MAX, STRAGGLERS_MAX};
use crate::transport::failure::{Cause, Failure, Silence};
use std::collections::{BTreeMap, VecDeque};
use std::task::Waker;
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

/// An answer, and when its request was handed to the transport: the client rule counts from there.
#[derive(Debug)]
pub(crate) struct Timed<A> {
    pub(crate) handed_at: Moment,
    pub(crate) answer: A,
}

/// The result of a call.
pub(super) type Reply = Result<Timed<Answer>, CallFailure>;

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
    call: CallId,
    until: Instant,
}

/// An operation that waits for its answer.
struct InFlight {
    call: CallId,
    handed_at: Moment,
}

/// The operations of one session, from their submission to their answers.
#[derive(Default)]
pub(super) struct OperationQueue {
    queue: VecDeque<Queued>,
    /// The operations that await answers, in order of their sequence numbers, which is mostly that of their answers.
    in_flight: VecDeque<InFlight>,
    /// Those among them whose calls have timed out, and who listens for their answers.
    stragglers: BTreeMap<u64, oneshot::Sender<Result<(), Failure>>>,
    next_sequence: u64,
    /// The node's limits; `None` until its hello has arrived. Nothing is sent before that.
    limits: Option<Limits>,
    /// When something was last received from the node.
    pub(super) received_at: Option<Instant>,
    /// The error for further calls, once the session has ended.
    pub(super) ended: Option<CallFailure>,
    pub(super) calls: Slots,
    /// When the session's timer fires: no later than the timeout of any call that it watches.
    alarm_at: Option<Instant>,
    /// The timer watches only calls with a higher sequence number than this.
    watched_after: u64,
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
            next_sequence: 1,
            ..OperationQueue::default()
        }
    }

    /// Begins a call, and queues the operation that `write` encodes for the next frame.
    pub(super) fn push(
        &mut self,
        until: Instant,
        write: impl FnOnce(&mut Operation),
    ) -> Result<CallId, CallFailure> {
        if let Some(ended) = &self.ended {
            return Err(ended.clone());
        }
        if self.queue.len() >= SESSION_QUEUE_MAX {
            return Err(CallFailure::Failed(Failure::not_accepted()));
        }
        let call = self.calls.begin(self.next_sequence, write);
        self.next_sequence += 1;
        self.queue.push_back(Queued { call, until });
        Ok(call)
    }

    /// Has the alarm ring no later than `at`. True if that changes it.
    pub(super) fn set_alarm(&mut self, at: Instant) -> bool {
        let is_earlier = self.alarm_at.is_none_or(|alarm_at| at < alarm_at);
        if is_earlier {
            self.alarm_at = Some(at);
        }
        is_earlier
    }

    pub(super) fn alarm_at(&self) -> Option<Instant> {
        self.alarm_at
    }

    /// True if the call is woken by its timeout at the latest, provided that it has set the alarm.
    pub(super) fn is_watched(&self, call: CallId) -> bool {
        call.sequence > self.watched_after
    }

    /// Rings the alarm: all calls that wait now are woken, and need their own timers from now on.
    pub(super) fn ring(&mut self) {
        self.alarm_at = None;
        self.stop_watching(self.next_sequence - 1);
        self.calls.shrink();
    }

    /// Wakes the calls up to the sequence number `last` that were still watched.
    pub(super) fn stop_watching(&mut self, last: u64) {
        let in_flight = self.in_flight.iter().map(|it| it.call);
        let newest_first = in_flight.chain(self.queue.iter().map(|it| it.call)).rev();
        for call in newest_first.take_while(|it| it.sequence > self.watched_after) {
            self.calls.wake(call);
        }
        self.watched_after = self.watched_after.max(last);
    }

    /// A call has ended, in whatever way. True if the session has nothing left to do.
    pub(super) fn call_ended(&mut self, call: CallId) -> bool {
        self.calls.end(call);
        self.is_finished()
    }

    /// Accepts no further calls. True if the session has nothing left to do.
    pub(super) fn retire(&mut self) -> bool {
        self.retired = true;
        self.is_finished()
    }

    fn is_finished(&self) -> bool {
        self.retired && self.calls.is_empty()
    }

    /// The stage of an operation whose caller, which arrived at `since`, has stopped waiting.
    pub(super) fn stage(&self, sequence: u64, since: Instant) -> Stage {
        let position = self.position(sequence);
        if let Some(in_flight) = position.and_then(|at| self.in_flight.get(at)) {
            return Stage::Sent(in_flight.handed_at.instant());
        }
        match self.received_at {
            Some(received_at) if self.limits.is_some() && received_at >= since => Stage::Backlogged,
            Some(_) | None => Stage::Unsent,
        }
    }

    /// The index of an operation among those in flight.
    fn position(&self, sequence: u64) -> Option<usize> {
        if self.in_flight.front()?.call.sequence == sequence {
            return Some(0);
        }
        self.in_flight
            .binary_search_by_key(&sequence, |it| it.call.sequence)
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

    /// The next frame, if operations are queued and the node has room for them.
    pub(super) fn next_frame(&mut self, now: Moment) -> Option<Encoded<SessionRequest>> {
        let limits = self.limits?;
        if self.queue.is_empty() || self.is_room_too_small(limits) {
            return None;
        }
        let mut frame = ClientFrame::with_capacity(self.queue.len().min(limits.operations));
        let (mut operations, mut bytes) = (0, FRAME_BYTES);
        while operations < limits.operations
            && self.in_flight.len() < limits.in_flight
            && let Some(&Queued { call, until }) = self.queue.front()
        {
            // If the caller has stopped waiting, it is not sent.
            if let Some(operation) = self.calls.operation(call) {
                bytes += operation.size() + OPERATION_BYTES;
                if operations > 0 && bytes > limits.bytes {
                    break;
                }
                operations += 1;
                // Zero would mean no timeout.
                let left_us = micros(until.saturating_duration_since(now.instant())).max(1);
                frame.push(call.sequence, left_us, operation);
                let handed_at = now;
                self.in_flight.push_back(InFlight { call, handed_at });
            }
            self.queue.pop_front();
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

    /// See [`super::Straggler::answer`].
    pub(super) fn listen_for(
        &mut self,
        sequence: u64,
    ) -> Option<oneshot::Receiver<Result<(), Failure>>> {
        if self.stragglers.len() >= STRAGGLERS_MAX || self.position(sequence).is_none() {
            return None;
        }
        let (sender, receiver) = oneshot::channel();
        self.stragglers.insert(sequence, sender);
        Some(receiver)
    }

    #[cold]
    fn tell_stragglers(&mut self, answers: &[(u64, Answer)]) {
        for (sequence, answer) in answers {
            if let Some(listener) = self.stragglers.remove(sequence) {
                let _gone = listener.send(match answer {
                    Answer::Ask(_) => Ok(()),
                    Answer::Other(other) => without_error(other.clone()).map(drop),
                });
            }
        }
    }

    /// Passes answers to their callers.
    pub(super) fn answered(&mut self, answers: Vec<(u64, Answer)>, now: Instant) {
        self.received_at = Some(now);
        if !self.stragglers.is_empty() {
            self.tell_stragglers(&answers);
        }
        for (sequence, answer) in answers {
            let in_flight = match self.position(sequence) {
                Some(0) => self.in_flight.pop_front(),
                at => at.and_then(|at| self.in_flight.remove(at)),
            };
            let Some(InFlight { call, handed_at }) = in_flight else {
                tracing::debug!(target: LOG, sequence, "answer to an unknown operation");
                continue;
            };
            let reply = match answer {
                Answer::Ask(_) => Ok(Timed { handed_at, answer }),
                Answer::Other(other) => without_error(other)
                    .map(|answer| Timed { handed_at, answer })
                    .map_err(CallFailure::Failed),
            };
            self.calls.reply(call, reply);
        }
    }

    /// The node ends the session and has performed nothing after `last`.
    pub(super) fn goodbye(&mut self, last: u64, failure: &Failure) {
        let unsent = CallFailure::Failed(failure.clone());
        let performed = (self.in_flight).partition_point(|it| it.call.sequence <= last);
        for InFlight { call, .. } in self.in_flight.drain(performed..) {
            self.calls.reply(call, Err(unsent.clone()));
        }
        self.end(unsent, "the node said goodbye");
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
        self.stragglers.clear();
        let in_flight = std::mem::take(&mut self.in_flight).into_iter();
        let queued = std::mem::take(&mut self.queue).into_iter();
        let replies = in_flight
            .map(|in_flight| (in_flight.call, &sent))
            .chain(queued.map(|queued| (queued.call, &unsent)));
        let mut counted = false;
        for (call, reason) in replies {
            let reason = if counted {
                reason.counted_once()
            } else {
                reason.clone()
            };
            counted |= self.calls.reply(call, Err(reason));
        }
        self.ended.get_or_insert(unsent.counted_once());
    }
}

impl CallFailure {
    /// A copy of this failure for further calls, so that it counts against the node only once. Hundreds are in flight
    /// in a session, and a node must not be avoided for one lost connection.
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

fn without_error(other: Option<Box<session_answer::Answer>>) -> Result<Answer, Failure> {
    let other = other.ok_or_else(Failure::invalid_answer)?;
    if let session_answer::Answer::Error(error) = *other {
        return Err(Failure::of_session(error));
    }
    Ok(Answer::Other(Some(other)))
}

#[cfg(test)]
mod tests;
