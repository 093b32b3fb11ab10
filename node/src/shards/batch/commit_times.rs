//! Estimates how long the next entry takes, so that no ask is granted to a caller who will have left by then.

use crate::limits::{COMMIT_TIMES_IGNORED, COMMIT_TIMES_KEPT, COMMIT_TIMES_STALE_AFTER};
use std::time::Duration;
use tokio::time::Instant;
use weir_client::Slowness;

/// The times from proposal to commit of a shard's recent entries.
#[derive(Debug, Default)]
pub(super) struct CommitTimes {
    /// The newest first.
    recent: [Duration; COMMIT_TIMES_KEPT],
    estimate: Duration,
    proposed_at: Option<Instant>,
    /// True from a proposal after a pause until the next commit.
    measures_anew: bool,
    slowness: Slowness,
}

impl CommitTimes {
    /// The time that an ask needs from its proposal to its answer. Zero after a pause, since an estimate that refuses all asks
    /// would otherwise never be corrected.
    pub(super) fn needed(&self, now: Instant) -> Duration {
        if self.is_stale(now) {
            return Duration::ZERO;
        }
        self.estimate
    }

    /// How long an entry may take on slow disks; zero on others. The bounds of all waits give way to it.
    pub(super) fn allowed(&self) -> Duration {
        self.slowness.unusual()
    }

    pub(super) fn proposed(&mut self, now: Instant) {
        self.measures_anew |= self.is_stale(now);
        self.proposed_at = Some(now);
    }

    pub(super) fn committed(&mut self, took: Duration) {
        self.slowness.committed(took);
        if std::mem::take(&mut self.measures_anew) {
            self.recent = self.recent.map(|it| it.min(took));
        }
        self.recent.rotate_right(1);
        self.recent[0] = took;
        let mut sorted = self.recent;
        sorted.sort_unstable();
        let usual = sorted[COMMIT_TIMES_KEPT - 1 - COMMIT_TIMES_IGNORED];
        // An eighth more is for the spread of the times, and for the way of the answer.
        self.estimate = usual + usual / 8;
    }

    fn is_stale(&self, now: Instant) -> bool {
        (self.proposed_at).is_none_or(|at| now - at >= COMMIT_TIMES_STALE_AFTER)
    }
}
