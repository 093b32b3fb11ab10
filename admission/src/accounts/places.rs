//! How a call takes places in account queues, gives them up, and is served from them.

use super::records::product;
use super::{AccountPlace, Accounts, Caller, Debits, Stop, Waiter};
use crate::estimate::Holding;
use crate::limits::PROVIDER_CREDIT_NS;
use crate::meters::Passing;
use crate::queue::ticket::QueuePlace;
use crate::queue::{Ending, Member, QueueKey};
use crate::types::time::Time;
use crate::types::units::{Share, Units, at};
use crate::{Policy, ScopedKind};

/// How far a tenant that waits for slots (a limit on running calls) can fall behind in the fair order and still catch
/// up, as a multiple of the mean time until a slot becomes free. A call's share is corrected by its whole duration when
/// it ends, which the usual allowance of two seconds would not cover.
const SLOT_CREDIT_TURNS: u64 = 64;

impl Accounts {
    /// The size for fairness of a call that costs `units`, in the queue for `stop.account`: the longest time that an
    /// enforced limit there takes to allow them. It is at least `least`, the size under the limits of the whole target,
    /// because this queue decides who gets those too. `held` is how long the call keeps its slots.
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
                    self.terms((tracked, limit), caller).cap,
                    held,
                ))
            });
        let of_provider = self.provider_at(stop).map(|account| account.share(units));
        shares.chain(of_provider).fold(least, Share::max)
    }

    /// Gives a call a place in the account queue of each of `stops`, and returns the places. Of its `old` places, it
    /// keeps those in these queues and gives up the others. The call's ticket must not be in any queue meanwhile.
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
            let credit_ns = if self.keeps_tags_in_step(stop) {
                PROVIDER_CREDIT_NS
            } else {
                self.slot_credit_ns(now, caller, stop)
            };
            let by_end = self
                .orders_by_end(caller.policy, stop)
                .then_some((share, caller.policy));
            let order = self.queues.open(stop, caller.policy);
            if credit_ns > 0 {
                order.widen_credit(credit_ns);
                order.forfeit(member, self.rules);
            }
            let tag = order.next_place(member, by_end, self.rules).tag;
            order.take_place(
                member,
                QueuePlace { tag, serial },
                share,
                (caller.policy, self.rules),
            );
            places.push(AccountPlace { stop, tag, share });
        }
        let left = old.iter().filter(|place| !stops.contains(&place.stop));
        self.give_up(now, member.queue, left);
        places
    }

    /// True if the queue of `stop` is [ordered by the ends of calls](crate::queue::FairQueue::next_place), as that of a pacer is
    /// whose pauses small calls may pass.
    pub(super) fn orders_by_end(&self, policy: &Policy, stop: Stop) -> bool {
        Passing::of(self.rules, policy, false) != Passing::Never
            && (stop.is_providers() || self.limits_at(policy, stop).any(|it| it.1.meter.is_some()))
    }

    /// True if this is the queue of a provider account, and keeps each tenant's finish tag exactly its waiting shares after its
    /// start tag. Any other distance would last as long as the tenant's backlog, and put all its new places too early or too late.
    fn keeps_tags_in_step(&self, stop: Stop) -> bool {
        stop.is_providers() && self.rules.keeps_provider_tags_in_step()
    }

    /// How far, in nanoseconds of virtual time, a tenant may fall behind in the queue for `stop.account` and still
    /// catch up: the time in which [`SLOT_CREDIT_TURNS`] slots become free. It is 0 if no enforced limit there counts
    /// running calls.
    fn slot_credit_ns(&self, now: Time, caller: Caller<'_>, stop: Stop) -> u64 {
        let slots = self
            .enforced(caller.policy, stop)
            .filter(|(.., limit)| limit.kind == ScopedKind::Slots);
        let credits = slots.filter_map(|(_, tracked, limit)| {
            let turns = product(tracked.gauge(now, 0).per, SLOT_CREDIT_TURNS * 1_000);
            u64::try_from(turns.checked_div(self.terms((tracked, limit), caller).cap.into())?).ok()
        });
        credits.max().unwrap_or(0)
    }

    /// Gives up a call's `places` in account queues without serving them. The virtual time that they took goes back to
    /// the tenant, so that they do not delay its later calls.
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

    /// The places in account queues that a call gets back when its grant is undone: its former `places`, but none later
    /// than a new call would get. A place is left out if its queue was dropped since, or no longer knows the tenant.
    pub(crate) fn reclaim(&self, member: Member<'_>, places: &[AccountPlace]) -> Vec<AccountPlace> {
        let kept = places.iter().filter_map(|place| {
            let order = self
                .queues
                .order(place.stop.queue)
                .filter(|order| order.tenant(member.queue).is_some())?;
            Some(AccountPlace {
                tag: place
                    .tag
                    .min(order.next_place(member, None, self.rules).tag),
                ..*place
            })
        });
        kept.collect()
    }

    /// Counts a granted call as served in the fair order of each account queue in which it has one of `places`, and
    /// updates each place's share to what was counted. The queues do not track the call as running: they may be dropped
    /// before it ends.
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
            let taken_for = place.share;
            if !is_for_slots {
                place.share = self.share(
                    caller,
                    place.stop,
                    &waiter.charge.units,
                    waiter.share,
                    waiter.holding,
                );
            }
            let keeps_in_step = is_for_slots || self.keeps_tags_in_step(place.stop);
            let is_by_end = self.orders_by_end(caller.policy, place.stop);
            if let Some(order) = self.queues.order_mut(place.stop.queue) {
                if keeps_in_step {
                    order.resize_place(member.queue, taken_for, place.share);
                    order.forfeit(member, self.rules);
                }
                order.serve(
                    member,
                    (
                        QueuePlace {
                            tag: place.tag,
                            serial,
                        },
                        is_by_end,
                    ),
                    place.share,
                    self.rules,
                );
                order.end_grant(now, member.queue, Share::NONE, Ending::Over);
            }
        }
    }

    /// Corrects a tenant's turn in the fair order of each account queue in which a granted call had a place, from the
    /// call's estimated share of the capacity to its real one. `ending` says whether the call is over or waits again.
    ///
    /// `used` has the units that the call used, their dominant share of the limits of the whole target, and how long
    /// the call held its slots. With `None`, the tenant gets the call's whole share back.
    pub(crate) fn correct_shares(
        &mut self,
        now: Time,
        caller: Caller<'_>,
        tenant: QueueKey,
        debits: &mut Debits,
        used: Option<(&Units, Share, Holding)>,
        ending: Ending,
    ) {
        for place in &mut debits.places {
            let share = used.map_or(Share::NONE, |(units, least, held)| {
                self.share(caller, place.stop, units, least, held)
            });
            if let Some(order) = self.queues.order_mut(place.stop.queue) {
                order.correct(tenant, share.minus(place.share), ending);
            }
            // The priority's turn moves too, so other calls may be first now, even if the account's use is unchanged.
            if share != place.share
                && caller.policy.priorities.len() > 1
                && self.rules.checks_reordered_queues()
            {
                self.queues.check_by(place.stop.queue, now);
            }
            if ending == Ending::Over {
                place.share = share;
            }
        }
    }
}
