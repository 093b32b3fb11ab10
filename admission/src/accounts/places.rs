//! How a call takes places in account queues, gives them up, and is served from them.

use super::counter::product;
use super::{Accounts, Caller, QueueId, Stop};
use crate::encoding::codec::canonical;
use crate::estimate::Charge;
use crate::estimate::Holding;
use crate::queue::ticket::{Place, Presence, Ticket};
use crate::queue::{Ending, Member, QueueKey, Tag};
use crate::types::time::Time;
use crate::types::units::{Share, Units, at};
use crate::{Labels, ScopedKind};

/// How far a tenant that waits for slots can fall behind in the fair order and still catch up, as a multiple of the
/// mean time until a slot becomes free. The share of a call for slots is corrected by its whole duration when it ends,
/// which the usual credit of two seconds would not cover.
const SLOT_CREDIT_TURNS: u64 = 64;

/// A waiting call's position in the queue of each account that counts it. A ticket has one under a policy with
/// accounts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct AccountPositions {
    pub(crate) labels: Labels,
    /// The keyed digest of the tenant's name.
    pub(crate) digest: u128,
    /// The call's place at each stop of its route, up to the stop at which it is blocked.
    pub(crate) places: Vec<AccountPlace>,
    /// True if the call waits for the account of its last place. It then has no place in the target's queue.
    pub(crate) is_blocked: bool,
    /// True if the call has lost its place in a full queue to a newer call. Its ticket stays, marked as lapsed, until
    /// the caller has been told.
    pub(crate) is_shed: bool,
}

/// A call's place in one account queue. Calls are ordered by `tag`, and then by the serial number of their tickets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct AccountPlace {
    pub(crate) stop: Stop,
    /// The call's virtual start time in the queue's fair order.
    pub(super) tag: Tag,
    /// The dominant share that the call counts for in this queue, by which it has advanced its tenant's virtual time.
    pub(super) share: Share,
}

canonical!(AccountPositions {
    labels,
    digest,
    places,
    is_blocked,
    is_shed
});
canonical!(AccountPlace { stop, tag, share });

/// What accounts need to know about a call that asks or waits.
#[derive(Clone, Copy)]
pub(crate) struct Waiter<'a> {
    pub(crate) caller: Caller<'a>,
    pub(crate) member: Member<'a>,
    pub(crate) serial: u64,
    pub(crate) charge: &'a Charge,
    /// The call's dominant share of the limits of the whole target, without the scoped limits.
    pub(crate) share: Share,
    /// The mean time for which calls of this tenant keep their slots.
    pub(crate) holding: Holding,
}

impl AccountPositions {
    /// The stop at whose account the call is blocked; `None` if it has passed all its accounts.
    pub(crate) fn blocked_at(&self) -> Option<Stop> {
        self.places
            .last()
            .filter(|_| self.is_blocked)
            .map(|place| place.stop)
    }

    pub(crate) fn place_in(&self, queue: QueueId) -> Option<&AccountPlace> {
        self.places.iter().find(|place| place.stop.queue == queue)
    }
}

impl AccountPlace {
    /// A copy of the call's ticket for this place's account queue, with the tag and the share that the call has there.
    pub(super) fn ticket(&self, of: &Ticket, presence: Presence) -> Ticket {
        let place = Place {
            tag: self.tag,
            serial: of.place.serial,
        };
        Ticket {
            place,
            share: self.share,
            presence,
            positions: None,
            ..*of
        }
    }
}

impl Accounts {
    /// The dominant share that a cost counts for in the queue of a stop: the largest of its shares in that account's
    /// limits, and at least `least`, its share of the limits of the whole target. Both count because the order at this
    /// stop decides who gets either.
    pub(super) fn share(
        &self,
        caller: Caller<'_>,
        stop: Stop,
        units: &Units,
        least: Share,
        held: Holding,
    ) -> Share {
        let shares = self
            .enforced(caller.policy, stop)
            .map(|(_, tracked, limit)| {
                Share::from_nanos(tracked.cap_time_ns(
                    at(units, tracked.index),
                    self.cap(limit, caller),
                    held,
                ))
            });
        let of_provider = self.provider_at(stop).map(|account| account.share(units));
        shares.chain(of_provider).fold(least, Share::max)
    }

