//! Merges the queues of all priorities into one order: by start tag, and of equal ones the higher priority first.

use super::{Among, FairQueue, PriorityQueue, Rank, Tag};
use crate::PriorityAhead;
use crate::limits::{OVERSLEPT_MUCH, PRIORITY_CREDIT_NS, WAITING_CREDIT_NS};
use crate::queue::order::Sums;
use crate::queue::ticket::Place;
use crate::types::units::Share;

impl FairQueue {
    /// Sums over the tickets that are served before a place.
    pub(crate) fn ahead(&self, rank: Rank, place: Place, among: Among) -> Sums {
        let mut ahead = Sums::default();
        self.visit_ahead(rank, place, among, |_, sums| ahead.add(sums));
        ahead
    }

    /// The same for each priority.
    pub(crate) fn explain(&self, rank: Rank, place: Place) -> Vec<PriorityAhead> {
        let explain = |(index, priority): (usize, &PriorityQueue)| {
            let [ahead, active] = [Among::All, Among::Active].map(|among| {
                let mut ahead = Sums::default();
                self.visit_ahead(rank, place, among, |of, sums| {
                    if of == Rank(index) {
                        ahead = *sums;
                    }
                });
                ahead
            });
            PriorityAhead {
                name: priority.name.clone(),
                waiting: priority.tickets.len(),
                here: priority.active().len(),
                ahead: ahead.count,
                ahead_here: active.count,
                share_ns: u64::try_from(ahead.share).unwrap_or(u64::MAX),
            }
        };
        self.priorities.iter().enumerate().map(explain).collect()
    }

    /// Visits what is ahead of a place in its own queue, and in the others if they have anything.
    fn visit_ahead(
        &self,
        rank: Rank,
        place: Place,
        among: Among,
        mut visit: impl FnMut(Rank, &Sums),
    ) {
        let Some(own) = self.priority(rank) else {
            return;
        };
        let before = own.tickets(among).before(place.into());
        visit(rank, &before);
        let start = self.tag_after(own, before.share);
        for (index, other) in self.priorities.iter().enumerate() {
            let tree = other.tickets(among);
            if index == rank.0 || tree.is_empty() {
                continue;
            }
            let weight = other.weight_among(self.total_weight);
            if let Some((share, rounded)) = self.start_tag(other).share_until(start, weight) {
                visit(
                    Rank(index),
                    &tree.starting_before(share, rounded || index < rank.0),
                );
            }
        }
    }

    /// The tickets whose callers are active, in queue order, each with its own sums.
    pub(crate) fn in_order(&self) -> impl Iterator<Item = (Rank, Place, Sums)> {
        let priorities = self.priorities.iter().enumerate();
        let queues = priorities.map(|(index, priority)| {
            (
                Rank(index),
                priority,
                priority.active().iter().peekable(),
                0i128,
            )
        });
        let mut queues: Vec<_> = queues.collect();
        std::iter::from_fn(move || {
            queues.retain_mut(|(_, _, tickets, _)| tickets.peek().is_some());
            let next = queues
                .iter_mut()
                .min_by_key(|(_, priority, _, passed)| self.tag_after(priority, *passed));
            let (rank, _, tickets, passed) = next?;
            let (key, own) = tickets.next()?;
            *passed = passed.saturating_add(own.share);
            let place = Place {
                tag: Tag::from_key(key.tag),
                serial: key.serial,
            };
            Some((*rank, place, own))
        })
    }

    /// Start tag of a priority's next call. Idling saves it a small credit; while it waits, it keeps a larger claim.
    pub(super) fn start_tag(&self, priority: &PriorityQueue) -> Tag {
        // Where callers oversleep, an empty queue does not show that nobody wants to call.
        let waits = || !priority.tickets.is_empty() || self.returns.overslept() >= OVERSLEPT_MUCH;
        let credit = if self.rules.credits_waiting() && waits() {
            WAITING_CREDIT_NS
        } else {
            PRIORITY_CREDIT_NS
        };
        priority.tag.within(credit, self.virtual_time)
    }

    /// The same after tickets with this sum of shares were served.
    fn tag_after(&self, priority: &PriorityQueue, share_ns: i128) -> Tag {
        let weight = priority.weight_among(self.total_weight);
        self.start_tag(priority)
            .after(Share::from_nanos(share_ns), weight)
    }
}
