//! What a connection is doing, and how long it may take for that.
//!
//! The socket and the requests only set flags. The connection's task reads them after each poll, and has one timer for all
//! bounds. That timer is moved only if it would ring too late, so that neither a request nor a chunk touches it.

use futures::task::AtomicWaker;
use std::pin::Pin;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::time::{Instant, Sleep, sleep};

/// The state of one connection. Its tasks share a thread, so the atomics order nothing.
#[derive(Default)]
pub(super) struct Watch {
    requests_begun: AtomicU64,
    requests_ended: AtomicU64,
    /// True if bytes have come since the last request ended.
    has_read: AtomicBool,
    writes: AtomicU64,
    is_write_blocked: AtomicBool,
    /// True once an answer has broken off, so that the connection must end without finishing it.
    pub(super) must_abort: AtomicBool,
    /// True if closing the socket as usual would pass for the end of an answer.
    pub(super) must_reset: AtomicBool,
    /// True if the caller may still be sending a body that was refused.
    pub(super) has_unread_body: AtomicBool,
    pub(super) has_shown_unknown_key: AtomicBool,
    /// The connection's task, if its requests end in others.
    pub(super) task: AtomicWaker,
}

/// What a connection waits for. The numbers tell one wait from the next of its kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Wait {
    FirstRequest,
    /// A further request, after so many.
    Request(u64),
    /// The rest of a request's head, after so many requests.
    Head(u64),
    /// A call, which has bounds of its own.
    Call,
    /// The caller to read, after so many writes.
    Reader(u64),
}

impl Watch {
    pub(super) fn begin_request(&self) {
        self.requests_begun.fetch_add(1, Relaxed);
    }

    pub(super) fn end_request(&self) {
        self.requests_ended.fetch_add(1, Relaxed);
        self.has_read.store(false, Relaxed);
        self.task.wake();
    }

    pub(super) fn note_read(&self) {
        self.has_read.store(true, Relaxed);
    }

    pub(super) fn note_write(&self, is_blocked: bool) {
        self.writes.fetch_add(u64::from(!is_blocked), Relaxed);
        self.note_flush(is_blocked);
    }

    pub(super) fn note_flush(&self, is_blocked: bool) {
        self.is_write_blocked.store(is_blocked, Relaxed);
    }

    pub(super) fn writes(&self) -> u64 {
        self.writes.load(Relaxed)
    }

    pub(super) fn wait(&self) -> Wait {
        let requests = self.requests_begun.load(Relaxed);
        if self.is_write_blocked.load(Relaxed) {
            Wait::Reader(self.writes())
        } else if requests > self.requests_ended.load(Relaxed) {
            Wait::Call
        } else if self.has_read.load(Relaxed) {
            Wait::Head(requests)
        } else if requests == 0 {
            Wait::FirstRequest
        } else {
            Wait::Request(requests)
        }
    }
}

/// A timer whose deadline is cheap to put off.
pub(crate) struct LazyTimer {
    sleep: Pin<Box<Sleep>>,
    deadline: Option<Instant>,
}

impl LazyTimer {
    /// A timer without a deadline, which will first be set to about `usual` from now.
    pub(crate) fn new(usual: Duration) -> LazyTimer {
        LazyTimer {
            sleep: Box::pin(sleep(usual)),
            deadline: None,
        }
    }

    /// Lets the timer ring after this time from now, or with `None` never.
    pub(crate) fn set(&mut self, after: Option<Duration>) {
        self.deadline = after.and_then(|it| Instant::now().checked_add(it));
        if let Some(earlier) = self.deadline.filter(|it| *it < self.sleep.deadline()) {
            self.sleep.as_mut().reset(earlier);
        }
    }

    pub(crate) fn poll(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let Some(deadline) = self.deadline else {
            return Poll::Pending;
        };
        loop {
            ready!(self.sleep.as_mut().poll(cx));
            if deadline <= self.sleep.deadline() {
                return Poll::Ready(());
            }
            self.sleep.as_mut().reset(deadline);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::future::poll_fn;
    use tokio::time::timeout;

    #[test]
    fn a_wait_lasts_until_the_connection_makes_progress() {
        type Step = (fn(&Watch), Wait);
        let watch = Watch::default();
        let steps: [Step; 9] = [
            (|_| {}, Wait::FirstRequest),
            (Watch::note_read, Wait::Head(0)),
            // A head that trickles in gains no time by that.
            (Watch::note_read, Wait::Head(0)),
            (Watch::begin_request, Wait::Call),
            (|it| it.note_write(true), Wait::Reader(0)),
            (|it| it.note_write(false), Wait::Call),
            (|it| it.note_flush(true), Wait::Reader(1)),
            (Watch::end_request, Wait::Reader(1)),
            (|it| it.note_flush(false), Wait::Request(1)),
        ];
        for (step, expected) in steps {
            step(&watch);
            assert_eq!(watch.wait(), expected);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn the_timer_rings_at_its_last_deadline() {
        let seconds = Duration::from_secs;
        for (first, last) in [(10, Some(60)), (60, Some(10)), (10, None)] {
            let (mut timer, began) = (LazyTimer::new(seconds(30)), Instant::now());
            timer.set(Some(seconds(first)));
            timer.set(last.map(seconds));
            let rang = timeout(seconds(100), poll_fn(|cx| timer.poll(cx))).await;
            assert_eq!(rang.ok().map(|()| began.elapsed().as_secs()), last);
        }
    }
}
