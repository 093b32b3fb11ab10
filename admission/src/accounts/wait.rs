//! Computes when a call fits into an account, behind the calls ahead of it in the account's queue.

use super::counter::{Counter, Need};
use super::limit::Tracked;
use super::queues::precedence;
use super::table::Account;
use super::{AccountPositions, AccountRoute, Accounts, Caller, Stop, Waiter};
use crate::estimate::{Bounds, Charge};
use crate::limits::{ACCOUNTS_MAX, UNITS_MAX};
use crate::planted::Bug;
use crate::providers::Obstacle;
use crate::queue::Among;
use crate::queue::order::Sums;
use crate::queue::ticket::Place;
use crate::types::time::Time;
use crate::types::units::at;
use crate::{
    EnforcedBy, Extent, Micros, Policy, ProviderCounts, Rejected, ScopedKind, ScopedLimit,
};
use std::cmp::Reverse;

/// How long a call has to wait for one account on its route.
#[derive(Clone, Copy)]
pub(crate) struct AccountWait {
    pub(crate) stop: Stop,
    /// The delay if every call ahead in the queue is served first.
    pub(crate) longest: Delay,
    /// The delay if blocked calls whose callers sleep are overtaken, so that only eligible calls and active callers
    /// count as ahead.
    pub(crate) shortest: Delay,
    /// The number of calls ahead, sleeping ones included.
    pub(crate) ahead: u64,
}

/// How long one account delays a call, and which limit causes that.
#[derive(Clone, Copy, Default)]
pub(crate) struct Delay {
    /// The time from now until the call can start.
    pub(crate) time: Micros,
    /// The time from now until the call can be granted. It is a horizon less than `time` for a limit with a meter,
    /// which can grant starts in the future.
    pub(crate) until_grant: Micros,
    /// The index in the policy of the scoped limit that delays the grant longest; `None` if no such limit delays it.
    pub(crate) limit: Option<usize>,
    /// The smallest `queue_max` among the limits that delay the grant.
    pub(crate) queue_max: Option<QueueMax>,
    /// True if the limit that delays the grant longest counts slots. The times are then estimates, because nobody knows
    /// when running calls will end.
    pub(crate) is_for_slots: bool,
    /// For a provider account, the hold or the limit that delays the call longest.
    pub(crate) obstacle: Option<Obstacle>,
}

/// The `queue_max` of a limit that delays a call. Values are ordered so that the minimum is the smallest bound, and
/// among equal bounds that of the limit with the longest wait.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct QueueMax {
    pub(crate) calls: u32,
    wait: Reverse<Micros>,
    /// The index of the limit in the policy's `scoped_limits`.
    pub(crate) limit: usize,
}

impl AccountWait {
    /// True if the account has room for the call now, so that it may go on to its next stop. The call leaves room for
    /// sleeping callers ahead only if it `trusts_sleepers` to come back in time. It never does so for slots, where
    /// sleepers were told only an estimate of their start.
    pub(crate) fn passes(&self, trusts_sleepers: bool) -> bool {
        self.until_passing(trusts_sleepers).until_grant == 0
    }

    pub(crate) fn until_passing(&self, trusts_sleepers: bool) -> Delay {
        if trusts_sleepers && !self.longest.is_for_slots {
            self.longest
        } else {
            self.shortest
        }
    }
}

