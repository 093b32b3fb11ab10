//! Charges a granted call to its accounts, and corrects the charges when the call ends.

use super::records::{Debit, Lease, Tracked, shared_account};
use super::{AccountPlace, AccountRoute, Accounts, Caller, Debits, Granted, Stop, Waiter};
use crate::estimate::{Charge, Counted, Counting, Uses};
use crate::limits::WALL_SKEW;
use crate::meters::{Spacing, Start};
use crate::providers::Sent;
use crate::queue::order::Sums;
use crate::types::time::Time;
use crate::types::units::{Units, at};
use crate::{Micros, Policy, ProviderCounts, ScopedKind};

/// The variation in a call's travel time to the provider that is assumed if the policy sets no `send_spread`; it is
/// that setting's largest default. It decides whether a call may arrive after a fixed window's reset.
const SPREAD_DEFAULT: Micros = 100_000;

impl Accounts {
    /// Charges a granted call to every account on its `route`, and counts it as served in the account queues in which
    /// it has `places`. Returns the record of the charges, which the grant keeps so that they can be corrected when it
    /// ends.
    pub(crate) fn charge(
        &mut self,
        now: Time,
        waiter: &Waiter<'_>,
        route: &AccountRoute,
        granted: Granted<'_>,
        mut places: Vec<AccountPlace>,
    ) -> Debits {
        self.serve(now, waiter, &mut places);
        let mut debits = Debits {
            labels: route.labels.clone(),
            digest: route.digest,
            places,
            is_routed: route.routed.is_some(),
            ..Debits::default()
        };
        for stop in &route.stops {
            if stop.is_providers() {
                debits.provider = self.charge_provider(now, waiter, *stop, granted.start);
            }
            for nth in 0.. {
                let scope = self.setup.scopes.get(stop.scope);
                let Some(&position) = scope.and_then(|scope| scope.limits.get(nth)) else {
                    break;
                };
                self.charge_limit(now, waiter, (*stop, position), granted, &mut debits);
            }
            self.queues.account_changed(now, stop.account);
        }
        self.leases.slots.add(debits.lease);
        debits
    }

    /// Charges a granted call to `policy.scoped_limits[position]` in the account `stop.account`, and records the charge
    /// in `debits`. Returns `None`, and charges nothing, if the limit is missing or there is no room for a new account.
    fn charge_limit(
        &mut self,
        now: Time,
        waiter: &Waiter<'_>,
        (stop, position): (Stop, usize),
        granted: Granted<'_>,
        debits: &mut Debits,
    ) -> Option<()> {
        let (Waiter { caller, charge, .. }, Granted { id, start, .. }) = (*waiter, granted);
        let limit = caller.policy.scoped_limits.get(position)?;
        let holder = self.holder_at(caller, position, stop.account)?;
        let would_hold = !limit.enforce && self.holds(now, caller, stop, position, charge);
        let tracked = self.setup.limits.get_mut(position)?;
        if would_hold {
            tracked.would_hold(caller.tenant, charge.calls.max(1).into());
            debits.would_hold.get_or_insert_with(|| limit.name.clone());
        }
        let (units, mut mark) = (at(&charge.units, tracked.index), Default::default());
        if let Some(shared) = &mut tracked.meter {
            let busy = (self.queues.blocked_at(stop) > 0).then_some(caller.policy.horizon);
            shared.charge(
                now,
                start,
                charge,
                busy,
                (Spacing::of(self.rules), granted.passing),
            );
        } else {
            let latest = tracked.latest_arrival(caller.policy, start.at, granted.window);
            mark = (self.table).charge(now, (tracked, holder), (start.at, latest), units)?;
        }
        let mut debit = Debit {
            limit: tracked.id,
            account: stop.account,
            units,
            refundable: 0,
            mark,
        };
        let least = match granted.least {
            // The lowest cost of a prepaid grant is 0, because it may end without starting any call.
            _ if charge.calls > 0 => Some(0),
            Some(least) if limit.provider_counts == ProviderCounts::Use => {
                Some(at(least, tracked.index))
            }
            Some(_) | None => None,
        };
        if let Some(least) = least.filter(|_| limit.kind == ScopedKind::Fixed) {
            debit.refundable = units.saturating_sub(least);
            if let Some((counter, mark)) = self.table.debited(&debit) {
                counter.change_refundable(mark, |sum| sum.saturating_add(debit.refundable));
                // A prepaid grant stands for many calls.
                if limit.overdraft && charge.calls == 0 {
                    counter.change_overdraft(mark, |part| part.max(debit.refundable));
                }
            }
        }
        debits.list.push(debit);
        if let Some(ttl) = limit.ttl.filter(|_| units > 0) {
            debits.lease = Some(Lease::shortest(debits.lease, id, start.at, ttl));
        }
        Some(())
    }

