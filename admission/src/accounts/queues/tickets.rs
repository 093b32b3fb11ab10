//! Keeps the account queues and their indexes up to date when a ticket is added, changed or removed.

use super::{AccountQueue, Listed, Queues};
use crate::accounts::records::{QueueId, Stop};
use crate::limits::WAKE_GRACE;
use crate::queue::FairQueue;
use crate::queue::order::OrderKey;
use crate::queue::ticket::{Presence, QueuePlace};
use crate::types::time::Time;
use crate::{Policy, Rules};

/// The most calls pushed out of a full queue that are remembered at once, so that their callers can be woken. The
/// callers of older ones learn of it when they next ask.
const SHED_WAKES_MAX: usize = 1_024;

impl Queues {
    /// The fair queue in which calls wait for the account `stop.account`, found by the id `stop.queue`. It is created
    /// if it is missing.
    pub(in crate::accounts) fn open(&mut self, stop: Stop, policy: &Policy) -> &mut FairQueue {
        let queue = self.by_id.get_or_insert_with(stop.queue, || {
            let mut order = FairQueue::new(Rules::V4);
            order.put(policy);
            order.reset(Some(policy), self.width);
            let (members, epoch, walk) = Default::default();
            let queue = AccountQueue {
                account: stop.account,
                order,
                head: None,
                check_at: None,
                members,
                epoch,
                walk,
            };
            self.by_account
                .entry(stop.account)
                .or_default()
                .queues
                .insert(queue.listing(stop.queue));
            queue
        });
        &mut queue.order
    }

    pub(in crate::accounts) fn order_mut(&mut self, id: QueueId) -> Option<&mut FairQueue> {
        self.by_id.get_mut(id).map(|queue| &mut queue.order)
    }

    /// Adds a waiting call to every account queue in which it has a place, and schedules an immediate check of which
    /// calls fit in those queues.
    pub(crate) fn enter(&mut self, now: Time, listed: Listed<'_>) {
        for place in &listed.positions.places {
            if let Some(order) = self.order_mut(place.stop.queue) {
                order.enter(
                    listed.tenant,
                    &place.ticket(listed.ticket, Presence::Lapsed),
                );
            }
        }
        self.count(listed, 1);
        self.update(now, listed, Presence::Lapsed, listed.ticket.presence);
    }

    /// Removes a waiting call from every account queue in which it has a place, and schedules an immediate check of
    /// which calls fit in those queues.
    pub(crate) fn leave(&mut self, now: Time, listed: Listed<'_>) {
        self.update(now, listed, listed.ticket.presence, Presence::Lapsed);
        self.count(listed, -1);
        for place in &listed.positions.places {
            if let Some(order) = self.order_mut(place.stop.queue) {
                order.leave(
                    listed.tenant,
                    &place.ticket(listed.ticket, Presence::Lapsed),
                );
            }
        }
    }

    /// Updates a waiting call in its account queues when its presence changes, and schedules an immediate check of
    /// which calls fit in those queues.
    pub(crate) fn update(&mut self, now: Time, listed: Listed<'_>, from: Presence, to: Presence) {
        self.shift(listed, from, to);
        for place in &listed.positions.places {
            self.check_by(place.stop.queue, now);
        }
    }

    /// Adds a waiting call from a snapshot to the indexes of its account queues. Unlike [`Queues::enter`], it does not
    /// count the call as a new one in the queues' fair orders, because the stored orders count it already.
    pub(crate) fn restore_ticket(&mut self, listed: Listed<'_>) {
        self.count(listed, 1);
        self.shift(listed, Presence::Lapsed, listed.ticket.presence);
    }

    fn count(&mut self, listed: Listed<'_>, change: i64) {
        for place in &listed.positions.places {
            if let Some(queue) = self.by_id.get_mut(place.stop.queue) {
                queue.members.count = queue.members.count.saturating_add_signed(change);
            }
        }
        if listed.positions.waits_for_own() {
            self.blocked_by_own = self.blocked_by_own.saturating_add_signed(change);
        }
    }

    fn shift(&mut self, listed: Listed<'_>, from: Presence, to: Presence) {
        let Listed {
            key,
            tenant,
            rank,
            ticket,
            positions,
        } = listed;
        let serial = ticket.place.serial;
        for place in &positions.places {
            let id = place.stop.queue;
            let Some(queue) = self.by_id.get_mut(id) else {
                continue;
            };
            let ((stood, was), (stands, is)) = (listed.within(id, from), listed.within(id, to));
            queue.order.update(tenant, &place.ticket(ticket, is), was);
            let order_key = OrderKey::from(QueuePlace {
                tag: place.tag,
                serial,
            });
            if let Some(stood) = stood {
                queue.members.by_place.remove(&(stood, rank, order_key));
            }
            if let Some(stands) = stands {
                queue
                    .members
                    .by_place
                    .insert((stands, rank, order_key), key);
            }
        }
        if positions.routed.is_some() {
            self.index_routed(listed, to);
        }
        let counts = |presence| i64::from(presence != Presence::Lapsed);
        let blocked_at = positions.blocked_at();
        if let Some(siblings) = blocked_at.and_then(|stop| self.by_account.get_mut(&stop.account)) {
            let change = counts(to).saturating_sub(counts(from));
            siblings.blocked = siblings.blocked.saturating_add_signed(change);
            self.blocked = self.blocked.saturating_add_signed(change);
        }
        if let Some(backlog) = self.backlog.as_mut().filter(|_| !positions.waits_for_own()) {
            match to {
                Presence::Active | Presence::Sleeping | Presence::Awaited => {
                    backlog.insert((rank, serial), key)
                }
                Presence::Lapsed => backlog.remove(&(rank, serial)),
            };
        }
    }

    /// Records that the call with this serial number has lost its place in a full queue, so that its caller is woken.
    pub(crate) fn note_shed(&mut self, now: Time, serial: u64) {
        while self.shed.len() >= SHED_WAKES_MAX
            || self
                .shed
                .front()
                .is_some_and(|(at, _)| now.since(*at) >= WAKE_GRACE)
        {
            self.shed.pop_front();
        }
        self.shed.push_back((now, serial));
    }
}
