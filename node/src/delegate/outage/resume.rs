//! Lets the asks that have waited for a shard return to it gradually, as in TCP's slow start.

use crate::limits::{RESUME_ASKS_MAX, RESUME_WITHIN};
use std::sync::Arc;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, timeout_at};

/// A bound on the asks in flight. It starts at one and grows by one with each decision, so it doubles with each round trip.
/// Dropping it lifts the bound.
#[derive(Debug)]
pub(super) struct Window {
    asks: usize,
    permits: Arc<Semaphore>,
    ends_at: Instant,
}

impl Window {
    pub(super) fn new() -> Window {
        Window {
            asks: 1,
            permits: Arc::new(Semaphore::new(1)),
            ends_at: Instant::now() + RESUME_WITHIN,
        }
    }

    /// Notes a decision.
    pub(super) fn grow(&mut self) {
        self.asks += 1;
        self.permits.add_permits(1);
    }

    /// True once the window has served its purpose.
    pub(super) fn is_over(&self) -> bool {
        self.asks >= RESUME_ASKS_MAX || self.ends_at <= Instant::now()
    }

    /// Resolves to room for one ask, in the order of the calls, or to `None` when the window ends.
    pub(super) fn enter(&self) -> impl Future<Output = Option<OwnedSemaphorePermit>> + use<> {
        let entered = timeout_at(self.ends_at, self.permits.clone().acquire_owned());
        async { entered.await.ok()?.ok() }
    }
}

impl Drop for Window {
    fn drop(&mut self) {
        self.permits.close();
    }
}
