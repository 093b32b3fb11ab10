//! Computes when a call fits into an account, behind the calls ahead of it in the account's queue.

mod ahead;
mod costs;

use super::records::{AccountTerms, Need, Tracked};
use super::table::Account;
use super::{AccountPositions, AccountRoute, Accounts, Caller, Stop, Waiter};
use crate::estimate::{Bounds, Charge};
use crate::limits::CREDIT_WAIT;
use crate::meters::Spacing;
use crate::planted::Bug;
use crate::providers::Obstacle;
use crate::queue::Among;
use crate::queue::order::Sums;
use crate::types::time::Time;
use crate::types::units::{Units, at};
use crate::{EnforcedBy, Extent, Micros, Policy, Rejected, ScopedKind, ScopedLimit};
use std::cmp::Reverse;

/// How long a call has to wait for one of the accounts that count it, with and without the sleeping callers ahead of
/// it.
#[derive(Clone, Copy)]
pub(crate) struct AccountWait {
    pub(crate) stop: Stop,
    /// The call's delay if every call ahead of it in the account's queue is served first.
    pub(crate) longest: Delay,
    /// The call's delay if it overtakes the calls ahead that do not fit yet and whose callers sleep until a later ask.
    /// It equals `longest` unless that brings the grant sooner.
    pub(crate) shortest: Delay,
    /// The number of calls that go before this one in the account, including those whose callers sleep.
    pub(crate) ahead: u64,
    /// True if the call is too large for the rest of a fixed window, so that smaller ones behind it may go first.
    pub(crate) is_too_large: bool,
}

/// How long one account delays a call, and which limit causes that.
#[derive(Clone, Copy, Default)]
pub(crate) struct Delay {
    /// The time from now until the call can start.
    pub(crate) time: Micros,
    /// The time from now until the call can be granted, which may be before it can start: a limit with a shared meter,
    /// or a provider account, grants a start up to the policy's `horizon` ahead.
    pub(crate) until_grant: Micros,
    /// The index in `policy.scoped_limits` of the limit that delays the call's grant longest; `None` if no scoped limit
    /// delays it.
    pub(crate) limit: Option<usize>,
    /// The smallest bound on the number of waiting calls among the limits that delay this call's grant; `None` if none
    /// of them sets a `queue_max`.
    pub(crate) queue_max: Option<QueueMax>,
    /// True if the limit that delays the grant longest is one on running calls. The delay is then an estimate, because
    /// nobody knows when those calls will end.
    pub(crate) is_for_slots: bool,
    /// The provider's limit or the pause that delays the call longest. `None` if nothing does, or the account is not
    /// one that follows the provider's limits.
    pub(crate) obstacle: Option<Obstacle>,
}

/// A limit's `queue_max`, the most calls that may wait for one of its accounts. Values are ordered so that the minimum
/// is the smallest bound, and among equal bounds that of the limit that delays the call longest.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct QueueMax {
    pub(crate) calls: u32,
    wait: Reverse<Micros>,
    /// The index of the limit in the policy's `scoped_limits`.
    pub(crate) limit: usize,
}

impl AccountWait {
    /// True if the account has room now for the call and the calls ahead, so that it may go on to its next account.
    /// Callers ahead that sleep count only if it `trusts_sleepers` to come back in time. They never count in a wait for
    /// a limit on running calls, where they were told only an estimate of their start.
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
    /// The scoped limits that count in the account `stop.account`, each as its index in `policy.scoped_limits`, its
    /// state and its settings. A provider account has none.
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

