//! How many asks a client has under way to a shard that is in trouble, and the line of calls that wait to send one. No socket, no
//! clock.
//!
//! The window is normally *open*: every call asks at once. Trouble narrows it to one ask, and each decision widens it by one, so
//! that it doubles with every round trip, as in TCP's slow start (RFC 5681); on slow disks it grows faster. Calls that do not fit
//! wait in line. They have no timers and send nothing, so the load on the cluster does not depend on how many they are.

use crate::limits::{
    ASK_SLOT_MAX, BACKOFF_MIN, OVERLOAD_BACKOFF_MAX, PLACED_PAUSE_MAX, RETRY_IN_MAX,
    WINDOW_KEPT_FOR,
};
use crate::transport::retry::{backoff, doubled, with_jitter};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::Instant;

/// Whether a call may have a place in the cluster's queue, which it would lose by waiting in this process for long.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Standing {
    Placed,
    New,
}

/// The ends of the last pauses for overload. A node refuses new calls first, so their refusal does not hold back the others.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Pauses {
    of_placed: Option<Instant>,
    of_new: Option<Instant>,
}

impl Pauses {
    /// The end of the pause of such calls, if one lasts.
    pub(crate) fn end_for(self, standing: Standing, now: Instant) -> Option<Instant> {
        self.of(standing).filter(|until| now < *until)
    }

    fn of(self, standing: Standing) -> Option<Instant> {
        match standing {
            Standing::Placed => self.of_placed,
            Standing::New => self.of_new,
        }
    }
}

/// A call's position in line. The lowest goes first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Rank {
    standing: Standing,
    since: Instant,
    number: u64,
}

/// The window of one shard. A `W` tells a waiting call that it may ask.
#[derive(Debug)]
pub(crate) struct Window<W> {
    /// How many asks may be under way; `None` while the window is open.
    size: Option<usize>,
    /// Set while asks find no leader or get no answer.
    search: Option<Search>,
    pub(crate) pauses: Pauses,
    /// How many pauses there were since the last decision.
    pauses_in_a_row: u32,
    /// True if the shard was overloaded or slow since the window was last open.
    pub(crate) is_strained: bool,
    /// True if a node has named a pause since then.
    pub(crate) was_refused: bool,
    /// True if a branch may decide some asks while others go unanswered, so that those must not hold them up.
    has_branches: bool,
    /// The window does not open before this.
    kept_until: Option<Instant>,
    narrowings: u64,
    line: BTreeMap<Rank, W>,
    joined: u64,
    /// The calls that have left the line and not yet given back their slots, and when the last of them left it.
    slots: BTreeSet<u64>,
    moved_at: Instant,
}

/// Asks follow each other at growing intervals: more of them would learn nothing more.
#[derive(Clone, Copy, Debug)]
struct Search {
    next_at: Instant,
    asks: u32,
}

impl<W> Window<W> {
    pub(crate) fn new(has_branches: bool, now: Instant) -> Window<W> {
        Window {
            size: None,
            search: None,
            pauses: Pauses::default(),
            pauses_in_a_row: 0,
            is_strained: false,
            was_refused: false,
            has_branches,
            kept_until: None,
            narrowings: 0,
            line: BTreeMap::new(),
            joined: 0,
            slots: BTreeSet::new(),
            moved_at: now,
        }
    }

    /// True if calls have to join the line before they ask.
    pub(crate) fn is_narrow(&self) -> bool {
        self.size.is_some()
    }

    pub(crate) fn is_searching(&self) -> bool {
        self.search.is_some()
    }

    /// How often the window was narrowed; `None` while it is open.
    pub(crate) fn narrowings(&self) -> Option<u64> {
        self.size.map(|_| self.narrowings)
    }

    /// The number of calls in line.
    pub(crate) fn waiting(&self) -> usize {
        self.line.len()
    }

    /// True if a call is in line or has a slot.
    pub(crate) fn has_calls(&self) -> bool {
        !self.line.is_empty() || !self.slots.is_empty()
    }

    /// Records that the shard has no leader, or that no node answers for it. No call asks before `next_at`.
    pub(crate) fn search(&mut self, next_at: Instant) {
        if self.search.is_none() {
            self.search = Some(Search { next_at, asks: 0 });
            self.narrow();
        }
    }

    /// Records an answer of any kind, which ends a search.
    pub(crate) fn found(&mut self) {
        self.search = None;
    }

    /// Records that the shard is slow and not gone. A search then waits for each ask before it sends the next.
    pub(crate) fn strain(&mut self, now: Instant) {
        if self.is_narrow() {
            self.is_strained = true;
            self.keep_from(now);
        }
    }

