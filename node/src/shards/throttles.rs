//! Which targets have lately drawn a 429.
//!
//! The rules only count them, and a count does not tell its first reader when that was.

use crate::limits::THROTTLED_MEMORY;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use tokio::time::Instant;
use weir_admission::TargetName;

/// The last 429 of each target, of those that this node has applied as a leader. Cheap to clone.
#[derive(Clone, Default)]
pub(crate) struct Throttles(Arc<Mutex<Seen>>);

#[derive(Default)]
struct Seen {
    last: BTreeMap<TargetName, Instant>,
    /// When the old ones were last dropped, so that those of deleted targets do not pile up.
    swept: Option<Instant>,
}

impl Throttles {
    /// Notes a 429 of this moment.
    pub(crate) fn note(&self, target: &TargetName) {
        let (mut seen, now) = (self.lock(), Instant::now());
        if !seen.swept.as_ref().is_some_and(is_recent) {
            seen.last.retain(|_, at| is_recent(at));
            seen.swept = Some(now);
        }
        seen.last.insert(target.clone(), now);
    }

    /// True if the target had a 429 within [`THROTTLED_MEMORY`].
    pub(crate) fn has_recent(&self, target: &TargetName) -> bool {
        self.lock().last.get(target).is_some_and(is_recent)
    }

    fn lock(&self) -> MutexGuard<'_, Seen> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn is_recent(at: &Instant) -> bool {
    at.elapsed() < THROTTLED_MEMORY
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_429_is_forgotten_and_then_dropped() {
        let [old, new] = ["old", "new"].map(|it| TargetName::new(it).unwrap());
        let throttles = Throttles::default();
        let recent = || [&old, &new].map(|it| throttles.has_recent(it));
        throttles.note(&old);
        tokio::time::advance(THROTTLED_MEMORY / 2).await;
        assert_eq!(recent(), [true, false]);
        throttles.note(&new);
        tokio::time::advance(THROTTLED_MEMORY / 2).await;
        assert_eq!(recent(), [false, true]);
        throttles.note(&new);
        assert_eq!(throttles.lock().last.len(), 1);
    }
}
