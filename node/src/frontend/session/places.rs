//! Gives each session its own time to move to another node.
//!
//! When a leader fails, all its clients need a connection to the next one, and a connection costs both ends as much as
//! dozens of calls. Thousands that come at once time out and try again, and their retries keep the overload alive. Only
//! the node knows how many they are, and by then it is gone. So it tells each client in advance how long to wait.

use crate::limits::{MOVE_AT_ONCE_MAX, MOVE_EVERY, MOVE_FIRST_AFTER, SESSIONS_MAX};
use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// The places of a node's sessions, numbered from 0.
#[derive(Default)]
pub(super) struct Places(Mutex<Numbers>);

#[derive(Default)]
struct Numbers {
    /// How many were ever in use at the same time.
    made: usize,
    free: BTreeSet<usize>,
}

/// A session's place, until it is dropped.
pub(super) struct Place {
    places: Arc<Places>,
    number: usize,
}

impl Places {
    /// The first free place; `None` if the node has [`SESSIONS_MAX`] sessions.
    pub(super) fn take(self: &Arc<Self>) -> Option<Place> {
        let mut numbers = self.numbers();
        let number = numbers.free.pop_first().unwrap_or(numbers.made);
        if number == SESSIONS_MAX {
            return None;
        }
        numbers.made = numbers.made.max(number + 1);
        let places = self.clone();
        Some(Place { places, number })
    }

    fn numbers(&self) -> MutexGuard<'_, Numbers> {
        // No code that can panic runs while it is held.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Place {
    /// How long the session's client waits before it connects to another node.
    pub(super) fn move_after(&self) -> Duration {
        match self.number.checked_sub(MOVE_AT_ONCE_MAX) {
            None => Duration::ZERO,
            Some(ahead) => MOVE_FIRST_AFTER + MOVE_EVERY * u32::try_from(ahead).unwrap_or(u32::MAX),
        }
    }

    /// True if so many sessions have ended that this one's client would wait for a crowd that is no longer there.
    pub(super) fn is_outdated(&self) -> bool {
        let numbers = self.places.numbers();
        let open = numbers.made - numbers.free.len();
        self.number >= MOVE_AT_ONCE_MAX.max(2 * open)
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        self.places.numbers().free.insert(self.number);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fill(places: &Arc<Places>) -> Vec<Place> {
        std::iter::from_fn(|| places.take()).collect()
    }

    #[test]
    fn the_first_clients_move_at_once_and_the_others_one_by_one() {
        let all = fill(&Arc::default());
        assert_eq!(all.len(), SESSIONS_MAX);
        let waits = Vec::from_iter(all.iter().map(Place::move_after));
        let (first, others) = waits.split_at(MOVE_AT_ONCE_MAX);
        assert!(first.iter().all(Duration::is_zero));
        assert_eq!(others[0], MOVE_FIRST_AFTER);
        assert!(others.windows(2).all(|it| it[1] - it[0] == MOVE_EVERY));
        assert!(*others.last().unwrap() <= weir_client::limits::MOVE_AFTER_MAX);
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
        assert!(!all.iter().any(Place::is_outdated));
        all.retain(|it| it.number % 1_000 == 999);
        let kept = all.iter().filter(|it| !it.is_outdated());
        assert_eq!(Vec::from_iter(kept.map(|it| it.number)), [999]);
    }
}
