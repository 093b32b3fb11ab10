//! When the periodic checks of a group are due.
//!
//! Waking a thread costs more than most checks do, so a node's groups share a few moments of each period. They do not all
//! take the same one, because calls would wait for all of them.

use super::Consensus;
use crate::limits::{SUPERVISE_EVERY, SUPERVISE_PHASES};
use std::time::Duration;
use tokio::time::Instant;

impl Consensus {
    /// The next of the group's moments, which are [`SUPERVISE_EVERY`] apart.
    pub(crate) fn next_check(&self) -> Instant {
        let phase = SUPERVISE_EVERY / SUPERVISE_PHASES * (self.id().number() % SUPERVISE_PHASES);
        next_multiple(self.connections().began(), phase, SUPERVISE_EVERY)
    }
}

/// The first time after now that is `phase` and a multiple of `period` after `origin`. The phase is less than the period.
pub(super) fn next_multiple(origin: Instant, phase: Duration, period: Duration) -> Instant {
    let now = Instant::now();
    let past = (now - origin + period - phase).as_nanos() % period.as_nanos().max(1);
    now + period - Duration::from_nanos(past as u64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn whoever_asks_within_a_period_gets_the_same_moment() {
        let (origin, ms) = (Instant::now(), Duration::from_millis);
        for (now, next) in [(0, 30), (29, 30), (30, 130), (129, 130), (555, 630)] {
            tokio::time::advance(origin + ms(now) - Instant::now()).await;
            assert_eq!(next_multiple(origin, ms(30), ms(100)), origin + ms(next));
        }
    }
}
