//! The bounded queue in front of the log.

use super::commit_times::CommitTimes;
use super::delivery::Delivery;
use super::{Answer, Refused, SubmitError};
use crate::limits::{
    ENTRY_BYTES_MAX, ENTRY_OPERATIONS_MAX, PIPELINED_OPERATIONS_MIN, QUEUE_BYTES_MAX,
    QUEUE_BYTES_RESERVED, QUEUE_CONGESTED_AFTER, QUEUE_CONGESTED_OPERATIONS, QUEUE_OPERATIONS_MAX,
    QUEUE_OPERATIONS_RESERVED, RETRY_HINT_MAX, RETRY_HINT_MIN,
};
use crate::telemetry::spans;
use std::collections::VecDeque;
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::Instant;
use tracing::Span;
use weir_admission::{Operation, SystemOperation, WorkerOperation};
use weir_proto::stored::stored_bytes_max;
use weir_raft::host::Spawner;

/// Operations of one caller that belong to one entry and share one answer.
#[derive(Debug)]
pub(super) struct Queued {
    operations: Vec<Operation>,
    deadline: Option<Instant>,
    pub(super) since: Instant,
    bytes: usize,
    /// True if every operation frees capacity.
    frees_capacity: bool,
    answer: oneshot::Sender<Answer>,
    /// The caller's thread, if that serves only clients.
    thread: Option<Spawner>,
    /// The span in which the submission was received, and the span of its time in the queue.
    receive: Span,
    _batch: Span,
}

/// The rest of a submission after its operations were proposed.
#[derive(Debug)]
pub(super) struct Waiter {
    pub(super) operations: usize,
    deadline: Option<Instant>,
    /// The channel for the answer; `None` once it is sent.
    answer: Option<oneshot::Sender<Answer>>,
    thread: Option<Spawner>,
}

impl Waiter {
    /// Answers, unless already answered. The caller may be gone.
    pub(super) fn answer(&mut self, answer: Answer) {
        if let Some(sender) = self.answer.take() {
            let _ = sender.send(answer);
        }
    }

    /// Like [`Waiter::answer`], but a caller on another thread gets it with `delivery`. True if it was answered here.
    pub(super) fn answer_by(mut self, delivery: &mut Delivery, answer: Answer) -> bool {
        let Some(thread) = &self.thread else {
            self.answer(answer);
            return true;
        };
        if let Some(sender) = self.answer {
            delivery.add(thread, sender, answer);
        }
        false
    }

    pub(super) fn is_waiting(&self) -> bool {
        self.answer.is_some()
    }

    pub(super) fn is_past(&self, now: Instant) -> bool {
        self.deadline.is_some_and(|deadline| deadline <= now)
    }
}

impl Queued {
    pub(super) fn new(
        operations: Vec<Operation>,
        deadline: Option<Instant>,
        answer: oneshot::Sender<Answer>,
        since: Instant,
    ) -> Queued {
        let bytes = operations.iter().map(stored_bytes_max).sum();
        let frees_capacity = operations.iter().all(frees_capacity);
        let batch = spans::batch(operations.len());
        Queued {
            operations,
            deadline,
            since,
            bytes,
            frees_capacity,
            answer,
            thread: Spawner::of_client_thread(),
            receive: Span::current(),
            _batch: batch,
        }
    }

    /// Answers without proposing.
    pub(super) fn refuse(self, error: SubmitError) {
        let _ = self.answer.send(Err(error));
    }

    /// Separates the operations from the waiter for their outcomes, and returns the span in which they were received.
    pub(super) fn split(self) -> (Vec<Operation>, Waiter, Span) {
        let waiter = Waiter {
            operations: self.operations.len(),
            deadline: self.deadline,
            answer: Some(self.answer),
            thread: self.thread,
        };
        (self.operations, waiter, self.receive)
    }

    fn into_refused(self, error: SubmitError) -> Refused {
        Refused {
            error,
            operations: self.operations,
        }
    }

    pub(super) fn is_past(&self, now: Instant) -> bool {
        self.deadline.is_some_and(|deadline| deadline <= now)
    }

