//! A caller's side of a session: queueing one operation, and waiting for its reply.

use super::queue::{CallFailure, Reply, Stage, Timed};
use super::slots::CallId;
use super::{Shared, wake_writer};
use crate::limits::FAIR_TRY_MIN;
use crate::lock::lock;
use crate::transport::failure::{Cause, Failure, Silence};
use crate::transport::rpc::Rpc;
use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::oneshot;
use tokio::time::Instant;
use weir_proto::frame::Answer;

/// See [`super::Session::caller`].
pub(crate) struct Caller(pub(super) Arc<Shared>);

/// An operation in a session. If it is dropped before its frame is written, it is not sent.
pub(crate) struct SessionCall {
    shared: Arc<Shared>,
    id: CallId,
    /// The operation's attempt, if that wants wakes.
    waiter: Option<u64>,
    /// True if the call has set the session's alarm. One from another runtime does not: the session's runtime may be
    /// blocked or gone, and its timer with it.
    has_set_alarm: bool,
}

/// An ask that may stay in flight after its call has ended.
pub(crate) struct Straggler {
    shared: Arc<Shared>,
    sequence: u64,
}

impl Straggler {
    /// Tells whether the ask is decided or fails after all. `None` if it is not in flight, or enough others are listened for.
    pub(crate) fn answer(&self) -> Option<oneshot::Receiver<Result<(), Failure>>> {
        lock(&self.shared.queue).listen_for(self.sequence)
    }
}

impl Caller {
    /// Queues an operation whose time is over at `until`.
    pub(crate) fn call<R: Rpc>(
        self,
        message: &R,
        until: Instant,
    ) -> Result<SessionCall, CallFailure> {
        let Caller(shared) = self;
        let waiter = message.waiter();
        if let Some(attempt) = waiter {
            shared.wakes.set_session(attempt, shared.id);
        }
        let has_set_alarm = Handle::try_current().is_ok_and(|it| it.id() == shared.runtime);
        let mut queue = lock(&shared.queue);
        let id = queue.push(until, |operation| message.write(operation))?;
        let has_moved_alarm = has_set_alarm && queue.set_alarm(until);
        wake_writer(queue);
        if has_moved_alarm {
            shared.alarm_moved.notify_one();
        }
        Ok(SessionCall {
            shared,
            id,
            waiter,
            has_set_alarm,
        })
    }
}

impl SessionCall {
    /// A handle for the answer that may come after this call has timed out.
    pub(crate) fn straggler(&self) -> Straggler {
        Straggler {
            shared: self.shared.clone(),
            sequence: self.id.sequence,
        }
    }

    /// Waits for the reply until `timeout` after `since`, which is when the operation's time is over.
    pub(crate) async fn reply(self, since: Instant, timeout: Duration) -> Reply {
        if let Some(reply) = poll_fn(|context| self.poll_watched(context, |_| true)).await {
            return reply;
        }
        let reply = poll_fn(|context| {
            let calls = &mut lock(&self.shared.queue).calls;
            calls.waits(self.id, context.waker());
            (calls.take_if(self.id, |_| true)).map_or(Poll::Pending, Poll::Ready)
        });
        // Boxed, or the future of every caller would have room for a timer.
        let reply = Box::pin(tokio::time::timeout_at(since + timeout, reply)).await;
        reply.unwrap_or_else(|_| {
            let failure = SessionCall::unanswered(self.abandoned(since), timeout);
            Err(CallFailure::Failed(failure))
        })
    }

    /// The decision of an ask, if it comes while the session watches the call. After `None`, [`SessionCall::reply`] has the rest.
    #[inline]
    pub(crate) fn poll_decision(&self, context: &Context<'_>) -> Poll<Option<Timed<Answer>>> {
        let is_decision =
            |reply: &Reply| matches!(reply, Ok(it) if matches!(it.answer, Answer::Ask(_)));
        let reply = self.poll_watched(context, is_decision);
        reply.map(|reply| reply?.ok())
    }

    /// Polls for the call's reply, relying on the session's timer. It is ready with `None` if the reply is not wanted,
    /// or if the call has to go on waiting with a timer of its own.
    #[inline]
    fn poll_watched(
        &self,
        context: &Context<'_>,
        is_wanted: fn(&Reply) -> bool,
    ) -> Poll<Option<Reply>> {
        let mut queue = lock(&self.shared.queue);
        let is_watched = self.has_set_alarm && queue.is_watched(self.id);
        if is_watched && queue.calls.waits(self.id, context.waker()) {
            return Poll::Pending;
        }
        Poll::Ready(queue.calls.take_if(self.id, is_wanted))
    }

    /// The stage of an operation that its caller gave up. If the session is not open yet, records that the
    /// caller was waiting for it.
    fn abandoned(&self, since: Instant) -> Stage {
        let queue = lock(&self.shared.queue);
        if let Some(attempt) = self.waiter
            && !queue.was_open()
        {
            // The queue stays locked, so that the session cannot open in between.
            self.shared.wakes.gave_up_in(attempt, self.shared.id);
        }
        queue.stage(self.id.sequence, since)
    }

    fn unanswered(stage: Stage, timeout: Duration) -> Failure {
        let unsent =
            |cause| Failure::new(cause, format!("not sent within {} ms", timeout.as_millis()));
        match stage {
            Stage::Sent(at) if !is_fair(at.elapsed(), timeout) => {
                // The operation was queued behind others for most of its time.
                Failure::cut_short(at.elapsed().max(Duration::from_micros(1)))
            }
            Stage::Sent(_) => Failure::timed_out(timeout),
            Stage::Unsent => unsent(Cause::Silent(Silence::Timeout)),
            Stage::Backlogged => unsent(Cause::CutShort),
        }
    }
}

impl Drop for SessionCall {
    fn drop(&mut self) {
        if lock(&self.shared.queue).call_ended(self.id) {
            self.shared.finished.notify_one();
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
