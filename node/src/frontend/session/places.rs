//! Gives each session its own time to move to another node.
//!
//! When a leader fails, all its clients need a connection to the next one, and a connection costs both ends as much as
//! dozens of calls. Thousands that come at once time out and try again, and their retries keep the overload alive. Only
//! the node knows how many they are, and by then it is gone. So it tells each client in advance how long to wait,
//! and assumes that the next leader accepts connections as fast as it has done itself.

use crate::frontend::client_port::AcceptRate;
use crate::limits::{
    MOVE_AT_ONCE_MIN, MOVE_AT_ONCE_WITHIN, MOVE_EVERY_MIN, MOVE_FIRST_AFTER, MOVE_SPREAD_MAX,
    MOVE_SPREAD_SHORT_MAX, SESSIONS_MAX,
};
use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// The places of a node's sessions, numbered from 0.
#[derive(Default)]
pub(super) struct Places {
    numbers: Mutex<Numbers>,
    accepts: AcceptRate,
}

#[derive(Default)]
struct Numbers {
    /// How many were ever in use at the same time.
    made: usize,
    free: BTreeSet<usize>,
}

/// A session's place, until it is dropped.
pub(super) struct SessionPlace {
    places: Arc<Places>,
    number: usize,
    /// How long after the first client that has to wait this one is due; `None` if it moves at once.
    later: Option<Duration>,
}

impl Places {
    pub(super) fn new(accepts: AcceptRate) -> Places {
        let numbers = Mutex::default();
        Places { numbers, accepts }
    }

    /// The first free place; `None` if the node has [`SESSIONS_MAX`] sessions.
    pub(super) fn take(self: &Arc<Self>) -> Option<SessionPlace> {
        let mut numbers = self.numbers();
        let number = numbers.free.pop_first().unwrap_or(numbers.made);
        if number == SESSIONS_MAX {
            return None;
        }
        numbers.made = numbers.made.max(number + 1);
        Some(SessionPlace {
            places: self.clone(),
            number,
            later: self.later(number),
        })
    }

    /// Spaces the places so that half of the next leader's time is left for its calls.
    fn later(&self, number: usize) -> Option<Duration> {
        let every_us = MOVE_EVERY_MIN.max(self.accepts.interval() * 2).as_micros();
        let at_once = (MOVE_AT_ONCE_WITHIN.as_micros() / every_us).max(MOVE_AT_ONCE_MIN as u128);
        let ahead = (number as u128).checked_sub(at_once)?;
        Some(micros(ahead * every_us))
    }

    fn numbers(&self) -> MutexGuard<'_, Numbers> {
        // No code that can panic runs while it is held.
        self.numbers.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl SessionPlace {
    /// How long the session's client waits before it connects to another node. A crowd that would need longer than its
    /// clients wait goes round the same time again, and so still arrives evenly.
    pub(super) fn move_after(&self, can_wait_long: bool) -> Duration {
        let spread = if can_wait_long {
            MOVE_SPREAD_MAX
        } else {
            MOVE_SPREAD_SHORT_MAX
        };
        self.later.map_or(Duration::ZERO, |later| {
            MOVE_FIRST_AFTER + micros(later.as_micros() % spread.as_micros())
        })
    }

    /// True if so many sessions have ended that this one's client would wait for a crowd that is no longer there.
    pub(super) fn is_outdated(&self) -> bool {
        let numbers = self.places.numbers();
        let open = numbers.made - numbers.free.len();
        self.later.is_some() && self.number >= 2 * open
    }
}

fn micros(micros: u128) -> Duration {
    Duration::from_micros(u64::try_from(micros).unwrap_or(u64::MAX))
}

impl Drop for SessionPlace {
    fn drop(&mut self) {
        self.places.numbers().free.insert(self.number);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fill(places: &Arc<Places>) -> Vec<SessionPlace> {
        std::iter::from_fn(|| places.take()).collect()
    }

    #[test]
    fn the_first_clients_move_at_once_and_the_others_one_by_one() {
        let all = fill(&Arc::default());
        assert_eq!(all.len(), SESSIONS_MAX);
        let waits = Vec::from_iter(all.iter().map(|it| it.move_after(true)));
        let (first, others) = waits.split_at(600);
        assert!(first.iter().all(Duration::is_zero));
        assert_eq!(others[0], MOVE_FIRST_AFTER);
        assert!(others.windows(2).all(|it| it[1] - it[0] == MOVE_EVERY_MIN));
        assert!(*others.last().unwrap() <= weir_client::limits::MOVE_AFTER_MAX);
    }

    #[test]
    fn a_slow_node_spreads_its_clients_evenly_over_the_longest_wait() {
        let accepts = AcceptRate::default();
        (0..200).for_each(|_| accepts.observe(Duration::from_millis(2)));
        let all = fill(&Arc::new(Places::new(accepts)));
        let mut each_second = [0; 8];
        for place in &all {
            each_second[place.move_after(false).as_secs() as usize] += 1;
        }
        assert_eq!(all[10_000].move_after(true).as_secs(), 40);
        assert!(all.iter().all(|it| it.move_after(true).as_secs() < 60));
        assert_eq!(each_second[0], 112);
        let is_even = each_second[1..]
            .iter()
            .all(|it| (2_200..2_600).contains(it));
        assert!(is_even, "{each_second:?}");
    }

    #[test]
    fn a_new_session_takes_the_first_free_place() {
        let places = Arc::default();
        let mut all = fill(&places);
        all.retain(|it| ![7, 9_000].contains(&it.number));
        let numbers = Vec::from_iter(fill(&places).iter().map(|it| it.number));
        assert_eq!(numbers, [7, 9_000]);
    }

    #[test]
    fn a_late_place_is_outdated_once_the_crowd_has_gone() {
        let mut all = fill(&Arc::default());
        assert!(!all.iter().any(SessionPlace::is_outdated));
        all.retain(|it| it.number % 600 == 599);
        let kept = all.iter().filter(|it| !it.is_outdated());
        assert_eq!(Vec::from_iter(kept.map(|it| it.number)), [599]);
    }
}
