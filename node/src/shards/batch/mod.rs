//! Batches many operations into one log entry.
//!
//! Each shard has one [`Batcher`]. The first operation is proposed at once; while entries are in flight, the next one
//! fills. The queue is bounded in operations and bytes, with a part reserved for operations that free capacity. What
//! does not fit is refused at once, and so is an ask whose deadline is nearer than recent `commit_times`.
//!
//! Callers may be on other threads than the `pump`. They wake it only when it can propose, and get their answers in one
//! `delivery` for each thread and entry.
//!
//! Guarantees, whatever happens to the shard:
//! - Every submission gets exactly one answer: an ask within [`QUEUE_WAIT_MAX`] plus [`COMMIT_WAIT_MAX`]; an operation
//!   that frees capacity within the same time after the last entry committed. Both times grow while commits are slow.
//! - Submissions enter the log in the order in which they were accepted, each within one entry.
//! - An answer other than [`SubmitError::Unknown`] is definite: it is either the outcome, or nothing happened.
//!
//! [`QUEUE_WAIT_MAX`]: crate::limits::QUEUE_WAIT_MAX
//! [`COMMIT_WAIT_MAX`]: crate::limits::COMMIT_WAIT_MAX

mod commit_times;
mod delivery;
mod pump;
mod queue;
#[cfg(test)]
mod tests;

use self::pump::Pump;
pub(crate) use self::queue::frees_capacity;
use self::queue::{Queue, Queued};
use crate::limits::{
    QUEUE_OVERFLOW_OPERATIONS_MAX, QUEUE_WAIT_MAX, RETRY_HINT_MIN, SUBMISSION_OPERATIONS_MAX,
};
use crate::telemetry::metrics::BatchMetrics;
use futures::FutureExt;
use futures::future::{BoxFuture, Either};
use std::future::Future;
use std::pin::{Pin, pin};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::sync::{Notify, Semaphore, oneshot, watch};
use tokio::time::{Instant, timeout_at};
use tracing::Instrument;
use weir_admission::{Operation, Outcome, ShardId};
use weir_raft::host::Spawner;
use weir_raft::{Committed, NodeId, ProposeError};

/// Where batches are proposed: a Raft group, or a fake in tests.
pub trait Propose: Send + Sync + 'static {
    /// Resolves when the batch's entry is committed and applied, or when its outcome is unknown.
    type Pending: Future<Output = Result<Committed, ProposeError>> + Send + 'static;

    /// The shard, for tracing.
    fn shard(&self) -> Option<ShardId> {
        None
    }

    /// Proposes a batch as one log entry. Batches enter the log in the order of the calls.
    fn propose(
        &self,
        batch: Vec<Operation>,
    ) -> impl Future<Output = Result<Self::Pending, ProposeError>> + Send;
}

/// Why a submission has no outcomes.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SubmitError {
    /// The queue is full. Nothing happened.
    #[error("overloaded")]
    Overloaded {
        /// When to retry.
        retry_in: Duration,
    },
    /// The caller's deadline passed before the operations entered the log, or would have before their commit. Nothing happened.
    #[error("deadline passed before the operation was proposed")]
    Expired,
    /// Another node leads, or the leader is unknown. Nothing happened.
    #[error("not the leader of this shard")]
    NotLeader {
        /// The leader, if known.
        leader: Option<NodeId>,
    },
    /// The leader has no quorum. Nothing happened.
    #[error("no quorum")]
    NoQuorum,
    /// The operations were proposed, but their outcome is unknown.
    #[error("outcome unknown")]
    Unknown,
    /// The operations do not form a valid log entry, for example because they are too large. Nothing happened.
    #[error("not a valid log entry: {0}")]
    NotAnEntry(String),
    /// The node is stopping. Nothing happened.
    #[error("node is stopping")]
    Stopped,
}

impl From<ProposeError> for SubmitError {
    fn from(error: ProposeError) -> SubmitError {
        match error {
            ProposeError::NotLeader { leader } => SubmitError::NotLeader { leader },
            ProposeError::NoQuorum => SubmitError::NoQuorum,
            ProposeError::Unknown => SubmitError::Unknown,
            ProposeError::Overloaded => SubmitError::Overloaded {
                retry_in: RETRY_HINT_MIN,
            },
            ProposeError::NotABatch(why) => SubmitError::NotAnEntry(why),
            ProposeError::Stopped => SubmitError::Stopped,
        }
    }
}

/// A submission that was not accepted. Nothing happened.
#[derive(Debug)]
pub struct Refused {
    /// Why.
    pub error: SubmitError,
    /// The submitted operations.
    pub operations: Vec<Operation>,
}

/// The operations of a submission in their order, each with its outcome.
pub type Decided = Vec<(Operation, Outcome)>;

/// The answer to one submission.
pub type Answer = Result<Decided, SubmitError>;

/// Resolves to the answer to a submission that is queued, or waits for room in the queue.
pub type Accepted = Either<Completion, BoxFuture<'static, Answer>>;

/// A future that resolves to the answer to one submission.
///
/// Dropping it abandons the submission. Abandoned asks are not proposed, because nobody could use their grants;
/// operations that free capacity still are.
#[derive(Debug)]
pub struct Completion(oneshot::Receiver<Answer>);

impl Future for Completion {
    type Output = Answer;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Answer> {
        // The sender is dropped without an answer only if the pump's task was aborted.
        Pin::new(&mut self.0)
            .poll(context)
            .map(|answer| answer.unwrap_or(Err(SubmitError::Unknown)))
    }
}

/// Batches operations of one shard into log entries. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Batcher {
    shared: Arc<Shared>,
    drained: watch::Receiver<bool>,
}