    /// True if `policy.scoped_limits[position]` has no room to grant this charge now in the account `stop.account`,
    /// even with no call ahead. It tells what a limit that is not enforced would have done.
    fn holds(
        &self,
        now: Time,
        caller: Caller<'_>,
        stop: Stop,
        position: usize,
        charge: &Charge,
    ) -> bool {
        let limit = self
            .setup
            .limits
            .get(position)
            .zip(caller.policy.scoped_limits.get(position));
        limit.is_some_and(|(tracked, limit)| {
            let account = self.table.get(stop.account);
            let earliest = self.earliest(
                now,
                caller,
                (tracked, limit),
                account,
                charge,
                &Sums::default(),
            );
            earliest.since(now) > tracked.reach(caller.policy)
                || at(&charge.units, tracked.index)
                    > tracked.largest_fitting(self.terms((tracked, limit), caller), account)
        })
    }

    /// Charges a call that was sent at `start` without a grant, as in an outage, to the accounts on its `route`, even
    /// beyond their caps. It skips limits in which `start` no longer counts, and limits on running calls. Each limit counts
    /// its own of the `units`. If they may be corrected, the charges are recorded in `debits`.
    pub(crate) fn charge_ungated(
        &mut self,
        now: Time,
        (caller, route): (Caller<'_>, &AccountRoute),
        start: Time,
        units: Uses<'_>,
        mut debits: Option<&mut Debits>,
    ) {
        if let Some(stop) = route.provider_stop()
            && let Some(account) = self.providers.open(
                now,
                stop.account,
                caller.labels,
                self.user(caller),
                self.rules,
            )
        {
            account.charge_ungated(now, start, units.of_provider);
        }
        for stop in &route.stops {
            let limits = self
                .limits_at(caller.policy, *stop)
                .filter(|(.., limit)| limit.kind != ScopedKind::Slots);
            let limits = limits.map(|(position, tracked, limit)| {
                (
                    position,
                    units.counted_by(self.billed.of_scoped(limit, tracked.index)),
                )
            });
            for (position, units) in Vec::from_iter(limits) {
                let holder = self.holder_at(caller, position, stop.account);
                let Some((tracked, holder)) = self.setup.limits.get_mut(position).zip(holder)
                else {
                    continue;
                };
                tracked.roll(now);
                if !tracked.still_counts(now, start, holder.terms.billing_day) {
                    continue;
                }
                let (limit, account) = (tracked.id, stop.account);
                let latest = match self.rules.carries_reports_over_resets() {
                    true => tracked.latest_arrival(caller.policy, start, 0),
                    false => start,
                };
                let mark = if tracked.meter.is_none() && (debits.is_some() || units > 0) {
                    (self.table).charge(now, (tracked, holder), (start, latest), units)
                } else {
                    (self.table).assume(now, (tracked, holder), start, units);
                    Some(Default::default())
                };
                if let Some((debits, mark)) = debits.as_deref_mut().zip(mark) {
                    debits.list.push(Debit {
                        limit,
                        account,
                        units,
                        refundable: 0,
                        mark,
                    });
                }
            }
            self.queues.account_changed(now, stop.account);
        }
    }

    /// Takes these `units` out of the provider account of a call that was reported to have begun at `start`, and was never sent.
    pub(crate) fn refund_ungated(
        &mut self,
        now: Time,
        route: &AccountRoute,
        start: Time,
        units: &Units,
    ) {
        if let Some(stop) = route.provider_stop()
            && let Some(account) = self.providers.get_mut(stop.account)
        {
            account.refund_ungated(now, start, units);
            self.queues.account_changed(now, stop.account);
        }
    }

    /// Ends a grant, whose charges are `debits`: frees its slots in limits on running calls, and stops expecting a
    /// refund from it in fixed windows. The other charges stay as they are.
    pub(crate) fn end(&mut self, now: Time, debits: &mut Debits) {
        self.free_slots(now, debits);
        self.leases.watches.remove(debits.watch.take());
        for debit in debits.list.iter_mut().filter(|it| it.refundable > 0) {
            let units = std::mem::take(&mut debit.refundable);
            if let Some((counter, mark)) = self.table.debited(debit) {
                counter.change_refundable(mark, |sum| sum.saturating_sub(units));
                if counter.change_overdraft(mark, |part| if part == units { 0 } else { part }) {
                    self.queues.account_changed(now, debit.account);
                }
            }
        }
    }

    /// Replaces the `debits` of a call that is over, in each limit for which `change` gives an old and a new amount. `late` is
    /// at most how long after its `start` the call was sent, if known.
    pub(crate) fn recount(
        &mut self,
        now: Time,
        (caller, debits): (Caller<'_>, &mut Debits),
        (start, late): (Start, Option<Micros>),
        change: impl Fn(Counting) -> Option<(Counted, Counted)>,
    ) {
        for debit in &mut debits.list {
            let position = self.setup.limits.iter().position(|it| it.id == debit.limit);
            let limit = position.and_then(|it| Some((it, caller.policy.scoped_limits.get(it)?)));
            let Some((position, limit)) = limit.filter(|it| it.1.kind != ScopedKind::Slots) else {
                continue;
            };
            let holder = self.holder_at(caller, position, debit.account);
            let Some((tracked, holder)) = self.setup.limits.get_mut(position).zip(holder) else {
                continue;
            };
            // The old amount differs from the debit if the dimension has left the policy since. The debit is then left as
            // it is.
            let counting = self.billed.of_scoped(limit, tracked.index);
            let Some((old, new)) = change(counting).filter(|(old, _)| old.paced == debit.units)
            else {
                continue;
            };
            match &mut tracked.meter {
                Some(shared) => (shared.meters).revise(now, (start, late), |limit, index| {
                    change(counting.in_meter(limit, index))
                }),
                None if new.paced == old.paced => continue,
                None => (self.table).correct(
                    (now, self.rules),
                    (tracked, holder),
                    debit,
                    (start.at, new.paced),
                ),
            }
            debit.units = new.paced;
            self.queues.account_changed(now, debit.account);
        }
    }

    /// Tells the shared meters and the provider account that counted a running call that it was sent at most `late`
    /// after its `start`. If its caller had asked for a longer time to send it (its own reply window), the charge then
    /// expires sooner. `None` means that the time is unknown, and frees nothing.
    pub(crate) fn confirm(
        &mut self,
        now: Time,
        debits: &Debits,
        start: Start,
        charge: &Charge,
        late: Option<Micros>,
    ) {
        let mut changed = Vec::new();
        for tracked in self.debited(debits) {
            if let Some(shared) = &mut tracked.meter {
                shared.meters.confirm(now, start, charge, late);
                changed.extend(late.map(|_| shared_account(tracked.scope)));
            }
        }
        if let Some(sent) = debits.sample(start, charge, 1)
            && let Some(account) = self.providers.debited(sent.debit)
        {
            let key = account.confirm(now, Sent { late, ..sent });
            changed.extend(late.map(|_| key));
        }
        if self.rules.checks_after_confirmations() {
            for key in changed {
                self.queues.account_changed(now, key);
            }
        }
    }

    /// After a call got a 429, pauses until `until` each enforced limit that it was charged to (`debits`), if the limit
    /// is the provider's and counts only some calls (`only`). Returns false if there is none, so that the whole target
    /// has to pause. If the policy follows a provider, it only returns true: the provider accounts decide on their own
    /// pauses.
    pub(crate) fn hold(
        &mut self,
        now: Time,
        policy: &Policy,
        debits: &Debits,
        until: Time,
    ) -> bool {
        if self.providers.is_following() {
            return true;
        }
        let mut held = false;
        for (tracked, limit) in self.setup.limits.iter_mut().zip(&policy.scoped_limits) {
            let is_partial = limit.enforce && tracked.is_provided && !limit.only.is_empty();
            if is_partial && debits.list.iter().any(|debit| debit.limit == tracked.id) {
                tracked.held_until = tracked.held_until.max(until);
                self.queues
                    .account_changed(now, shared_account(tracked.scope));
                held = true;
            }
        }
        held
    }

    /// Ends the pauses, as after a 429, of all scoped limits and provider accounts. Returns the time that was left of
    /// the longest, or 0 if there was none.
    pub(crate) fn resume(&mut self, now: Time) -> Micros {
        let mut longest = 0;
        for (key, left) in self.providers.resume(now) {
            longest = longest.max(left);
            self.queues.account_changed(now, key);
        }
        for tracked in self
            .setup
            .limits
            .iter_mut()
            .filter(|tracked| tracked.held_until > now)
        {
            longest = longest.max(std::mem::replace(&mut tracked.held_until, now).since(now));
            self.queues
                .account_changed(now, shared_account(tracked.scope));
        }
        longest
    }

    /// The state of each scoped limit that a grant's `debits` were charged to, without limits that have left the
    /// policy.
    pub(super) fn debited(&mut self, debits: &Debits) -> impl Iterator<Item = &mut Tracked> {
        let limits = self.setup.limits.iter_mut();
        limits.filter(|tracked| debits.list.iter().any(|debit| debit.limit == tracked.id))
    }
}

impl Tracked {
    /// How late a call may count by the clock of whoever enforces this limit, if it is sent within a `window` after its `start`.
    fn latest_arrival(&self, policy: &Policy, start: Time, window: Micros) -> Time {
        // Our reset is delayed by `WALL_SKEW` in case the provider's clock is behind ours. It may as well be ahead by as
        // much, so the skew counts twice.
        let arrival = window
            .saturating_add(policy.send_spread.unwrap_or(SPREAD_DEFAULT))
            .saturating_add(2 * WALL_SKEW);
        start.after(if self.is_provided { arrival } else { 0 })
    }
}
