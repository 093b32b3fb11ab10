//! One stream to one node that carries the operations of all callers.
//!
//! Callers put operations into the [`OperationQueue`]; the writer of the stream takes out as many as fit into a
//! frame. So the first operation is sent at once, and frames fill while the previous one is being written. One
//! task per session reads the answers and passes each to its caller. Nothing is retried or judged here: when a
//! session breaks, each caller learns what is known about its operation, and continues as after a broken unary
//! call.

mod queue;
mod run;

pub(crate) use self::queue::{CallFailure, TimedAnswer};
use self::queue::{OperationQueue, Reply, Stage};
use crate::Channel;
use crate::call::wake_registry::WakeRegistry;
use crate::limits::FAIR_TRY_MIN;
use crate::lock::lock;
use crate::routing::departure::Departure;
use crate::transport::failure::{Cause, Failure, Silence};
use crate::transport::rpc::Rpc;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::{Notify, oneshot};
use tokio::time::Instant;
use weir_proto::v1::ClientHello;

/// A session that accepts calls. Dropping it ends the stream as soon as the calls in it have ended.
pub(crate) struct Session {
    shared: Arc<Shared>,
}

/// Shared by callers, the writer of the stream and the reading task.
struct Shared {
    /// Unique among the sessions of this client.
    id: u64,
    queue: Mutex<OperationQueue>,
    wakes: Arc<WakeRegistry>,
    departure: Arc<Mutex<Departure>>,
    /// Notified when a retired session has nothing left to do.
    finished: Notify,
}

/// How a session ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct SessionEnd {
    /// The error for calls that come too late.
    pub(crate) reason: CallFailure,
    /// True if the node had sent its hello.
    pub(crate) was_open: bool,
}

impl Session {
    /// Opens a session over `channel` in the background. Calls may be made at once. Must be called inside a
    /// tokio runtime.
    pub(crate) fn open(
        id: u64,
        channel: Channel,
        hello: ClientHello,
        wakes: Arc<WakeRegistry>,
        departure: Arc<Mutex<Departure>>,
    ) -> Session {
        let shared = Arc::new(Shared {
            id,
            queue: Mutex::new(OperationQueue::new()),
            wakes,
            departure,
            finished: Notify::new(),
        });
        tokio::spawn(run::run(shared.clone(), channel, hello));
        Session { shared }
    }

    /// A handle for making calls, which stays valid when the session is replaced.
    pub(crate) fn caller(&self) -> Caller {
        Caller {
            shared: self.shared.clone(),
        }
    }

    /// True once the node has sent its hello.
    pub(crate) fn was_open(&self) -> bool {
        lock(&self.shared.queue).was_open()
    }

    /// When the node has last sent anything in it.
    pub(crate) fn received_at(&self) -> Option<Instant> {
        lock(&self.shared.queue).received_at()
    }

    /// How it ended, if it has.
    pub(crate) fn end(&self) -> Option<SessionEnd> {
        let queue = lock(&self.shared.queue);
        let reason = queue.end_reason()?.clone();
        let was_open = queue.was_open();
        Some(SessionEnd { reason, was_open })
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        let writer = {
            let mut queue = lock(&self.shared.queue);
            if queue.retire() {
                self.shared.finished.notify_one();
            }
            queue.writer.take()
        };
        if let Some(writer) = writer {
            writer.wake();
        }
    }
}

/// See [`Session::caller`].
pub(crate) struct Caller {
    shared: Arc<Shared>,
}

impl Caller {
    /// Sends one operation and waits for its answer until `timeout` after `since`.
    pub(crate) async fn call<R: Rpc>(
        &self,
        message: &R,
        since: Instant,
        timeout: Duration,
    ) -> Result<TimedAnswer, CallFailure> {
        let until = since + timeout;
        let (sequence, reply, waiter) = self.push(message, until)?;
        let _call = Call(&self.shared);
        match tokio::time::timeout_at(until, reply).await {
            Ok(Ok(result)) => result,
            // The queue replies to all its operations before it is dropped.
            Ok(Err(_)) => Err(CallFailure::Failed(Failure::invalid_answer())),
            Err(_) => {
                let stage = self.abandoned(sequence, since, waiter);
                Err(CallFailure::Failed(Caller::unanswered(stage, timeout)))
            }
        }
    }

