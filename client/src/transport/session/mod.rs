//! One stream to one node that carries the operations of all callers.
//!
//! Callers put operations into the [`OperationQueue`]; the writer of the stream takes out as many as fit into a
//! frame. So the first operation is sent at once, and frames fill while the previous one is being written. One
//! task per session reads the answers and passes each to its caller. Nothing is retried or judged here: when a
//! session breaks, each caller learns what is known about its operation, and continues as after a broken unary
//! call.
//!
//! A [`call`] has no channel and no timer of its own. It waits in one of the session's [`slots`], and the session's task keeps
//! one *alarm*, at the earliest timeout. When that rings, the calls that are waiting at that moment set their own timers, and
//! later ones set the alarm again. In a healthy session that is a handful of calls once per timeout. Callers in another
//! runtime always use their own, and so does everybody once the task has stopped.

mod call;
mod queue;
mod run;
mod slots;

pub(crate) use self::call::{Caller, SessionCall, Straggler};
use self::queue::OperationQueue;
pub(crate) use self::queue::{CallFailure, Timed};
use crate::Channel;
use crate::call::wake_registry::WakeRegistry;
use crate::lock::lock;
use crate::routing::departure::Departure;
use std::sync::{Arc, Mutex, MutexGuard};
use tokio::runtime::{self, Handle};
use tokio::sync::Notify;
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
    /// The runtime that runs the session's task.
    runtime: runtime::Id,
    queue: Mutex<OperationQueue>,
    /// Notified when the queue's alarm is set to an earlier time.
    alarm_moved: Notify,
    wakes: Arc<WakeRegistry>,
    departure: Arc<Mutex<Departure>>,
    /// Notified when a retired session has nothing left to do.
    finished: Notify,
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
            runtime: Handle::current().id(),
            queue: Mutex::new(OperationQueue::new()),
            alarm_moved: Notify::new(),
            wakes,
            departure,
            finished: Notify::new(),
        });
        tokio::spawn(run::run(run::Watch(shared.clone()), channel, hello));
        Session { shared }
    }

    /// A handle for making calls, which stays valid when the session is replaced.
    pub(crate) fn caller(&self) -> Caller {
        Caller(self.shared.clone())
    }

    /// True once the node has sent its hello.
    pub(crate) fn was_open(&self) -> bool {
        lock(&self.shared.queue).was_open()
    }

    /// When the node has last sent anything in this session.
    pub(crate) fn received_at(&self) -> Option<Instant> {
        lock(&self.shared.queue).received_at
    }

    /// The error for further calls, once the session has ended.
    pub(crate) fn end_reason(&self) -> Option<CallFailure> {
        lock(&self.shared.queue).ended.clone()
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        let mut queue = lock(&self.shared.queue);
        if queue.retire() {
            self.shared.finished.notify_one();
        }
        wake_writer(queue);
    }
}

/// Unlocks the queue, and then wakes the writer of the stream if that waits for it.
#[inline]
fn wake_writer(mut queue: MutexGuard<'_, OperationQueue>) {
    let writer = queue.writer.take();
    drop(queue);
    if let Some(writer) = writer {
        writer.wake();
    }
}
