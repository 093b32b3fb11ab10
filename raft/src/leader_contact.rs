//! When a follower last heard from a leader.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::time::Instant;

/// Written by the peer service and read by the group. The Raft core knows it too, but asking it means waiting in its
/// queue, for every request that is refused.
#[derive(Clone, Debug, Default)]
pub(crate) struct LeaderContact {
    last: Arc<Mutex<Option<Instant>>>,
}

impl LeaderContact {
    /// Entries or a heartbeat have arrived.
    pub(crate) fn heard(&self) {
        *self.last.lock().unwrap_or_else(PoisonError::into_inner) = Some(Instant::now());
    }

    /// True if that was less than `silence` ago.
    pub(crate) fn heard_within(&self, silence: Duration) -> bool {
        let last = *self.last.lock().unwrap_or_else(PoisonError::into_inner);
        last.is_some_and(|at| at.elapsed() < silence)
    }
}
