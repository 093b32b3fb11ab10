//! The calls that wait for the next grant of their key, first in, first out.

use super::Costs;
use std::collections::{BTreeMap, BTreeSet};
use weir_admission::Micros;

/// A place among the waiters of a cache.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct WaiterId(u64);

struct Waiter<W> {
    costs: Costs,
    deadline_at: Option<Micros>,
    caller: W,
}

pub(super) struct Waiters<W> {
    queue: BTreeMap<WaiterId, Waiter<W>>,
    deadlines: BTreeSet<(Micros, WaiterId)>,
    joined: u64,
}

impl<W> Waiters<W> {
    pub(super) fn new() -> Waiters<W> {
        Waiters {
            queue: BTreeMap::new(),
            deadlines: BTreeSet::new(),
            joined: 0,
        }
    }

    pub(super) fn len(&self) -> usize {
        self.queue.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.queue.is_empty()
    }

    pub(super) fn join(
        &mut self,
        place: Option<WaiterId>,
        costs: Costs,
        deadline_at: Option<Micros>,
        caller: W,
    ) -> WaiterId {
        self.joined += 1;
        let id = place.unwrap_or(WaiterId(self.joined));
        self.deadlines.extend(deadline_at.map(|at| (at, id)));
        let waiter = Waiter {
            costs,
            deadline_at,
            caller,
        };
        self.queue.insert(id, waiter);
        id
    }

    pub(super) fn leave(&mut self, id: WaiterId) -> Option<W> {
        let waiter = self.queue.remove(&id)?;
        if let Some(at) = waiter.deadline_at {
            self.deadlines.remove(&(at, id));
        }
        Some(waiter.caller)
    }

    pub(super) fn first(&self) -> Option<(WaiterId, Costs)> {
        let (id, waiter) = self.queue.first_key_value()?;
        Some((*id, waiter.costs))
    }

    /// Removes a waiter whose deadline is before `at`.
    pub(super) fn pop_due_before(&mut self, at: Micros) -> Option<W> {
        let (_, id) = *self.deadlines.first().filter(|(due, _)| *due < at)?;
        self.leave(id)
    }
}