impl Accounts {
    /// The scoped limits that count in the account of a stop, each as its index in the policy, its state and its
    /// settings.
    pub(super) fn limits_at<'a>(
        &'a self,
        policy: &'a Policy,
        stop: Stop,
    ) -> impl Iterator<Item = (usize, &'a Tracked, &'a ScopedLimit)> {
        let positions = self
            .setup
            .scopes
            .get(stop.scope)
            .map_or(&[][..], |scope| &scope.limits);
        positions.iter().filter_map(|it| {
            Some((
                *it,
                self.setup.limits.get(*it)?,
                policy.scoped_limits.get(*it)?,
            ))
        })
    }

    /// Like [`Accounts::limits_at`], but only the limits that are enforced, and so can make a call wait.
    pub(super) fn enforced<'a>(
        &'a self,
        policy: &'a Policy,
        stop: Stop,
    ) -> impl Iterator<Item = (usize, &'a Tracked, &'a ScopedLimit)> {
        self.limits_at(policy, stop)
            .filter(|(.., limit)| limit.enforce)
    }

    fn enforced_on<'a>(
        &'a self,
        policy: &'a Policy,
        route: &'a AccountRoute,
    ) -> impl Iterator<Item = (&'a Tracked, &'a ScopedLimit)> {
        let limits = route
            .stops
            .iter()
            .flat_map(|stop| self.enforced(policy, *stop));
        limits.map(|(_, tracked, limit)| (tracked, limit))
    }

    /// Raises a call's lower cost bound to its upper bound in each dimension in which a limit on its route counts what
    /// calls reserve and not what they use.
    pub(crate) fn reserve(&self, policy: &Policy, route: &AccountRoute, bounds: &mut Bounds) {
        self.ask_provider(route, |account| account.reserve(bounds));
        for (tracked, limit) in self.enforced_on(policy, route) {
            if limit.provider_counts == ProviderCounts::Reservation
                && let Some(lower) = bounds.lower.get_mut(tracked.index)
            {
                *lower = at(&bounds.upper, tracked.index);
            }
        }
    }

    /// The largest cost, in the dimension with this `index`, that every account on a route can ever admit.
    pub(crate) fn largest_fitting(
        &self,
        caller: Caller<'_>,
        route: &AccountRoute,
        index: usize,
    ) -> u64 {
        let limits = self
            .enforced_on(caller.policy, route)
            .filter(|(tracked, _)| tracked.index == index);
        limits
            .map(|(tracked, limit)| tracked.largest_fitting(self.cap(limit, caller)))
            .chain(self.ask_provider(route, |account| account.largest_fitting(index)))
            .fold(UNITS_MAX, u64::min)
    }

    /// Returns a rejection if a call costs more than an account on its route can ever admit, or if it needs a new
    /// account and the target has reached its bound on accounts. Otherwise `None`.
    pub(crate) fn never_fits(
        &self,
        caller: Caller<'_>,
        route: &AccountRoute,
        bounds: &Bounds,
        policy_version: u64,
    ) -> Option<Rejected> {
        let too_large = self
            .enforced_on(caller.policy, route)
            .find_map(|(tracked, limit)| {
                let cap = tracked.largest_fitting(self.cap(limit, caller));
                // Under a cap of 0, compare the upper bound, so that every call that might cost anything is rejected.
                let cost = at(
                    if cap == 0 {
                        &bounds.upper
                    } else {
                        &bounds.lower
                    },
                    tracked.index,
                );
                (cost > cap).then(|| Rejected::NeverFits {
                    limit: limit.name.clone(),
                    cap,
                    cost,
                    policy_version,
                })
            });
        let free = ACCOUNTS_MAX.saturating_sub(self.table.len());
        let own = route.stops.iter().filter(|stop| !stop.is_shared);
        let needed = own.filter(|stop| self.enforced(caller.policy, **stop).next().is_some());
        let is_full = free < route.stops.len()
            && needed
                .filter(|stop| self.table.get(stop.account).is_none())
                .count()
                > free;
        let of_provider = || {
            if !self.providers.has_room_for(route.provider_stop()?.account) {
                return Some(Rejected::ModelsFull);
            }
            self.ask_provider(route, |it| it.never_fits(bounds, policy_version))?
        };
        too_large
            .or(is_full.then_some(Rejected::AccountsFull))
            .or_else(of_provider)
    }

    /// Computes how long a call waits for the account of a stop. It uses the call's place there if `positions` has one,
    /// and otherwise the place that a new call would get.
    pub(crate) fn wait(
        &self,
        now: Time,
        waiter: &Waiter<'_>,
        stop: Stop,
        positions: Option<&AccountPositions>,
    ) -> AccountWait {
        let all = self.ahead(waiter, stop, positions, Among::All);
        let longest = self.delay(now, waiter.caller, stop, waiter.charge, &all);
        let mut shortest = longest;
        if longest.until_grant > 0
            && self
                .queues
                .order(stop.queue)
                .is_some_and(|order| order.is_anyone_sleeping())
        {
            let active = self.ahead(waiter, stop, positions, Among::Active);
            let delay = self.delay(now, waiter.caller, stop, waiter.charge, &active);
            // Leaving out sleepers does not always shorten the wait: without them, another priority may put later calls
            // first.
            if delay.until_grant < longest.until_grant {
                shortest = delay;
            }
        }
        AccountWait {
            stop,
            longest,
            shortest,
            ahead: all.count,
        }
    }

    /// Sums the costs and the number of the calls that go before this call at a stop. These are the calls ahead in its
    /// own queue, and the head of another queue of the same account if that has precedence.
    pub(super) fn ahead(
        &self,
        waiter: &Waiter<'_>,
        stop: Stop,
        positions: Option<&AccountPositions>,
        among: Among,
    ) -> Sums {
        let Waiter { member, serial, .. } = *waiter;
        let mut ahead = self
            .queues
            .order(stop.queue)
            .map_or_else(Sums::default, |order| {
                let place = positions.and_then(|positions| positions.place_in(stop.queue));
                let tag = place.map_or_else(|| order.next_place(member).tag, |place| place.tag);
                order.ahead(member.rank, Place { tag, serial }, among)
            });
        if let Some(units) = self.queues.head_before(
            stop,
            precedence(waiter.caller.policy, member.rank, serial),
            ahead.count == 0,
        ) {
            ahead.add(&Sums {
                units: *units,
                share: 0,
                count: 1,
            });
        }
        ahead
    }

    fn delay(
        &self,
        now: Time,
        caller: Caller<'_>,
        stop: Stop,
        charge: &Charge,
        ahead: &Sums,
    ) -> Delay {
        if stop.is_providers() {
            return self.provider_delay(now, caller, stop, charge, ahead);
        }
        let mut delay = Delay::default();
        let account = self.table.get(stop.account);
        for (position, tracked, limit) in self.enforced(caller.policy, stop) {
            let time = self
                .earliest(now, caller, (tracked, limit), account, charge, ahead)
                .since(now);
            let until_grant = time.saturating_sub(tracked.reach(caller.policy));
            delay.time = delay.time.max(time);
            if until_grant > delay.until_grant {
                (delay.until_grant, delay.limit) = (until_grant, Some(position));
                delay.is_for_slots = limit.kind == ScopedKind::Slots;
            }
            let bound = limit
                .queue_max
                .filter(|_| until_grant > 0)
                .map(|calls| QueueMax {
                    calls,
                    wait: Reverse(until_grant),
                    limit: position,
                });
            delay.queue_max = delay.queue_max.into_iter().chain(bound).min();
        }
        delay
    }

    /// The earliest time, from `now` on, at which one limit has room in an account for a charge and the calls `ahead`
    /// of it.
    pub(super) fn earliest(
        &self,
        now: Time,
        caller: Caller<'_>,
        (tracked, limit): (&Tracked, &ScopedLimit),
        account: Option<&Account>,
        charge: &Charge,
        ahead: &Sums,
    ) -> Time {
        let open = now.max(tracked.held_until);
        if let Some(shared) = &tracked.meter {
            // A meter can have `spent_until` too, if it has replaced a limit that a restore had marked as used up.
            let is_closed = tracked.spent_until > open && at(&charge.units, tracked.index) > 0;
            return shared
                .earliest(now, caller.policy, charge, &ahead.units)
                .max(if is_closed { tracked.spent_until } else { open });
        }
        let cap = self.cap(limit, caller);
        // Clamp the cost of a waiting call that exceeds a lowered cap. The call has to reach the front of the queue,
        // where its caller is woken and gets the rejection.
        let cost = at(&charge.units, tracked.index).min(tracked.largest_fitting(cap));
        if cost == 0 {
            return open;
        }
        let need = Need {
            cost,
            ahead: at(&ahead.units, tracked.index),
            calls_ahead: ahead.count,
        };
        let empty = Counter::empty(limit.kind);
        let counter = account.and_then(|account| account.counter(tracked.id));
        let counter = counter.filter(|_| tracked.is_shared || !Bug::AccountIgnored.is_planted());
        counter
            .unwrap_or(&empty)
            .earliest(&tracked.gauge(now, cap), need)
            .max(open)
            .max(tracked.spent_until)
    }

    /// The earliest start of a call in the account that `wait` is about, ignoring the calls ahead. For a call that
    /// passes the account, that is `now` unless a shared meter puts it up to a horizon later.
    pub(crate) fn start(
        &self,
        now: Time,
        caller: Caller<'_>,
        wait: &AccountWait,
        charge: &Charge,
    ) -> Time {
        match (wait.longest.time, wait.ahead) {
            (0, _) | (_, 0) => now.after(wait.longest.time),
            (1.., 1..) => now.after(
                self.delay(now, caller, wait.stop, charge, &Sums::default())
                    .time,
            ),
        }
    }

    /// The time until the account that `wait` is about has room for a charge, ignoring the calls ahead, and assuming
    /// that no running call gets a refund.
    pub(crate) fn room_in(
        &self,
        now: Time,
        caller: Caller<'_>,
        wait: &AccountWait,
        charge: &Charge,
    ) -> Micros {
        let account = self.table.get(wait.stop.account);
        let windows = self
            .enforced(caller.policy, wait.stop)
            .filter(|(.., limit)| limit.kind == ScopedKind::Fixed);
        let resets = windows.filter_map(|(_, tracked, limit)| {
            let gauge = tracked.gauge(now, self.cap(limit, caller));
            let left = gauge
                .cap
                .saturating_sub(account?.counter(tracked.id)?.used(&gauge));
            (at(&charge.units, tracked.index) > left)
                .then(|| gauge.end.unwrap_or(now.after(gauge.per)))
        });
        resets
            .fold(self.start(now, caller, wait, charge), Time::max)
            .since(now)
    }

    /// The call's dominant share at a stop, in microseconds: how long the limits take to allow the certain part of its
    /// cost at an even rate.
    pub(crate) fn time_to_free(&self, waiter: &Waiter<'_>, stop: Stop) -> Micros {
        let share = self.share(
            waiter.caller,
            stop,
            waiter.charge.certain(),
            waiter.share,
            waiter.holding,
        );
        share.as_nanos().unsigned_abs() / 1_000
    }

    /// Describes, for a deferral, the limit with index `position` in the policy: which calls it counts together, and
    /// that it has room after `room_in`. `None` if the provider enforces the limit, or if it counts slots, whose waits
    /// are unknown.
    pub(crate) fn own_limit(policy: &Policy, position: usize, room_in: Micros) -> Option<Extent> {
        let limit = policy.scoped_limits.get(position)?;
        let only = limit.selector().map(|(label, _)| label.clone());
        (limit.enforced_by == EnforcedBy::Us && limit.kind != ScopedKind::Slots).then(|| Extent {
            each: limit.each.clone(),
            only,
            room_in: Some(room_in),
            dimension: Some(limit.dimension.clone()),
        })
    }

    /// Adds one to the statistic of asks that were deferred or rejected by the limit with index `position` in the
    /// policy.
    pub(crate) fn count_held(&mut self, position: usize) {
        if let Some(tracked) = self.setup.limits.get_mut(position) {
            tracked.counts.held = tracked.counts.held.saturating_add(1);
        }
    }
}

impl Tracked {
    /// How far in the future the limit can grant a start: the policy's horizon if it has a meter, and otherwise 0.
    pub(super) fn reach(&self, policy: &Policy) -> Micros {
        if self.meter.is_some() {
            policy.horizon
        } else {
            0
        }
    }
}
