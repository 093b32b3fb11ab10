//! How long a client in a crowd stays with a node that is slow. No socket, no clock.
//!
//! Alone, a client takes a timeout for a sign that the node or the connection is gone, and makes new connections. While a crowd
//! moves, a timeout more likely means that the next leader is busy with the connections of the others. If all of them then made
//! new ones, it would never catch up.
//!
//! Patience with the node ends soon, so that an outage is found. Patience with connections lasts until the client is served.

use crate::limits::{
    CROWD_MOVE_AFTER_MIN, CROWD_RENEW_AFTER, CROWD_SETTLES_WITHIN, CROWD_SILENCE_MAX,
    CROWD_SLOWDOWN_MAX,
};
use std::time::Duration;
use tokio::time::Instant;

/// Shared by all connections of a client, so that several silent nodes delay it no longer than one.
#[derive(Debug, Default)]
pub(crate) struct Patience {
    /// The first timeout in this crowd.
    began_at: Option<Instant>,
    /// True from a timeout in a crowd until a node commits a request.
    is_held_up: bool,
}

impl Patience {
    /// Records a timeout in a crowd, at a node that has last sent something at `received_at`. True if the client stays with the
    /// node and the connection. The longer it has `waited` for its move, the more clients are ahead of it.
    pub(crate) fn timed_out(
        &mut self,
        received_at: Option<Instant>,
        waited: Duration,
        now: Instant,
    ) -> bool {
        self.is_held_up = true;
        let began_at = *self.began_at.get_or_insert(now);
        let silent_since = received_at.map_or(began_at, |at| at.max(began_at));
        let silence_max = (waited.saturating_sub(CROWD_MOVE_AFTER_MIN) * CROWD_SLOWDOWN_MAX)
            .clamp(CROWD_SILENCE_MAX, CROWD_RENEW_AFTER);
        now < silent_since + silence_max && now < began_at + CROWD_SETTLES_WITHIN
    }

    /// How long a node has to be silent at least before its connection is replaced.
    pub(crate) fn with_connections(&self) -> Duration {
        if self.is_held_up {
            CROWD_RENEW_AFTER
        } else {
            Duration::ZERO
        }
    }

    /// Records that a node has committed a request. A later crowd gets new patience.
    pub(crate) fn served(&mut self, now: impl FnOnce() -> Instant) {
        self.is_held_up = false;
        self.began_at
            .take_if(|at| now() >= *at + CROWD_SETTLES_WITHIN);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn silence_ends_it_soon_and_late_answers_only_in_the_end() {
        let start = Instant::now();
        let ends_after = |received_at: fn(Instant) -> Option<Instant>, waited_s: u32| {
            let mut patience = Patience::default();
            let mut times = (0..100).map(|seconds| start + seconds * SECOND);
            times.find(|now| !patience.timed_out(received_at(*now), waited_s * SECOND, *now))
        };
        assert_eq!(ends_after(|_| None, 1), Some(start + CROWD_SILENCE_MAX));
        assert_eq!(ends_after(|_| None, 3), Some(start + 20 * SECOND));
        assert_eq!(ends_after(|_| None, 60), Some(start + CROWD_RENEW_AFTER));
        assert_eq!(ends_after(Some, 1), Some(start + CROWD_SETTLES_WITHIN));
    }

    #[test]
    fn only_a_commit_after_its_end_renews_it() {
        let (mut patience, start) = (Patience::default(), Instant::now());
        assert!(patience.timed_out(None, SECOND, start));
        patience.served(|| start + SECOND);
        let later = start + CROWD_SETTLES_WITHIN;
        assert!(!patience.timed_out(None, SECOND, later));
        patience.served(|| later);
        assert!(patience.timed_out(None, SECOND, later));
    }
}
