//! Whether a node accepts leadership.

use crate::storage::disk::Space;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// Shared by all groups of a node and its peer service.
#[derive(Clone, Debug, Default)]
pub(crate) struct LeadershipGate {
    inner: Arc<Inner>,
}

#[derive(Debug, Default)]
struct Inner {
    stopping: AtomicBool,
    drained: AtomicBool,
    space: Space,
}

impl LeadershipGate {
    /// The node is shutting down.
    pub(crate) fn stop(&self) {
        self.inner.stopping.store(true, Ordering::Relaxed);
    }

    pub(crate) fn is_stopping(&self) -> bool {
        self.inner.stopping.load(Ordering::Relaxed)
    }

    /// Records whether an operator has drained the node.
    pub(crate) fn set_drained(&self, drained: bool) {
        self.inner.drained.store(drained, Ordering::Relaxed);
    }

    pub(crate) fn is_drained(&self) -> bool {
        self.inner.drained.load(Ordering::Relaxed)
    }

    pub(crate) fn space(&self) -> &Space {
        &self.inner.space
    }

    pub(crate) fn accepts_leadership(&self) -> bool {
        !self.is_stopping() && !self.is_drained() && self.space().get().fault().is_none()
    }
}
