//! Measures how late a thread's event loop runs a task.

use super::{Overload, Shared, Stage, Turns};
use crate::limits::{LAG_SAMPLE_EVERY, LAG_SAMPLE_IDLE_EVERY, LAG_TARGET};
use std::future::poll_fn;
use std::sync::Weak;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use tokio::time::{Instant, sleep_until};
use weir_raft::host::{SchedulerWait, Work};

/// A timer may ring this late on an idle thread, because tokio rounds up to whole milliseconds.
const TIMER_RESOLUTION_US: u64 = 1_000;

/// The lag of one thread. It includes the time for which the process was given no processor.
#[derive(Debug)]
pub(super) struct ThreadLag {
    sampled_us: AtomicU64,
    /// When the next sample is due, on the clock of [`Shared::micros`].
    due_us: AtomicU64,
}

impl Default for ThreadLag {
    fn default() -> ThreadLag {
        ThreadLag {
            sampled_us: AtomicU64::new(0),
            due_us: AtomicU64::new(u64::MAX),
        }
    }
}

impl ThreadLag {
    /// The last sample, or the time by which the next is overdue. That one waits in the very queue that it is to measure.
    pub(super) fn at(&self, now_us: u64) -> Duration {
        let overdue_us = now_us.saturating_sub(self.due_us.load(Relaxed));
        let lag_us = self.sampled_us.load(Relaxed).max(overdue_us);
        Duration::from_micros(lag_us.saturating_sub(TIMER_RESOLUTION_US))
    }
}

/// Samples the lag of the thread that runs it, for as long as the node exists.
pub(super) async fn sample(
    shared: Weak<Shared>,
    thread: usize,
    turns: &Turns,
    mut scheduler: SchedulerWait,
) {
    let mut due = Instant::now();
    loop {
        sleep_until(due).await;
        poll_fn(|context| scheduler.poll(Work::Step, context)).await;
        // The lag that counts is that of callers.
        turns.wait(Stage::Unread).await;
        let Some(overload) = shared.upgrade().map(Overload) else {
            return;
        };
        let Some(lag) = overload.0.lags.get(thread) else {
            return;
        };
        let now = Instant::now();
        let late_us = overload
            .0
            .micros(now)
            .saturating_sub(overload.0.micros(due));
        let is_idle = now - due <= LAG_TARGET && !overload.is_busy();
        due = now
            + if is_idle {
                LAG_SAMPLE_IDLE_EVERY
            } else {
                LAG_SAMPLE_EVERY
            };
        lag.sampled_us.store(late_us, Relaxed);
        lag.due_us.store(overload.0.micros(due), Relaxed);
        overload.observe(now);
    }
}