    /// Records that a call was refused for overload, with the pause that was named. Returns the end of the pause, if that has moved.
    ///
    /// The pause doubles with each that follows without a decision: a node cannot know how many clients wait for it.
    pub(crate) fn refused(
        &mut self,
        standing: Standing,
        named: Option<Duration>,
        jitter: u32,
        now: Instant,
    ) -> Option<Instant> {
        self.was_refused |= named.is_some();
        let named = named.unwrap_or_default().min(RETRY_IN_MAX);
        if self.pauses.end_for(standing, now).is_some() {
            // Asks that were under way together are refused together.
            return self.pause(standing, now + named, now);
        }
        let longer = doubled(named.max(BACKOFF_MIN), self.pauses_in_a_row);
        self.pauses_in_a_row = self.pauses_in_a_row.saturating_add(1);
        let pause = longer.min(OVERLOAD_BACKOFF_MAX).max(named);
        self.pause(standing, now + with_jitter(pause, jitter), now)
    }

    /// Lets no new call ask before `until`, and holds back others `of` this standing too. Returns that time, unless a longer pause lasts already.
    pub(crate) fn pause(&mut self, of: Standing, until: Instant, now: Instant) -> Option<Instant> {
        let of_placed = (of == Standing::Placed).then(|| until.min(now + PLACED_PAUSE_MAX));
        let longer = Pauses {
            of_placed: self.pauses.of_placed.max(of_placed),
            of_new: self.pauses.of_new.max(Some(until)),
        };
        if std::mem::replace(&mut self.pauses, longer) == longer {
            return None;
        }
        self.narrow();
        self.strain(until);
        Some(until)
    }

    /// Begins again with one ask, after an outage.
    pub(crate) fn resume(&mut self, now: Instant) {
        self.found();
        self.narrow();
        self.keep_from(now);
    }

    fn narrow(&mut self) {
        self.size = Some(1);
        self.narrowings += 1;
    }

    fn keep_from(&mut self, at: Instant) {
        self.kept_until = self.kept_until.max(Some(at + WINDOW_KEPT_FOR));
    }

    /// Records a decision. One that comes during a pause is from before it, and says nothing about the time after.
    pub(crate) fn widen(&mut self, by: usize, now: Instant) {
        if self.pauses.end_for(Standing::New, now).is_none() {
            self.size = self.size.map(|size| size.saturating_add(by));
            self.pauses_in_a_row = 0;
        }
    }

    /// Opens the window if the trouble is over, and nobody waits.
    pub(crate) fn open_if_calm(&mut self, now: Instant) {
        if self.size > Some(1)
            && self.search.is_none()
            && self.line.is_empty()
            && self.kept_until <= Some(now)
        {
            self.open();
        }
    }

    /// Lets all calls ask.
    pub(crate) fn open(&mut self) {
        (self.size, self.search, self.pauses) = (None, None, Pauses::default());
        (self.is_strained, self.was_refused, self.pauses_in_a_row) = (false, false, 0);
        self.slots.clear();
    }

    /// Puts a call in line that has waited `since` then. It has to [leave](Window::leave) in the end, also if it was admitted.
    pub(crate) fn join(&mut self, standing: Standing, since: Instant, waiter: W) -> Rank {
        self.joined += 1;
        let rank = Rank {
            standing,
            since,
            number: self.joined,
        };
        self.line.insert(rank, waiter);
        rank
    }

    /// Takes a call out of the line, or frees its slot.
    pub(crate) fn leave(&mut self, rank: Rank) {
        self.line.remove(&rank);
        self.slots.remove(&rank.number);
    }

    /// Drops all calls that wait in line.
    pub(crate) fn dismiss(&mut self) {
        self.line.clear();
    }

    /// The first call in line, if it may ask now. It then has a slot.
    pub(crate) fn admit(&mut self, jitter: impl FnOnce() -> u32, now: Instant) -> Option<W> {
        if self.due_at() > Some(now) {
            return None;
        }
        let (rank, waiter) = self.line.pop_first()?;
        if now >= self.moved_at + ASK_SLOT_MAX {
            self.slots.clear();
        }
        self.slots.insert(rank.number);
        self.moved_at = now;
        if let Some(search) = &mut self.search {
            search.next_at = now + backoff(search.asks, jitter());
            search.asks = search.asks.saturating_add(1);
        }
        Some(waiter)
    }

