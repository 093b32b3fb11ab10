//! Says for which other calls a call has to leave room in an account, and from when a sleeper is among them.

use crate::accounts::queues::precedence;
use crate::accounts::{AccountPositions, Accounts, Caller, Stop, Waiter};
use crate::limits::RETRY_IN_MAX;
use crate::queue::Among;
use crate::queue::order::Sums;
use crate::queue::ticket::QueuePlace;
use crate::types::time::Time;
use crate::types::units::{Units, at};
use crate::{Micros, Policy, ScopedKind};

/// What one fixed window would have left if all running calls were refunded. Waiting does not add to it before the reset.
struct Rest {
    /// The position of its dimension in [`Units`].
    index: usize,
    units: u64,
    /// The time of its reset. Credit lasts for ever.
    end: Time,
    is_provided: bool,
}

impl Accounts {
    /// Sums the costs and the number of the calls that go before this call in the account `stop.account`: those ahead
    /// in its own queue, and the first call of one other queue of that account if the call has to give way to it. `among`
    /// says whether sleeping callers count. A call without a place in `positions` counts as a new one.
    ///
    /// First calls that this one [may pass](Accounts::may_pass) do not count.
    pub(in crate::accounts) fn ahead(
        &self,
        now: Time,
        waiter: &Waiter<'_>,
        stop: Stop,
        positions: Option<&AccountPositions>,
        among: Among,
    ) -> Sums {
        let Waiter { member, serial, .. } = *waiter;
        let may_pass = |other: &Units| self.may_pass(now, waiter, stop, other);
        let in_order = self.queues.order(stop.queue).map(|order| {
            let place = positions.and_then(|positions| positions.place_in(stop.queue));
            let Waiter {
                caller,
                charge,
                share,
                holding,
                ..
            } = *waiter;
            let by_end = || {
                self.orders_by_end(caller.policy, stop).then(|| {
                    (
                        self.share(caller, stop, &charge.units, share, holding),
                        caller.policy,
                    )
                })
            };
            let next = || order.next_place(member, by_end(), self.rules).tag;
            let tag = place.map_or_else(next, |place| place.tag);
            let ahead = order.ahead(member.rank, QueuePlace { tag, serial }, among);
            // If all that is ahead fits, so does the first call, which takes longer to find.
            match self.too_large_until(now, waiter.caller, stop, &ahead.units) {
                Some(_) => order.without_first(ahead, among, may_pass),
                None => ahead,
            }
        });
        let ahead = in_order.unwrap_or_default();
        let before = precedence(waiter.caller.policy, member.rank, serial);
        let head = self.queues.head_before(stop, before, ahead.count == 0);
        let Some(units) = head.filter(|it| !may_pass(it)) else {
            return ahead;
        };
        let mut with_head = Sums {
            units: *units,
            share: 0,
            count: 1,
        };
        with_head.add(&ahead);
        let keeps_turn = self.rules.keeps_turns_in_unused_limits()
            && positions.is_some_and(|it| it.is_eligible_in(stop.queue))
            && self.waits_only_for_unused(now, waiter, stop, &with_head);
        if keeps_turn { ahead } else { with_head }
    }

    /// True if a call fits into the account's fixed windows, while an `other` one is too large for them.
    /// In a window that lasts beyond the other call's next chance, it has to leave room for that call.
    fn may_pass(&self, now: Time, waiter: &Waiter<'_>, stop: Stop, other: &Units) -> bool {
        let chance = self.too_large_until(now, waiter.caller, stop, other);
        chance.is_some_and(|chance| {
            self.rests(now, waiter.caller, stop).all(|rest| {
                let kept = if rest.end > chance {
                    at(other, rest.index)
                } else {
                    0
                };
                at(&waiter.charge.units, rest.index).saturating_add(kept) <= rest.units
            })
        })
    }

    /// The last reset among our own fixed windows of the account that have a rest, but too small a one for these `units`.
    ///
    /// A provider's window is not among them. Calls that start just before its reset count in the next window too, so those
    /// that pass a large call could keep it from every window.
    pub(crate) fn too_large_until(
        &self,
        now: Time,
        caller: Caller<'_>,
        stop: Stop,
        units: &Units,
    ) -> Option<Time> {
        if !self.rules.fills_fixed_windows() {
            return None;
        }
        let is_too_small =
            |it: &Rest| !it.is_provided && (1..at(units, it.index)).contains(&it.units);
        let rests = self.rests(now, caller, stop);
        rests.filter(is_too_small).map(|it| it.end).max()
    }

