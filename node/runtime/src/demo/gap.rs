//! Measures how long the cluster gave no answers.

use super::limits::FAILOVER_WITHIN;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::time::Instant;

/// Tracks the cluster's answers and finds the longest gap around a kill.
#[derive(Debug)]
pub(crate) struct GapWatch {
    inner: Mutex<Inner>,
}

#[derive(Debug)]
struct Inner {
    last: Instant,
    killed: Option<Instant>,
    longest: Option<Gap>,
}

/// A period without answers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Gap {
    /// Time of the last answer before it.
    pub(crate) from: Instant,
    /// Time of the next answer.
    pub(crate) to: Instant,
}

impl Gap {
    /// The gap's duration.
    pub(crate) fn length(&self) -> Duration {
        self.to - self.from
    }
}

impl GapWatch {
    /// Starts tracking; nothing has been killed yet.
    pub(crate) fn new(now: Instant) -> GapWatch {
        GapWatch {
            inner: Mutex::new(Inner {
                last: now,
                killed: None,
                longest: None,
            }),
        }
    }

    /// Records an answer.
    pub(crate) fn answered(&self, now: Instant) {
        let inner = &mut *self.lock();
        inner.close(now);
        inner.last = inner.last.max(now);
    }

    /// Records the kill. Only gaps that end after it and begin within [`FAILOVER_WITHIN`] count.
    pub(crate) fn killed(&self, now: Instant) {
        self.lock().killed = Some(now);
    }

    /// The time of the kill, if any.
    pub(crate) fn killed_at(&self) -> Option<Instant> {
        self.lock().killed
    }

    /// The longest gap around the kill; a gap that is still open ends at `now`. `None` if nothing was killed.
    pub(crate) fn longest(&self, now: Instant) -> Option<Gap> {
        let inner = &mut *self.lock();
        inner.close(now);
        inner.longest
    }

    /// The state is valid even if a thread panicked while holding the lock.
    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Inner {
    fn close(&mut self, now: Instant) {
        let gap = Gap {
            from: self.last,
            to: now.max(self.last),
        };
        let counts = self
            .killed
            .is_some_and(|killed| gap.to > killed && gap.from <= killed + FAILOVER_WITHIN);
        if counts
            && self
                .longest
                .is_none_or(|longest| gap.length() > longest.length())
        {
            self.longest = Some(gap);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_the_longest_gap_after_the_kill() {
        let start = Instant::now();
        let at = |ms| start + Duration::from_millis(ms);
        let watch = GapWatch::new(start);
        watch.answered(at(5_000));
        assert_eq!(watch.longest(at(5_000)), None);
        watch.answered(at(5_010));
        watch.killed(at(5_015));
        for ms in [5_012, 5_014, 6_500, 6_510, 6_900] {
            watch.answered(at(ms));
        }
        let longest = watch.longest(at(7_000)).unwrap();
        assert_eq!(
            longest,
            Gap {
                from: at(5_014),
                to: at(6_500)
            }
        );
        assert_eq!(longest.length(), Duration::from_millis(1_486));
        let open = watch.longest(at(9_000)).unwrap();
        assert_eq!(open.from, at(6_900), "an open gap counts");
        for ms in [9_000, 15_100] {
            watch.answered(at(ms));
        }
        let longest = watch.longest(at(60_000)).unwrap();
        assert_eq!(
            (longest.from, longest.to),
            (at(9_000), at(15_100)),
            "a gap that begins too late does not count"
        );
    }
}
