//! Finds the routed calls that could move to another upstream, and those that have moved without their callers' knowledge.

use super::{Listed, Queues, Standing, Walk};
use crate::accounts::records::QueueId;
use crate::calls::AdmissionKey;
use crate::limits::MOVABLE_QUEUES_CHECKED_MAX;
use crate::queue::Rank;
use crate::queue::order::OrderKey;
use crate::queue::ticket::Presence;
use crate::types::time::Time;
use std::ops::Bound::{Excluded, Unbounded};

impl Queues {
    /// True if a call that could move is blocked in this queue, and its caller is active.
    #[inline]
    pub(crate) fn has_movable(&self, id: QueueId) -> bool {
        self.movable.contains(&id)
    }

    /// True if that holds for any queue.
    pub(in crate::accounts) fn has_any_movable(&self) -> bool {
        !self.movable.is_empty()
    }

    /// The next such call `after` a priority and a place, or the first. Pinned calls cost nothing to pass.
    pub(crate) fn next_movable(
        &self,
        id: QueueId,
        after: Option<(Rank, OrderKey)>,
    ) -> Option<((Rank, OrderKey), AdmissionKey)> {
        let movable = &self.by_id.get(id)?.members.movable;
        let mut rest = movable.range((after.map_or(Unbounded, Excluded), Unbounded));
        rest.next().map(|(place, key)| (*place, *key))
    }

    pub(crate) fn walk(&self, id: QueueId) -> Walk {
        self.by_id.get(id).map(|it| it.walk).unwrap_or_default()
    }

    pub(crate) fn set_walk(&mut self, id: QueueId, walk: Walk) {
        if let Some(queue) = self.by_id.get_mut(id) {
            queue.walk = walk;
        }
    }

    /// The serial numbers of the calls that have moved since their active callers last asked, oldest first.
    pub(crate) fn moved(&self) -> impl Iterator<Item = u64> {
        self.moved.iter().copied()
    }

    /// Lets the first calls of other queues look for a better upstream at once, because one has room that nobody waits for.
    pub(in crate::accounts) fn offer_room(&mut self, now: Time) {
        let ids = self.movable.iter().take(MOVABLE_QUEUES_CHECKED_MAX);
        for id in Vec::from_iter(ids.copied()) {
            let walk = self.walk(id);
            if !walk.is_stalled {
                self.set_walk(id, Walk::default());
                self.check_by(id, now);
            }
        }
    }

    /// Keeps the indexes of this file up to date for a ticket whose caller now has this `presence`.
    pub(super) fn index_routed(&mut self, listed: Listed<'_>, presence: Presence) {
        let Some(routed) = &listed.positions.routed else {
            return;
        };
        let serial = listed.ticket.place.serial;
        if routed.moved_at.is_some() && presence == Presence::Active {
            self.moved.insert(serial);
        } else {
            self.moved.remove(&serial);
        }
        let last = listed.positions.places.last();
        let Some(place) = last.filter(|_| routed.is_movable) else {
            return;
        };
        let (id, own) = (
            place.stop.queue,
            place.ticket(listed.ticket, presence).place,
        );
        let Some(queue) = self.by_id.get_mut(id) else {
            return;
        };
        let (movable, place) = (
            &mut queue.members.movable,
            (listed.rank, OrderKey::from(own)),
        );
        if listed.within(id, presence).0 == Some(Standing::Blocked) {
            movable.insert(place, listed.key);
        } else {
            movable.remove(&place);
        }
        if movable.is_empty() {
            self.movable.remove(&id);
        } else {
            self.movable.insert(id);
        }
    }
}
