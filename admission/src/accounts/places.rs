//! The places of one call in account queues: how it takes them, gives them up, and is served.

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

/// A tenant that waits for slots can fall behind by this many turns of one slot and still catch up. Calls of others are
/// corrected by their whole length when they end, which the usual two seconds would not cover.
const SLOT_CREDIT_TURNS: u64 = 64;

/// What a ticket has under a policy with accounts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct AccountPositions {
    pub(crate) labels: Labels,
    /// Keyed digest of its tenant.
    pub(crate) digest: u128,
    /// Its places, along its route as far as it has got.
    pub(crate) places: Vec<AccountPlace>,
    /// True if it waits at the last of them. It then has no place in the target's queue.
    pub(crate) is_blocked: bool,
    /// True if it has lost its place to a newer call. It stays, lapsed, until its caller has been told.
    pub(crate) is_shed: bool,
}

/// A place in an account queue. Its serial number is that of the call's ticket.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct AccountPlace {
    pub(crate) stop: Stop,
    pub(super) tag: Tag,
    /// What it has moved the tags by.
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

/// A call that waits or asks, as accounts see it.
#[derive(Clone, Copy)]
pub(crate) struct Waiter<'a> {
    pub(crate) caller: Caller<'a>,
    pub(crate) member: Member<'a>,
    pub(crate) serial: u64,
    pub(crate) charge: &'a Charge,
    /// Its dominant share of the limits of the whole target.
    pub(crate) share: Share,
    /// How long its tenant's calls keep their slots.
    pub(crate) holding: Holding,
}

impl AccountPositions {
    /// The account that it waits for.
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
    /// A ticket as the queue of this place counts it.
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
    /// The dominant share of a cost in an account and in the limits of the whole target, where it is `least`. Whichever
    /// of them is scarce, the order at this stop decides who gets it.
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

    /// Gives a call places at these stops. It keeps those of its `old` places that are among them, and gives up the
    /// others. Its ticket must not be in the queues meanwhile.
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
                // A prepaid ask may have another size each time.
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

    /// The credit of those who wait for the slots of a stop; 0 if it has none.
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

    /// Takes back places that will not be served. That costs their tenant nothing.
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

    /// Those of an undone grant's places to which its call can return. A queue may have been dropped since, or begun anew.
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

    /// Advances the tags for a call that is granted. Its queues may be gone before it ends, so they do not count it.
    pub(super) fn serve(&mut self, now: Time, waiter: &Waiter<'_>, places: &mut [AccountPlace]) {
        let Waiter {
            caller,
            member,
            serial,
            ..
        } = *waiter;
        for place in places {
            // A call for slots keeps the share of its place, which its end corrects in full. Any other is served for
            // its present estimate, as in the target's queue.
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
