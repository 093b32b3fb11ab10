//! When a follower last heard from a leader, and of a transfer.

use crate::NodeId;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::time::Instant;

/// Written by the peer service and read by the group. The Raft core knows it too, but asking it means waiting in its
/// queue, for every request that is refused.
#[derive(Clone, Debug, Default)]
pub(crate) struct LeaderContact {
    last: Arc<Mutex<Option<Instant>>>,
    transfer: Arc<Mutex<Option<(Instant, u64)>>>,
    handover: Arc<Mutex<Option<Handover>>>,
}

/// A transfer of leadership to this node.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Handover {
    pub(crate) from: NodeId,
    pub(crate) at: Instant,
}

impl LeaderContact {
    /// Entries or a heartbeat have arrived.
    pub(crate) fn record(&self) {
        *self.last.lock().unwrap_or_else(PoisonError::into_inner) = Some(Instant::now());
    }

    /// True if entries or a heartbeat arrived less than `silence` ago.
    pub(crate) fn is_within(&self, silence: Duration) -> bool {
        self.last_at().is_some_and(|at| at.elapsed() < silence)
    }

    pub(crate) fn last_at(&self) -> Option<Instant> {
        *self.last.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The leader of `term` begins to hand over.
    pub(crate) fn transfer_begins(&self, term: u64) {
        *self.transfer.lock().unwrap_or_else(PoisonError::into_inner) =
            Some((Instant::now(), term));
    }

    /// A leader hands over to this node.
    pub(crate) fn handed_over(&self, from: NodeId) {
        let at = Instant::now();
        *self.handover.lock().unwrap_or_else(PoisonError::into_inner) = Some(Handover { from, at });
    }

    /// The last handover, unless it was taken before.
    pub(crate) fn take_handover(&self) -> Option<Handover> {
        self.handover
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .take()
    }

    /// When a transfer last began, and in which term.
    pub(crate) fn last_transfer(&self) -> Option<(Instant, u64)> {
        *self.transfer.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