    /// True if the submission's deadline comes before an entry that takes this long could answer it. Operations that free capacity
    /// are of use without an answer.
    pub(super) fn is_hopeless(&self, now: Instant, commit_time: Duration) -> bool {
        !self.frees_capacity && !commit_time.is_zero() && self.is_past(now + commit_time)
    }

    /// True if the submission has waited too long. Operations that free capacity count from the last committed entry,
    /// so they are dropped only if the log makes no progress.
    pub(super) fn is_stuck(&self, now: Instant, progress: Instant, wait_max: Duration) -> bool {
        let since = if self.frees_capacity {
            self.since.max(progress)
        } else {
            self.since
        };
        now - since >= wait_max
    }

    /// True if the caller is gone and dropping the operations loses nothing.
    pub(super) fn is_abandoned(&self) -> bool {
        self.answer.is_closed() && !self.frees_capacity
    }
}

/// True for operations that free capacity or report use: they have a reserved part of the queue.
pub(crate) fn frees_capacity(operation: &Operation) -> bool {
    match operation {
        Operation::Worker(WorkerOperation::Release(_) | WorkerOperation::Cancel(_))
        | Operation::Worker(WorkerOperation::Extend(_) | WorkerOperation::Unwake(_))
        | Operation::System(SystemOperation::Renew(_))
        | Operation::System(SystemOperation::Calendar(_) | SystemOperation::Tick)
        | Operation::System(SystemOperation::Delivered(_) | SystemOperation::UnwakeInherited(_))
        | Operation::Worker(WorkerOperation::Report(_)) => true,
        Operation::Worker(WorkerOperation::Admit(_))
        | Operation::Admin(_)
        | Operation::System(SystemOperation::Upgrade(_) | SystemOperation::Seed(_)) => false,
    }
}

/// What the pump needs to propose the next entry.
#[derive(Clone, Copy, Debug, Default)]
pub(super) enum Awaited {
    /// Any submission.
    #[default]
    Any,
    /// Enough operations for an entry beside those in flight, or any from this time on.
    Enough { until: Instant },
    /// Something else than a submission. The pump looks at the queue again by itself.
    Other,
}

/// Submissions in order, within the bounds in [`crate::limits`].
#[derive(Debug, Default)]
pub(super) struct Queue {
    waiting: VecDeque<Queued>,
    operations: usize,
    bytes: usize,
    closed: bool,
    awaited: Awaited,
    /// Since when the queue has held more than the entries in flight can take, without draining in between.
    congested_since: Option<Instant>,
    /// Moving average of the time from proposing an entry to its commit.
    entry_time: Duration,
    pub(super) commit_times: CommitTimes,
    /// Operations accepted and refused recently.
    accepted: u64,
    refused: u64,
}

impl Queue {
    /// Queues a submission, or returns its operations if there is no room. True if the pump must be woken for it.
    pub(super) fn push(&mut self, submission: Queued) -> Result<bool, Refused> {
        if self.closed {
            return Err(submission.into_refused(SubmitError::Stopped));
        }
        if submission.is_hopeless(submission.since, self.commit_times.needed(submission.since)) {
            return Err(submission.into_refused(SubmitError::Expired));
        }
        let (operations_max, bytes_max) = if submission.frees_capacity {
            (QUEUE_OPERATIONS_MAX, QUEUE_BYTES_MAX)
        } else if self.is_congested(submission.since) {
            (
                QUEUE_CONGESTED_OPERATIONS,
                QUEUE_BYTES_MAX - QUEUE_BYTES_RESERVED,
            )
        } else {
            (
                QUEUE_OPERATIONS_MAX - QUEUE_OPERATIONS_RESERVED,
                QUEUE_BYTES_MAX - QUEUE_BYTES_RESERVED,
            )
        };
        let more = submission.operations.len();
        let operations = self.operations + more;
        let bytes = self.bytes + submission.bytes;
        if operations > operations_max || bytes > bytes_max {
            self.refused += more as u64;
            let retry_in = self.retry_in();
            return Err(submission.into_refused(SubmitError::Overloaded { retry_in }));
        }
        if operations > QUEUE_CONGESTED_OPERATIONS {
            self.congested_since.get_or_insert(submission.since);
        }
        self.accepted += more as u64;
        self.operations = operations;
        self.bytes = bytes;
        let now = submission.since;
        self.waiting.push_back(submission);
        Ok(self.offers(self.awaited, now))
    }

