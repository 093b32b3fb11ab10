//! Makes an overloaded thread finish the work that it has begun before it begins more.
//!
//! A runtime has one queue for all tasks, and a request passes through several. With a second of work in that queue, each step
//! of a heartbeat or an answer would wait for all of it, and every caller would time out. So while the node has a limit, only a
//! few requests begin at a time. The others wait in line for a *turn*, mostly unread in their sockets.

use crate::limits::CALLERS_PER_TURN;
use futures::task::AtomicWaker;
use std::collections::VecDeque;
use std::convert::Infallible;
use std::future::poll_fn;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::{AcqRel, Acquire, Relaxed, Release};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Wake, Waker};
use tokio::sync::Notify;
use tokio::task::yield_now;

/// The line of one thread. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub(crate) struct Turns(Arc<Line>);

#[derive(Debug, Default)]
struct Line {
    /// False while the node keeps up. Nobody joins the line then.
    is_on: AtomicBool,
    /// Those who wait, for each [`Stage`] the oldest first.
    waiting: Mutex<[VecDeque<Arc<Waiter>>; 2]>,
    joined: Notify,
}

/// How far a request has come. Those that have come further go first.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Stage {
    /// Its connection has read it, together with any number of others.
    Read,
    /// It is still in its socket.
    Unread,
}

#[derive(Debug)]
struct Waiter {
    turns: Turns,
    stage: Stage,
    task: AtomicWaker,
    is_in_line: AtomicBool,
}

/// Lets a task read from its socket in turns. It may write at any time.
#[derive(Debug)]
pub(crate) struct ReadGate {
    waiter: Arc<Waiter>,
    /// Puts the waiter in line, or wakes its task if nobody has to wait.
    waker: Waker,
}

/// Empties the line when nobody gives out turns any more. Its waiters refer to it, so it would otherwise never be freed.
struct Serving<'a>(&'a Turns);

impl Drop for Serving<'_> {
    fn drop(&mut self) {
        self.0.switch(false);
        let waiting = std::mem::take(&mut *self.0.waiting());
        waiting.iter().flatten().for_each(|it| it.begin_turn());
    }
}

impl Turns {
    pub(super) fn switch(&self, is_on: bool) {
        self.0.is_on.store(is_on, Relaxed);
    }

    fn is_on(&self) -> bool {
        self.0.is_on.load(Relaxed)
    }

    fn waiting(&self) -> MutexGuard<'_, [VecDeque<Arc<Waiter>>; 2]> {
        // No code that can panic runs while it is held.
        (self.0.waiting.lock()).unwrap_or_else(PoisonError::into_inner)
    }

    /// A waiter that is in line if it has to be.
    fn join(&self, stage: Stage) -> Arc<Waiter> {
        let waiter = Arc::new(Waiter {
            turns: self.clone(),
            stage,
            task: AtomicWaker::new(),
            is_in_line: AtomicBool::new(false),
        });
        waiter.wake_by_ref();
        waiter
    }

    /// Waits for one turn, if the node has a limit.
    pub(crate) async fn wait(&self, stage: Stage) {
        if self.is_on() {
            let waiter = self.join(stage);
            poll_fn(|context| waiter.poll_turn(context)).await;
        }
    }

    /// The gate of a new connection, whose first read needs a turn too.
    pub(crate) fn gate(&self) -> ReadGate {
        let waiter = self.join(Stage::Unread);
        let waker = Waker::from(waiter.clone());
        ReadGate { waiter, waker }
    }

    /// Gives out the turns. It has to run on the thread whose line this is.
    pub(super) async fn serve(&self) -> Infallible {
        let _serving = Serving(self);
        loop {
            let next = || self.waiting().iter_mut().find_map(VecDeque::pop_front);
            let mut served = 0;
            for waiter in std::iter::from_fn(next).take(CALLERS_PER_TURN) {
                waiter.begin_turn();
                served += 1;
            }
            if served == 0 {
                self.0.joined.notified().await;
            } else {
                // The runtime wakes a task that yields only after it has looked at its sockets and timers. So Raft's messages
                // are read between any two turns.
                yield_now().await;
            }
        }
    }
}

impl Waiter {
    fn begin_turn(&self) {
        self.is_in_line.store(false, Release);
        self.task.wake();
    }

    fn poll_turn(&self, context: &Context<'_>) -> Poll<()> {
        self.task.register(context.waker());
        if self.is_in_line.load(Acquire) {
            return Poll::Pending;
        }
        Poll::Ready(())
    }
}

impl Wake for Waiter {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        if !self.turns.is_on() {
            self.task.wake();
        } else if !self.is_in_line.swap(true, AcqRel) {
            self.turns.waiting()[self.stage as usize].push_back(self.clone());
            self.turns.0.joined.notify_one();
        }
    }
}

impl ReadGate {
    /// True if the socket may have something to read. The task that has last polled is woken when its turn comes.
    pub(crate) fn awaits_turn(&self) -> bool {
        self.waiter.is_in_line.load(Acquire)
    }

    /// Polls a read, unless the socket has become readable and its turn has not come.
    pub(crate) fn poll<T>(
        &self,
        context: &Context<'_>,
        read: impl FnOnce(&mut Context<'_>) -> Poll<T>,
    ) -> Poll<T> {
        std::task::ready!(self.waiter.poll_turn(context));
        read(&mut Context::from_waker(&self.waker))
    }
}
