//! Keeps Raft from waiting behind callers on an overloaded node that has only one thread.
//!
//! A runtime has one queue for all tasks. Even refusals can fill it with a second of work, and each step of a heartbeat would
//! wait for all of that. So while the node has a limit, only a few tasks of callers are let into that queue at a time. The others
//! wait in the same order for a semaphore.

use super::Overload;
use std::pin::{Pin, pin};
use std::task::{Context, Poll, ready};
use tokio::sync::OwnedSemaphorePermit;
use tokio::task::yield_now;
use tokio_util::sync::PollSemaphore;

/// A task that serves callers, and waits for a turn before each of its steps if the node is overloaded.
pub(crate) struct InTurns<F> {
    task: Pin<Box<F>>,
    overload: Overload,
    /// `None` if callers have threads of their own.
    turns: Option<PollSemaphore>,
    state: State,
}

enum State {
    /// The task waits for nothing but its own events.
    Asleep,
    /// It waits for the semaphore.
    Waiting,
    /// It waits in the runtime's queue.
    Queued { _turn: OwnedSemaphorePermit },
}

impl Overload {
    /// Wraps a task that serves callers, so that it cannot hold up Raft.
    pub(crate) fn in_turns<F: Future>(&self, task: F) -> InTurns<F> {
        InTurns {
            task: Box::pin(task),
            overload: self.clone(),
            turns: self.0.turns.clone().map(PollSemaphore::new),
            state: State::Asleep,
        }
    }
}

impl<F: Future> Future for InTurns<F> {
    type Output = F::Output;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<F::Output> {
        let this = self.get_mut();
        let needs_turn = match this.state {
            State::Asleep => this.overload.is_limited(),
            State::Waiting => true,
            State::Queued { .. } => false,
        };
        if needs_turn && let Some(turns) = &mut this.turns {
            this.state = State::Waiting;
            if let Some(_turn) = ready!(turns.poll_acquire(context)) {
                this.state = State::Queued { _turn };
                // The runtime wakes a task that yields only after it has looked at its sockets and timers. So Raft's
                // messages are read between any two turns, and not only once in dozens of steps.
                ready!(pin!(yield_now()).poll(context));
            }
        }
        this.state = State::Asleep;
        this.task.as_mut().poll(context)
    }
}