#[derive(Debug)]
struct Shared {
    queue: Mutex<Queue>,
    /// Notified of a submission that the pump waits for, and when the batcher is closed.
    changed: Notify,
    /// Notified when operations leave the queue, and when the batcher is closed.
    room: Notify,
    /// One permit for each operation that may wait for room without its caller.
    overflow: Arc<Semaphore>,
}

impl Shared {
    fn queue(&self) -> MutexGuard<'_, Queue> {
        // A poisoned queue is still consistent: no code that can panic runs under the lock.
        self.queue.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Batcher {
    /// Starts a batcher that proposes to `proposer` until it is closed. Requires a tokio runtime.
    pub fn start(proposer: impl Propose, metrics: BatchMetrics) -> Batcher {
        Batcher::start_on(&Spawner::default(), proposer, metrics)
    }

    /// Like [`Batcher::start`], on the thread of the proposer's group.
    pub fn start_on(thread: &Spawner, proposer: impl Propose, metrics: BatchMetrics) -> Batcher {
        let shared = Arc::new(Shared {
            queue: Mutex::new(Queue::default()),
            changed: Notify::new(),
            room: Notify::new(),
            overflow: Arc::new(Semaphore::new(QUEUE_OVERFLOW_OPERATIONS_MAX)),
        });
        let (done, drained) = watch::channel(false);
        let pump = Pump::new(proposer, shared.clone(), metrics);
        thread.spawn(async move {
            pump.run().await;
            done.send_replace(true);
        });
        Batcher { shared, drained }
    }

    /// Accepts operations for one log entry, or refuses them at once.
    ///
    /// `operations` are at most [`SUBMISSION_OPERATIONS_MAX`]; they are applied in order and adjacent to each
    /// other. Consecutive submissions of one caller keep their order. Operations that are not proposed before
    /// `deadline` never will be. A submission may use the reserved part of the queue only if all its operations
    /// free capacity.
    pub fn submit(
        &self,
        operations: Vec<Operation>,
        deadline: Option<Instant>,
    ) -> Result<Completion, SubmitError> {
        self.try_submit(operations, deadline)
            .map_err(|refused| refused.error)
    }

    /// Like [`Batcher::submit`], but returns the operations if they are refused.
    pub fn try_submit(
        &self,
        operations: Vec<Operation>,
        deadline: Option<Instant>,
    ) -> Result<Completion, Refused> {
        debug_assert!(operations.len() <= SUBMISSION_OPERATIONS_MAX);
        let (answer, completion) = oneshot::channel();
        if operations.is_empty() {
            let _ = answer.send(Ok(Vec::new()));
            return Ok(Completion(completion));
        }
        let submission = Queued::new(operations, deadline, answer, Instant::now());
        let wakes_pump = self.shared.queue().push(submission)?;
        if wakes_pump {
            self.shared.changed.notify_one();
        }
        Ok(Completion(completion))
    }

    /// Like [`Batcher::submit`], but operations that free capacity are not lost to overload.
    ///
    /// If all of them free capacity, they are not refused when the queue is full, but wait for room while entries keep
    /// committing. Up to [`QUEUE_OVERFLOW_OPERATIONS_MAX`] of them do so even if the future is dropped.
    pub fn accept(
        &self,
        operations: Vec<Operation>,
        deadline: Option<Instant>,
    ) -> Result<Accepted, SubmitError> {
        let operations = match self.try_submit(operations, deadline) {
            Ok(completion) => return Ok(Either::Left(completion)),
            Err(Refused {
                error: SubmitError::Overloaded { .. },
                operations,
            }) if operations.iter().all(frees_capacity) => operations,
            Err(refused) => return Err(refused.error),
        };
        let count = u32::try_from(operations.len()).unwrap_or(u32::MAX);
        let queued = self.clone().submit_when_room(operations, deadline);
        let Ok(permit) = self.shared.overflow.clone().try_acquire_many_owned(count) else {
            return Ok(Either::Right(async { queued.await?.await }.boxed()));
        };
        let task = tokio::spawn(queued.inspect(|_| drop(permit)).in_current_span());
        // The task fails only if the runtime is ending.
        let answer = async { task.await.unwrap_or(Err(SubmitError::Unknown))?.await };
        Ok(Either::Right(answer.boxed()))
    }

    async fn submit_when_room(
        self,
        mut operations: Vec<Operation>,
        deadline: Option<Instant>,
    ) -> Result<Completion, SubmitError> {
        loop {
            let mut room = pin!(self.shared.room.notified());
            // Registered before trying, so that no notification in between is missed.
            room.as_mut().enable();
            match self.try_submit(operations, deadline) {
                Ok(completion) => return Ok(completion),
                Err(Refused {
                    error: SubmitError::Overloaded { .. },
                    operations: refused,
                }) => operations = refused,
                Err(refused) => return Err(refused.error),
            }
            let stuck = Instant::now() + QUEUE_WAIT_MAX;
            let until = deadline.map_or(stuck, |deadline| deadline.min(stuck));
            if timeout_at(until, room).await.is_err() {
                let expired = until < stuck;
                return Err(if expired {
                    SubmitError::Expired
                } else {
                    SubmitError::NoQuorum
                });
            }
        }
    }

    /// Number of queued operations.
    pub fn depth(&self) -> usize {
        self.shared.queue().operations()
    }

    /// Refuses further submissions. Those already accepted are still answered.
    pub fn close(&self) {
        self.shared.queue().close();
        self.shared.changed.notify_one();
        self.shared.room.notify_waiters();
    }

    /// Resolves when the batcher is closed and all accepted submissions are answered.
    pub async fn drained(&self) {
        // An error means that the pump has ended, so nothing can be answered any more.
        let _ = self.drained.clone().wait_for(|drained| *drained).await;
    }
}