    /// What is left of each fixed window of the account `stop.account`.
    fn rests<'a>(
        &'a self,
        now: Time,
        caller: Caller<'a>,
        stop: Stop,
    ) -> impl Iterator<Item = Rest> {
        let limits = self.enforced(caller.policy, stop);
        let fixed = limits.filter(|(.., limit)| limit.kind == ScopedKind::Fixed);
        fixed.map(move |(_, tracked, limit)| {
            let terms = self.terms((tracked, limit), caller);
            let balance = tracked.balance(now, terms, self.table.get(stop.account));
            let left = u64::try_from(balance.after(balance.certain())).unwrap_or(0);
            Rest {
                index: tracked.index,
                units: if left > 0 && limit.overdraft {
                    u64::MAX
                } else {
                    left
                },
                end: balance.gauge.end.unwrap_or(Time::MAX),
                is_provided: tracked.is_provided,
            }
        })
    }

    /// True if time makes no more room for a call in the account `stop.account`, until a call ahead of it starts or leaves.
    pub(crate) fn waits_for_a_grant(
        &self,
        now: Time,
        waiter: &Waiter<'_>,
        stop: Stop,
        positions: Option<&AccountPositions>,
    ) -> bool {
        let ahead = self.ahead(now, waiter, stop, positions, Among::All);
        self.waits_only_for_unused(now, waiter, stop, &ahead)
    }

    /// True if some limits of the account `stop.account` have no room for a call behind those `ahead`, and nothing is
    /// used of any of them. Time then makes no more room, and only a grant can end the wait.
    fn waits_only_for_unused(
        &self,
        now: Time,
        waiter: &Waiter<'_>,
        stop: Stop,
        ahead: &Sums,
    ) -> bool {
        let Waiter { caller, charge, .. } = *waiter;
        let account = self.table.get(stop.account);
        let full = self
            .enforced(caller.policy, stop)
            .filter(|&(_, tracked, limit)| {
                let start = self.earliest(now, caller, (tracked, limit), account, charge, ahead);
                start.since(now) > tracked.reach(caller.policy)
            });
        full.map(|(_, tracked, _)| tracked.used(now, account)).max() == Some(0)
    }

    /// True if the account `stop.account` has room for a call, but not also for those `ahead` within a caller's longest
    /// sleep, as at the end of a budget. A wait for slots is only an estimate, and does not count. Nor does a wait behind a
    /// first call that has no room itself, which no order of the queues would end.
    fn contests_last_room(&self, now: Time, waiter: &Waiter<'_>, stop: Stop, ahead: &Sums) -> bool {
        let delay = |ahead: &Sums| self.delay(now, waiter.caller, stop, waiter.charge, ahead);
        let in_order = delay(ahead);
        // With the call's own cost, this adds up to the larger of that and the first call's, in each dimension.
        let mut excess = Sums {
            units: self.queues.first_head(stop.account).unwrap_or_default(),
            ..Sums::default()
        };
        for (units, own) in excess.units.iter_mut().zip(&waiter.charge.units) {
            *units = units.saturating_sub(*own);
        }
        in_order.until_grant > RETRY_IN_MAX
            && !in_order.is_for_slots
            && delay(&excess).until_grant == 0
    }

    /// How long before a blocked sleeper is due the account `stop.account` begins to keep room for it.
    ///
    /// That is its whole sleep, `Micros::MAX`, if several queues contest room to which time adds nothing. Their first calls
    /// would otherwise change as callers fall asleep, and each caller could find the turn with another queue whenever it asks.
    pub(crate) fn awaited_for(
        &self,
        now: Time,
        waiter: &Waiter<'_>,
        stop: Stop,
        positions: Option<&AccountPositions>,
    ) -> Micros {
        if self.rules.holds_back_blocked_sleepers() && self.queues.has_several_of(stop.account) {
            let ahead = self.ahead(now, waiter, stop, positions, Among::All);
            if self.waits_only_for_unused(now, waiter, stop, &ahead)
                || self.contests_last_room(now, waiter, stop, &ahead)
            {
                return Micros::MAX;
            }
        }
        self.time_to_free(waiter, stop)
    }

    /// True if the room that the account `stop.account` keeps for a sleeper may be lost to all other calls meanwhile. That holds
    /// for slots, and for a rate once the sleeper's start `is_near`. What a fixed window keeps is still there afterwards.
    pub(crate) fn loses_kept_room(&self, policy: &Policy, stop: Stop, is_near: bool) -> bool {
        let mut limits = self.enforced(policy, stop);
        (stop.is_providers() && is_near)
            || limits.any(|(.., limit)| match limit.kind {
                ScopedKind::Slots => true,
                ScopedKind::Sliding | ScopedKind::Bucket => is_near,
                ScopedKind::Fixed => false,
            })
    }

    /// The longest time, in microseconds, that any limit of the account `stop.account` or of the whole target takes to
    /// allow the call's lowest possible cost at an even rate.
    fn time_to_free(&self, waiter: &Waiter<'_>, stop: Stop) -> Micros {
        let share = self.share(
            waiter.caller,
            stop,
            waiter.charge.certain(),
            waiter.share,
            waiter.holding,
        );
        share.as_nanos().unsigned_abs() / 1_000
    }
}
