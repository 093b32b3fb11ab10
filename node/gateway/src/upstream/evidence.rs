//! Remembers the errors that have turned out to be an upstream's own, because another upstream then served the same call.
//!
//! That is known only after the failed try has been released. To hold the release back would keep its slots and its reservation from
//! the next try. So the circuit breaker hears of the failure one call late: each confirmed error lets the next one of its kind count.
//! No more failures count than were confirmed, and a request that every upstream refuses confirms none.
//!
//! A lost entry only delays that by a call, so the table has a fixed size and no lock.

use crate::limits::ERROR_KINDS_MAX;
use std::hash::{BuildHasher, Hash, RandomState};
use std::sync::atomic::{AtomicU64, Ordering};

/// The hash of one kind of error at one upstream.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Symptom(u64);

pub(crate) struct Evidence {
    hasher: RandomState,
    /// Each has a symptom, or 0.
    slots: Vec<AtomicU64>,
}

impl Default for Evidence {
    fn default() -> Evidence {
        Evidence {
            hasher: RandomState::new(),
            slots: (0..ERROR_KINDS_MAX).map(|_| AtomicU64::new(0)).collect(),
        }
    }
}

impl Evidence {
    pub(crate) fn symptom(&self, error: impl Hash) -> Symptom {
        Symptom(self.hasher.hash_one(error).max(1))
    }

    fn slot(&self, symptom: Symptom) -> Option<&AtomicU64> {
        let at = usize::try_from(symptom.0 % ERROR_KINDS_MAX).ok()?;
        self.slots.get(at)
    }

    /// Notes that another upstream has served a call which had this error.
    pub(crate) fn confirm(&self, symptom: Symptom) {
        if let Some(slot) = self.slot(symptom) {
            slot.store(symptom.0, Ordering::Relaxed);
        }
    }

    /// True once after each confirmation.
    pub(crate) fn take(&self, symptom: Symptom) -> bool {
        self.slot(symptom).is_some_and(|slot| {
            let taken = slot.compare_exchange(symptom.0, 0, Ordering::Relaxed, Ordering::Relaxed);
            taken.is_ok()
        })
    }
}
