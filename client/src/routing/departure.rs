//! When a client may leave a node that has failed it. No socket, no clock.
//!
//! A node with thousands of clients tells each, in the hello of its session, how long to wait before it connects to another
//! one. They then reach the next leader one after another, at a rate that it can serve.

use crate::limits::{CROWD_MOVE_AFTER_MIN, CROWD_SETTLES_WITHIN, MOVE_AFTER_MAX, MOVE_AGAIN_AFTER};
use std::time::Duration;
use tokio::time::Instant;

/// The client's wait before it leaves one node.
#[derive(Debug, Default)]
pub(crate) struct Departure {
    move_after: Duration,
    state: State,
    /// When the last session ended, unless a new one has opened. The crowd began to move then.
    ended_at: Option<Instant>,
    /// True if the node has committed a request since it last failed one.
    is_serving: bool,
}

#[derive(Clone, Copy, Debug, Default)]
enum State {
    /// The node has decided nothing for this client, which only passes through on its search.
    #[default]
    Passing,
    Served,
    /// The node has failed, and the client may leave at this time.
    Due(Instant),
}

impl Departure {
    /// Records the hello of a session.
    pub(crate) fn opened(&mut self, move_after: Duration) {
        self.move_after = move_after.min(MOVE_AFTER_MAX);
        self.ended_at = None;
    }

    /// Records that a session which had opened has ended.
    pub(crate) fn ended(&mut self, now: Instant) {
        self.ended_at = Some(now);
        if self.is_serving {
            // A wait that began with an earlier failure has lost its place among those of the other clients.
            self.state = State::Served;
        }
    }

    /// Records that the node has committed a request. It may lead one shard and have lost another, so that does not end
    /// a wait at once.
    pub(crate) fn served(&mut self, now: impl FnOnce() -> Instant) {
        self.is_serving = true;
        match self.state {
            State::Due(at) if now() < at + MOVE_AGAIN_AFTER => {}
            State::Due(_) | State::Passing | State::Served => self.state = State::Served,
        }
    }

    /// Records that the node has failed a request. Returns how long the client still has to wait, if at all.
    pub(crate) fn failed(&mut self, now: Instant) -> Option<Duration> {
        self.is_serving = false;
        let due = match self.state {
            State::Passing => return None,
            State::Served => self.ended_at.unwrap_or(now) + self.move_after,
            State::Due(at) => at,
        };
        self.state = State::Due(due);
        (now < due).then(|| due - now)
    }

    /// True if the node's last session has ended, and no other was opened.
    pub(crate) fn has_no_session(&self) -> bool {
        self.ended_at.is_some()
    }

    /// True if the node has so many clients that their move takes longer than an election.
    pub(crate) fn is_crowded(&self) -> bool {
        self.move_after >= CROWD_MOVE_AFTER_MIN
    }

    /// True if the client is joining a crowd at this node.
    pub(crate) fn is_joining_crowd(&self) -> bool {
        matches!(self.state, State::Passing) && self.is_crowded()
    }

    /// How long the client had to wait, if it has just left this node with a crowd.
    pub(crate) fn left_with_crowd(&self, now: Instant) -> Option<Duration> {
        let has_left = matches!(self.state, State::Due(at) if now < at + CROWD_SETTLES_WITHIN);
        (has_left && self.is_crowded()).then_some(self.move_after)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn served(move_after: Duration, now: Instant) -> Departure {
        let mut departure = Departure::default();
        departure.opened(move_after);
        departure.served(|| now);
        departure
    }

    #[test]
    fn the_wait_counts_from_the_first_failure_and_is_not_repeated() {
        let now = Instant::now();
        let mut departure = served(3 * SECOND, now);
        let waits = [0, 1, 3, 60].map(|after| departure.failed(now + after * SECOND));
        assert_eq!(waits, [Some(3 * SECOND), Some(2 * SECOND), None, None]);
    }

    #[test]
    fn a_client_that_calls_long_after_its_session_broke_does_not_wait() {
        let now = Instant::now();
        let mut departure = served(3 * SECOND, now);
        departure.ended(now);
        assert_eq!(departure.failed(now + 4 * SECOND), None);
    }

    #[test]
    fn a_node_that_never_served_the_client_does_not_hold_it() {
        let mut departure = Departure::default();
        departure.opened(3 * SECOND);
        assert_eq!(departure.failed(Instant::now()), None);
    }

    #[test]
    fn answers_for_another_shard_do_not_prolong_the_wait() {
        let now = Instant::now();
        let mut departure = served(3 * SECOND, now);
        departure.failed(now);
        departure.served(|| now + 3 * SECOND);
        assert_eq!(departure.failed(now + 4 * SECOND), None);
        let later = now + 3 * SECOND + MOVE_AGAIN_AFTER;
        departure.served(|| later);
        assert_eq!(departure.failed(later), Some(3 * SECOND));
    }

    #[test]
    fn a_node_that_dies_after_it_has_recovered_from_a_timeout_gets_the_whole_wait() {
        let now = Instant::now();
        let mut departure = served(30 * SECOND, now);
        departure.failed(now);
        departure.served(|| now + SECOND);
        let later = now + 29 * SECOND;
        departure.ended(later);
        assert_eq!(departure.failed(later), Some(30 * SECOND));
    }

    #[test]
    fn no_node_holds_a_client_beyond_the_bound() {
        let now = Instant::now();
        assert_eq!(served(Duration::MAX, now).failed(now), Some(MOVE_AFTER_MAX));
    }
}