    /// Gives a call a place at each of these `stops`, and returns the places. The call keeps its `old` places at these
    /// stops and gives up its other ones. Its ticket must be out of the queues during this call.
    pub(crate) fn take_places(
        &mut self,
        now: Time,
        waiter: &Waiter<'_>,
        stops: &[Stop],
        old: &[AccountPlace],
    ) -> Vec<AccountPlace> {
        let Waiter {
            caller,
            member,
            serial,
            ..
        } = *waiter;
        let mut places = Vec::new();
        for &stop in stops {
            let kept = old.iter().find(|place| place.stop == stop);
            if let Some(place) = kept.filter(|_| waiter.charge.calls == 0) {
                places.push(*place);
                continue;
            }
            let share = self.share(
                caller,
                stop,
                &waiter.charge.units,
                waiter.share,
                waiter.holding,
            );
            if let Some(place) = kept {
                // A prepaid ask may request another number of calls each time, so resize the place that it keeps.
                if let Some(order) = self.queues.order_mut(stop.queue) {
                    order.resize_place(member.queue, place.share, share);
                }
                places.push(AccountPlace { share, ..*place });
                continue;
            }
            let credit_ns = self.slot_credit_ns(now, caller, stop);
            let order = self.queues.open(stop, caller.policy);
            if credit_ns > 0 {
                order.widen_credit(credit_ns);
                order.forfeit(member);
            }
            let tag = order.next_place(member).tag;
            order.take_place(member, Place { tag, serial }, share, caller.policy);
            places.push(AccountPlace { stop, tag, share });
        }
        let left = old.iter().filter(|place| !stops.contains(&place.stop));
        self.give_up(now, member.queue, left);
        places
    }

    /// How far, in nanoseconds of virtual time, a tenant that waits for slots at this stop may fall behind and still
    /// catch up. It is 0 if the stop has no enforced limit of slots.
    fn slot_credit_ns(&self, now: Time, caller: Caller<'_>, stop: Stop) -> u64 {
        let slots = self
            .enforced(caller.policy, stop)
            .filter(|(.., limit)| limit.kind == ScopedKind::Slots);
        let credits = slots.filter_map(|(_, tracked, limit)| {
            let turns = product(tracked.gauge(now, 0).per, SLOT_CREDIT_TURNS * 1_000);
            u64::try_from(turns.checked_div(self.cap(limit, caller).into())?).ok()
        });
        credits.max().unwrap_or(0)
    }

    /// Gives up places in account queues that will not be served. Their shares go back to the tenant, so its later
    /// calls are not delayed by them.
    pub(crate) fn give_up<'a>(
        &mut self,
        now: Time,
        tenant: QueueKey,
        places: impl Iterator<Item = &'a AccountPlace>,
    ) {
        for place in places {
            if let Some(order) = self.queues.order_mut(place.stop.queue) {
                order.give_up_place(tenant, place.share);
                order.rest(now, tenant);
            }
        }
    }

    /// The places that a call gets back when its grant is undone. A place is left out if its queue no longer knows the
    /// tenant, because the queue was dropped or created anew since the grant.
    pub(crate) fn reclaim(&self, member: Member<'_>, places: &[AccountPlace]) -> Vec<AccountPlace> {
        let kept = places.iter().filter_map(|place| {
            let order = self
                .queues
                .order(place.stop.queue)
                .filter(|order| order.tenant(member.queue).is_some())?;
            Some(AccountPlace {
                tag: place.tag.min(order.next_place(member).tag),
                ..*place
            })
        });
        kept.collect()
    }

    /// Advances the fair order of each account queue in which a granted call has a place. The queues do not track the
    /// grant as running, because they may be dropped before it ends.
    pub(super) fn serve(&mut self, now: Time, waiter: &Waiter<'_>, places: &mut [AccountPlace]) {
        let Waiter {
            caller,
            member,
            serial,
            ..
        } = *waiter;
        for place in places {
            // A call for slots is served for the share that its place had, which is corrected in full when the call
            // ends. Any other call is served for its present estimate, as in the target's queue.
            let is_for_slots = self.slot_credit_ns(now, caller, place.stop) > 0;
            if !is_for_slots {
                place.share = self.share(
                    caller,
                    place.stop,
                    &waiter.charge.units,
                    waiter.share,
                    waiter.holding,
                );
            }
            if let Some(order) = self.queues.order_mut(place.stop.queue) {
                if is_for_slots {
                    order.forfeit(member);
                }
                order.serve(
                    member,
                    Place {
                        tag: place.tag,
                        serial,
                    },
                    place.share,
                );
                order.end_grant(now, member.queue, Share::NONE, Ending::Over);
            }
        }
    }
}