    /// The limits that count in the account `stop.account` and are enforced, and so can make a call wait. Each comes as
    /// its index in `policy.scoped_limits`, its state and its settings.
    pub(super) fn enforced<'a>(
        &'a self,
        policy: &'a Policy,
        stop: Stop,
    ) -> impl Iterator<Item = (usize, &'a Tracked, &'a ScopedLimit)> {
        self.limits_at(policy, stop)
            .filter(|(.., limit)| limit.enforce)
    }

    /// The enforced limits on a caller's route, each with the caller's terms and its account there.
    fn in_accounts<'a>(
        &'a self,
        caller: Caller<'a>,
        route: &'a AccountRoute,
    ) -> impl Iterator<
        Item = (
            &'a Tracked,
            &'a ScopedLimit,
            AccountTerms,
            Option<&'a Account>,
        ),
    > {
        route.stops.iter().flat_map(move |stop| {
            let account = self.table.get(stop.account);
            self.enforced(caller.policy, *stop)
                .map(move |(_, tracked, limit)| {
                    (
                        tracked,
                        limit,
                        self.terms((tracked, limit), caller),
                        account,
                    )
                })
        })
    }

    /// A limit on the `route` that asks for payment, and has no room for these `units` even if all running calls are refunded:
    /// its position, and the time until it may have room. Credit comes first.
    pub(crate) fn unpaid(
        &self,
        now: Time,
        (caller, route): (Caller<'_>, &AccountRoute),
        units: &Units,
    ) -> Option<(usize, Micros)> {
        let limits = route.stops.iter().flat_map(|stop| {
            let limits = self.enforced(caller.policy, *stop);
            limits.map(|it| (stop.account, it))
        });
        let limits = limits.filter(|(_, (.., limit))| limit.asks_for_payment());
        let spent = limits.filter_map(|(key, (position, tracked, limit))| {
            let terms = self.terms((tracked, limit), caller);
            let balance = tracked.balance(now, terms, self.table.get(key));
            let (cost, left) = (tracked.room_for(units), balance.after(balance.certain()));
            let room_in = balance.resets_at().map_or(CREDIT_WAIT, |at| at.since(now));
            let is_spent = cost > 0 && left.saturating_sub_unsigned(cost) < 0;
            is_spent.then_some((!limit.is_credit(), position, room_in))
        });
        spent
            .min()
            .map(|(_, position, room_in)| (position, room_in))
    }

    /// Returns a rejection if a call's lowest cost is more than an enforced limit on its `route` can ever admit, or if
    /// it needs a new account and the target has no room for one. Otherwise `None`.
    pub(crate) fn never_fits(
        &self,
        now: Time,
        (caller, route): (Caller<'_>, &AccountRoute),
        bounds: &Bounds,
        policy_version: u64,
    ) -> Option<Rejected> {
        let mut limits = self.in_accounts(caller, route);
        let too_large = limits.find_map(|(tracked, limit, terms, account)| {
            let cap = tracked.largest_fitting(terms, account);
            // Under a cap of 0, compare the upper bound, so that every call that might cost anything is rejected.
            let bound = if cap == 0 {
                &bounds.upper
            } else {
                &bounds.lower
            };
            // A tenant's own cap of 0 in credit can mean only that it is to make no calls, not even free ones.
            let least = u64::from(terms.is_suspended && limit.is_credit());
            let cost = at(bound, tracked.index).max(least);
            (cost > cap).then(|| Rejected::NeverFits {
                limit: limit.name.clone(),
                cap,
                cost,
                policy_version,
            })
        });
        let of_provider = || {
            let key = route.provider_stop()?.account;
            if let Some(room_in) = self.providers.lacks_room(now, key, self.user(caller)) {
                return Some(Rejected::ModelsFull { room_in });
            }
            self.ask_provider(route, |it| it.never_fits(bounds, policy_version))?
        };
        too_large
            .or_else(|| self.lacks_room(now, caller, route))
            .or_else(of_provider)
    }

    /// Returns a rejection if a call needs new accounts for which the table has no room.
    fn lacks_room(&self, now: Time, caller: Caller<'_>, route: &AccountRoute) -> Option<Rejected> {
        if self.table.has_room(route.stops.len(), None) {
            return None;
        }
        let own = route.stops.iter().filter(|stop| !stop.is_shared);
        let needed = own.filter(|stop| self.enforced(caller.policy, **stop).next().is_some());
        let new = needed.filter(|stop| self.table.get(stop.account).is_none());
        let tenant = self.rules.names_accounts().then_some(caller.tenant);
        (!self.table.has_room(new.count(), tenant)).then(|| {
            let limits = self.setup.limits.iter().filter(|it| !it.is_shared);
            let ends = limits
                .map(|it| it.gauge(now, 0))
                .map(|it| it.end.map_or(it.per, |end| end.since(now)));
            let room_in = ends.min().unwrap_or(0);
            Rejected::AccountsFull { room_in }
        })
    }

    /// Computes how long a call waits for the account `stop.account`. It uses the call's place in that account's queue
    /// if `positions` has one, and otherwise the place that a new call would get.
    pub(crate) fn wait(
        &self,
        now: Time,
        waiter: &Waiter<'_>,
        stop: Stop,
        positions: Option<&AccountPositions>,
    ) -> AccountWait {
        let all = self.ahead(now, waiter, stop, positions, Among::All);
        let longest = self.delay(now, waiter.caller, stop, waiter.charge, &all);
        let mut shortest = longest;
        if longest.until_grant > 0
            && self
                .queues
                .order(stop.queue)
                .is_some_and(|order| order.is_anyone_sleeping())
        {
            let active = self.ahead(now, waiter, stop, positions, Among::Active);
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
            is_too_large: longest.until_grant > 0
                && self
                    .too_large_until(now, waiter.caller, stop, &waiter.charge.units)
                    .is_some(),
        }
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

    /// The earliest time, from `now` on, at which one scoped limit is not paused and has room for a `charge` and the
    /// calls `ahead` of it. `account` is `None` if it has no use yet. A cost that can never fit counts as the largest
    /// that can.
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
            let spacing = Spacing::of(self.rules);
            return shared
                .earliest(now, caller.policy, charge, &ahead.units, spacing)
                .max(if is_closed { tracked.spent_until } else { open });
        }
        let terms = self.terms((tracked, limit), caller);
        // Clamp the cost of a waiting call that exceeds a lowered cap. The call has to reach the front of the queue,
        // where its caller is woken and gets the rejection.
        let cost = match charge.calls {
            0 | 1 => tracked.room_for(&charge.units),
            2.. => at(&charge.units, tracked.index),
        };
        let cost = cost.min(tracked.largest_fitting(terms, account));
        if cost == 0 {
            return open;
        }
        let need = Need {
            cost,
            ahead: at(&ahead.units, tracked.index),
            calls_ahead: ahead.count,
        };
        let account = account.filter(|_| tracked.is_shared || !Bug::AccountIgnored.is_planted());
        let balance = tracked.balance(now, terms, account);
        if Bug::OverdraftUnbounded.is_planted()
            && limit.overdraft
            && balance.after(balance.certain()) > 0
        {
            return open;
        }
        let whole = Need {
            cost: at(&charge.units, tracked.index),
            ..need
        };
        let earliest = if limit.overdraft && balance.fits_beside_overdraft(whole) {
            now
        } else {
            balance.earliest(need)
        };
        earliest.max(open).max(terms.spent_until)
    }

    /// The earliest start of a call in the account `wait.stop`, ignoring the calls ahead. If the account can grant the
    /// call already, that is `now`, or up to the policy's `horizon` later for a limit that paces its starts.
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

    /// The time until the account `wait.stop` has room for a `charge`, ignoring the calls ahead. A fixed window that is
    /// too full counts until its reset, even if refunds to running calls may make room sooner.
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
            account?.kept(tracked.id)?;
            let balance = tracked.balance(now, self.terms((tracked, limit), caller), account);
            let gauge = balance.gauge;
            let left = gauge.raised_cap().saturating_sub(balance.used());
            let whole = Need {
                cost: at(&charge.units, tracked.index),
                ..Need::default()
            };
            let fits = limit.overdraft && balance.fits_beside_overdraft(whole);
            (!fits && tracked.room_for(&charge.units) > left)
                .then(|| gauge.end.unwrap_or(now.after(gauge.per)))
        });
        resets
            .fold(self.start(now, caller, wait, charge), Time::max)
            .since(now)
    }

    /// Describes `policy.scoped_limits[position]` for the answer to a call that it defers: which calls it counts
    /// together, in which dimension, and that it has room after `room_in`. `None` if there is no such limit, if the
    /// provider enforces it, or if it limits running calls, whose ends are unknown.
    pub(crate) fn own_limit(
        &self,
        now: Time,
        caller: Caller<'_>,
        position: usize,
        room_in: Micros,
    ) -> Option<Extent> {
        let limit = caller.policy.scoped_limits.get(position)?;
        let terms = self.terms((self.setup.limits.get(position)?, limit), caller);
        (limit.enforced_by == EnforcedBy::Us && limit.kind != ScopedKind::Slots).then(|| Extent {
            each: limit.each.clone(),
            only: limit.selector().map(|(label, _)| label.clone()),
            room_in: Some(room_in),
            dimension: Some(limit.dimension.clone()),
            reservation: None,
            refuse_with: limit.refuse_with,
            is_credit: limit.is_credit(),
            is_restored: terms.spent_until > now,
        })
    }

    /// Adds one to the operators' count of asks that `policy.scoped_limits[position]` has deferred or rejected. Of the
    /// scoped limits that delay an ask, only the one with the longest wait is counted.
    pub(crate) fn count_held(&mut self, position: usize) {
        if let Some(tracked) = self.setup.limits.get_mut(position) {
            tracked.counts.held = tracked.counts.held.saturating_add(1);
        }
    }
}

impl Tracked {
    /// How far in the future the limit can grant a start: the policy's `horizon` if it counts all tenants in a shared
    /// meter, and 0 if it has a counter in each account.
    pub(super) fn reach(&self, policy: &Policy) -> Micros {
        if self.meter.is_some() {
            policy.horizon
        } else {
            0
        }
    }
}
