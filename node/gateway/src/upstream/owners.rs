//! Remembers which upstream has last served each conversation, and so has signed its reasoning.
//!
//! An entry is only a hint, since a call whose upstream is unknown or wrong looks for the right one. So the table has a fixed size
//! and no lock, and a conversation takes the place of any other in its slot.

use crate::limits::CONVERSATIONS_MAX;
use std::hash::{BuildHasher, RandomState};
use std::sync::atomic::{AtomicU64, Ordering};

pub(crate) struct Owners {
    hasher: RandomState,
    /// Each has the hash of a conversation together with the name of its upstream.
    slots: Vec<AtomicU64>,
}

impl Default for Owners {
    fn default() -> Owners {
        Owners {
            hasher: RandomState::new(),
            slots: (0..CONVERSATIONS_MAX).map(|_| AtomicU64::new(0)).collect(),
        }
    }
}

impl Owners {
    fn slot(&self, conversation: u64) -> Option<&AtomicU64> {
        let at = usize::try_from(conversation % CONVERSATIONS_MAX).ok()?;
        self.slots.get(at)
    }

    pub(crate) fn note(&self, conversation: u64, upstream: &str) {
        if let Some(slot) = self.slot(conversation) {
            let entry = self.hasher.hash_one((conversation, upstream));
            slot.store(entry, Ordering::Relaxed);
        }
    }

    /// True if this upstream is known to have served the conversation last.
    pub(crate) fn owns(&self, conversation: u64, upstream: &str) -> bool {
        let entry = self.hasher.hash_one((conversation, upstream));
        (self.slot(conversation)).is_some_and(|it| it.load(Ordering::Relaxed) == entry)
    }
}