    /// When the first call in line may ask if nothing happens until then. `None` if there is none, or nothing holds it up.
    pub(crate) fn due_at(&self) -> Option<Instant> {
        let (size, (first, _)) = (self.size?, self.line.first_key_value()?);
        // An ask to a node that hangs must not delay the search for its successor.
        let overlaps = self.is_searching() && (self.has_branches || !self.is_strained);
        let is_full = self.slots.len() >= size && !overlaps;
        let room_at = is_full.then(|| self.moved_at + ASK_SLOT_MAX);
        let next_at = self.search.map(|it| it.next_at);
        room_at.max(next_at).max(self.pauses.of(first.standing))
    }
}

#[cfg(test)]
mod tests {
    use super::Standing::{New, Placed};
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    /// A window for whose line a hundred calls have come, with their ranks.
    fn with_calls(now: Instant) -> (Window<usize>, Vec<Rank>) {
        let mut window = Window::new(false, now);
        let ranks = (0..100).map(|call| window.join(New, now, call)).collect();
        (window, ranks)
    }

    fn admitted(window: &mut Window<usize>, now: Instant) -> Vec<usize> {
        std::iter::from_fn(|| window.admit(|| 0, now)).collect()
    }

    #[test]
    fn it_doubles_with_every_round_trip_and_opens_when_the_trouble_is_over() {
        let now = Instant::now();
        let (mut window, ranks) = with_calls(now);
        window.resume(now);
        let rounds = [(); 8].map(|()| {
            let calls = admitted(&mut window, now);
            for call in &calls {
                window.widen(1, now);
                window.leave(ranks[*call]);
            }
            calls.len()
        });
        assert_eq!(rounds, [1, 2, 4, 8, 16, 32, 37, 0]);
        window.open_if_calm(now + WINDOW_KEPT_FOR - MS);
        assert!(window.is_narrow());
        window.open_if_calm(now + WINDOW_KEPT_FOR);
        assert!(!window.is_narrow());
    }

    #[test]
    fn pauses_double_until_a_decision_and_refusals_that_come_together_count_once() {
        let mut now = Instant::now();
        let mut window = Window::<usize>::new(false, now);
        let mut pause_ms = |window: &mut Window<usize>, named_ms| {
            let until = window.refused(New, Some(MS * named_ms), 0, now).unwrap();
            assert_eq!(window.refused(New, Some(MS * named_ms), 0, now), None);
            window.widen(1, now);
            assert_eq!(window.size, Some(1));
            let pause = until - std::mem::replace(&mut now, until);
            (pause.as_millis(), now)
        };
        let pauses = [200, 200, 200, 200, 3_000].map(|ms| pause_ms(&mut window, ms));
        assert_eq!(pauses.map(|it| it.0), [200, 400, 800, 1_000, 3_000]);
        window.widen(1, pauses[4].1);
        assert_eq!(pause_ms(&mut window, 200).0, 200);
    }

    #[test]
    fn calls_with_a_place_go_first_and_then_those_that_came_first() {
        let now = Instant::now();
        let mut window = Window::new(false, now);
        for (call, standing, came_ms) in [(3, New, 2), (1, Placed, 9), (2, New, 1), (0, Placed, 5)]
        {
            window.join(standing, now + MS * came_ms, call);
        }
        assert_eq!(admitted(&mut window, now), [0, 1, 2, 3]);
    }

    #[test]
    fn a_refusal_holds_back_calls_with_a_place_only_if_one_of_them_was_refused() {
        for (refused, at_once) in [(New, vec![0]), (Placed, vec![])] {
            let now = Instant::now();
            let mut window = Window::new(false, now);
            let until = window.refused(refused, Some(MS * 5_000), 0, now).unwrap();
            window.join(New, now, 1);
            let placed = window.join(Placed, now, 0);
            assert_eq!(admitted(&mut window, now), at_once);
            let later = admitted(&mut window, now + PLACED_PAUSE_MAX);
            assert_eq!([at_once, later].concat(), [0]);
            window.leave(placed);
            assert!(admitted(&mut window, until - MS).is_empty());
            assert_eq!(admitted(&mut window, until), [1]);
        }
    }

    #[test]
    fn a_search_waits_for_its_last_ask_only_at_a_slow_shard_and_never_for_ever() {
        let now = Instant::now();
        let (mut window, _) = with_calls(now);
        window.search(now);
        assert_eq!(admitted(&mut window, now), [0]);
        let next_at = window.due_at().unwrap();
        assert_eq!(next_at, now + backoff(0, 0));
        assert_eq!(admitted(&mut window, next_at), [1]);
        window.strain(next_at);
        assert_eq!(window.due_at(), Some(next_at + ASK_SLOT_MAX));
        assert_eq!(admitted(&mut window, next_at + ASK_SLOT_MAX), [2]);
    }
}
