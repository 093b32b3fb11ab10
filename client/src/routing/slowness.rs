//! The time to allow for a commit at a shard that is slow. No socket, no clock.

use crate::limits::{QUICK_ANSWER_MAX, SLOW_TRY_MAX, TRY_STRETCH_MAX};
use std::time::Duration;

/// Grows with a single slow commit and ends with a single quick one, since disks turn slow and recover at once.
///
/// A client keeps one for its tries, a node for the asks of its HTTP callers, and a leader for its entries.
#[derive(Clone, Copy, Debug, Default)]
pub struct Slowness(Duration);

impl Slowness {
    /// Records a commit that `took` this long. It may have needed one sync, whereas the next waits for room in an entry, for a
    /// sync that is under way, and for its own.
    #[inline]
    pub fn committed(&mut self, took: Duration) {
        self.0 = if took <= QUICK_ANSWER_MAX {
            Duration::ZERO
        } else {
            (took.saturating_mul(3).max(self.0 * 7 / 8)).min(SLOW_TRY_MAX)
        };
    }

    /// Records that `timeout` was too short, although the shard is known to work.
    pub fn outlived(&mut self, timeout: Duration) {
        self.0 = (timeout.saturating_mul(2).max(self.0)).min(SLOW_TRY_MAX);
    }

    /// The time to allow; zero while commits are quick.
    #[inline]
    pub fn needed(self) -> Duration {
        self.0
    }

    /// Like [`Slowness::needed`], but zero unless that is more than distance or load explain.
    #[inline]
    pub fn unusual(self) -> Duration {
        if self.0 > TRY_STRETCH_MAX {
            self.0
        } else {
            Duration::ZERO
        }
    }
}