    /// True if the queue has what the pump awaits. Otherwise the submission that brings it wakes the pump.
    pub(super) fn offers(&mut self, awaited: Awaited, now: Instant) -> bool {
        let has_it = match awaited {
            _ if self.is_empty() => false,
            Awaited::Any => true,
            Awaited::Enough { until } => {
                until <= now || self.operations >= PIPELINED_OPERATIONS_MIN || self.has_full_entry()
            }
            Awaited::Other => false,
        };
        self.awaited = if has_it { Awaited::Other } else { awaited };
        has_it
    }

    /// True if the queue is persistently long, not just in a burst: letting it grow would only add latency.
    fn is_congested(&self, now: Instant) -> bool {
        let since = self.congested_since;
        since.is_some_and(|since| now.saturating_duration_since(since) >= QUEUE_CONGESTED_AFTER)
    }

    /// The time in which half of the queue drains, multiplied by the recent ratio of offered to accepted operations.
    fn retry_in(&self) -> Duration {
        let entries = self.operations.div_ceil(ENTRY_OPERATIONS_MAX).div_ceil(2) as u64;
        let times = 1 + self.refused / self.accepted.max(1);
        let entries = u32::try_from(entries.saturating_mul(times)).unwrap_or(u32::MAX);
        self.entry_time
            .saturating_mul(entries)
            .clamp(RETRY_HINT_MIN, RETRY_HINT_MAX)
    }

    /// Records how long the last entry took from proposal to commit.
    pub(super) fn observe(&mut self, entry_time: Duration) {
        self.entry_time = (self.entry_time * 7 + entry_time) / 8;
        self.commit_times.committed(entry_time);
        // Recent counts decay with each entry.
        self.accepted -= self.accepted.div_ceil(8);
        self.refused -= self.refused.div_ceil(8);
    }

    /// Removes the submissions for the next entry: the oldest that fit together, at least one.
    pub(super) fn take_entry(&mut self) -> Vec<Queued> {
        let (mut operations, mut bytes) = (0, 0);
        let mut count = 0;
        for submission in &self.waiting {
            operations += submission.operations.len();
            bytes += submission.bytes;
            if count > 0 && (operations > ENTRY_OPERATIONS_MAX || bytes > ENTRY_BYTES_MAX) {
                break;
            }
            count += 1;
        }
        let taken: Vec<Queued> = self.waiting.drain(..count).collect();
        self.subtract(&taken);
        taken
    }

    /// Removes every submission for which `leaves` holds, in order.
    pub(super) fn take(&mut self, leaves: impl Fn(&Queued) -> bool) -> Vec<Queued> {
        if !self.waiting.iter().any(&leaves) {
            return Vec::new();
        }
        let (taken, kept): (Vec<_>, Vec<_>) = self.waiting.drain(..).partition(|s| leaves(s));
        self.waiting.extend(kept);
        self.subtract(&taken);
        taken
    }

    fn subtract(&mut self, taken: &[Queued]) {
        for submission in taken {
            self.operations -= submission.operations.len();
            self.bytes -= submission.bytes;
        }
        if self.operations <= ENTRY_OPERATIONS_MAX {
            self.congested_since = None;
        }
    }

    /// True if the queue holds enough for a full entry.
    fn has_full_entry(&self) -> bool {
        self.operations >= ENTRY_OPERATIONS_MAX || self.bytes >= ENTRY_BYTES_MAX
    }

    pub(super) fn operations(&self) -> usize {
        self.operations
    }

    pub(super) fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    pub(super) fn close(&mut self) {
        self.closed = true;
    }

    pub(super) fn is_closed(&self) -> bool {
        self.closed
    }
}