    /// Queues an operation. Returns its sequence number, the receiver of its reply, and its attempt if that wants wakes.
    fn push<R: Rpc>(
        &self,
        message: &R,
        until: Instant,
    ) -> Result<(u64, oneshot::Receiver<Reply>, Option<u64>), CallFailure> {
        let invalid = || CallFailure::Failed(Failure::invalid_answer());
        let operation = message.operation().ok_or_else(invalid)?;
        let waiter = message.waiter();
        if let Some(attempt) = waiter {
            self.shared.wakes.set_session(attempt, self.shared.id);
        }
        let (pushed, writer) = {
            let mut queue = lock(&self.shared.queue);
            let pushed = queue.push(operation, until)?;
            (pushed, queue.writer.take())
        };
        if let Some(writer) = writer {
            writer.wake();
        }
        let (sequence, reply) = pushed;
        Ok((sequence, reply, waiter))
    }

    /// The stage of an operation that its caller gave up. If the session is not open yet, records that the
    /// caller was waiting for it.
    fn abandoned(&self, sequence: u64, since: Instant, waiter: Option<u64>) -> Stage {
        let queue = lock(&self.shared.queue);
        if let Some(attempt) = waiter
            && !queue.was_open()
        {
            // The queue stays locked, so that the session cannot open in between.
            self.shared.wakes.gave_up_in(attempt, self.shared.id);
        }
        queue.stage(sequence, since)
    }

    fn unanswered(stage: Stage, timeout: Duration) -> Failure {
        let unsent =
            |cause| Failure::new(cause, format!("not sent within {} ms", timeout.as_millis()));
        match stage {
            Stage::Sent(at) if !is_fair(at.elapsed(), timeout) => {
                // It was queued behind others for most of its time.
                Failure::cut_short(at.elapsed().max(Duration::from_micros(1)))
            }
            Stage::Sent(_) => Failure::timed_out(timeout),
            Stage::Unsent => unsent(Cause::Silent(Silence::Timeout)),
            Stage::Backlogged => unsent(Cause::CutShort),
        }
    }
}

/// Counts a call until dropped.
struct Call<'a>(&'a Shared);

impl Drop for Call<'_> {
    fn drop(&mut self) {
        if lock(&self.0.queue).call_ended() {
            self.0.finished.notify_one();
        }
    }
}

/// True if a node that had an operation for `handed_for`, in a try of `timeout`, can be blamed for not
/// answering.
///
/// Every operation is queued for a moment first. So a try of no more than [`FAIR_TRY_MIN`] counts if the node
/// had it for half of the time; otherwise short tries would never reveal an outage.
fn is_fair(handed_for: Duration, timeout: Duration) -> bool {
    handed_for >= FAIR_TRY_MIN.min(timeout / 2)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_try_that_was_mostly_queued_is_not_blamed_on_the_node() {
        let us = Duration::from_micros;
        let rows = [
            // A short timeout: sent at once, a moment later, and late.
            (50_000, 50_000, true),
            (49_900, 50_000, true),
            (25_000, 50_000, true),
            (24_999, 50_000, false),
            (900, 1_000, true),
            (400, 1_000, false),
            // The default timeout.
            (249_000, 250_000, true),
            (50_000, 250_000, true),
            (49_999, 250_000, false),
        ];
        for (handed_for, timeout, fair) in rows {
            let is_fair = is_fair(us(handed_for), us(timeout));
            assert_eq!(is_fair, fair, "{handed_for} of {timeout} us");
        }
    }
}
