//! Charges a granted call to its accounts, and corrects the charges when the call ends.

use super::limit::Tracked;
use super::scope::{AccountKey, shared_account};
use super::slots::Lease;
use super::{AccountPlace, AccountRoute, Accounts, Caller, Stop, Waiter};
use crate::encoding::codec::canonical;
use crate::estimate::{Charge, Counted, Counting, Forecast, Uses};
use crate::ledger::Bill;
use crate::limits::{HEARTBEATS_PER_TTL, WALL_SKEW};
use crate::meters::{Passing, Spacing, Start};
use crate::providers::{self, Party, Sent};
use crate::queue::order::Sums;
use crate::types::time::Time;
use crate::types::units::{Units, at};
use crate::{
    Admitted, GrantId, LabelName, LabelValue, Labels, LimitName, Micros, Policy, ProviderCounts,
    ScopedKind,
};

/// The variation in a call's travel time to the provider that is assumed if the policy sets no `send_spread`; it is
/// that setting's largest default. It decides whether a call may arrive after a fixed window's reset.
const SPREAD_DEFAULT: Micros = 100_000;

/// The record of what one granted call was charged in its accounts. The grant keeps it, so that the charges can be
/// corrected and the call's slots freed when the call ends.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Debits {
    pub(crate) labels: Labels,
    /// The hash of the tenant's name under the target's secret key.
    pub(crate) digest: u128,
    /// What the granted call was charged in each scoped limit that counted it, one entry for each limit.
    pub(super) list: Vec<Debit>,
    /// The places that the granted call had in the queues of its accounts. When the call ends, its tenant's turn in
    /// each of those queues is corrected by what it really used.
    pub(crate) places: Vec<AccountPlace>,
    /// When the grant loses its slots in limits on running calls unless a heartbeat comes; `None` if it never took any.
    pub(super) lease: Option<Lease>,
    /// When the grant ends unless a heartbeat comes; `None` unless it has a price, and its caller has promised heartbeats.
    pub(super) watch: Option<Lease>,
    pub(crate) bill: Option<Bill>,
    /// The first limit with `enforce = false` that would have made the call wait, if any.
    would_hold: Option<LimitName>,
    /// The call's charge in the account that follows the provider's limits. `None` if it has none, or once a response
    /// or a refund has settled it.
    pub(super) provider: Option<providers::Debit>,
    /// `None` for a grant of rules that bill a call for its charge. It ends as it would have under those.
    pub(crate) basis: Option<Basis>,
    /// True if the rules have chosen the label `provider`, so that the caller has to be told.
    is_routed: bool,
}

/// What a call is billed by, beside its prices.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Basis {
    /// The version of the policy that has admitted the call.
    pub(crate) policy_version: u64,
    /// The attempt, by which a report finds the call's booking.
    pub(crate) attempt: u64,
    /// What one call is expected to use.
    pub(crate) forecast: Forecast,
}

canonical!(Basis {
    policy_version,
    attempt,
    forecast
});

/// What one granted call was charged in one account of one scoped limit. It is kept so that the charge can be
/// corrected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Debit {
    /// The id of the limit that was charged.
    pub(super) limit: u64,
    pub(super) account: AccountKey,
    pub(super) units: u64,
    /// The part of `units` above the call's lowest possible cost, which its release may refund. It is kept only for a
    /// fixed window, and is 0 once the grant has ended.
    pub(super) refundable: u64,
    /// Lets a correction find this charge again: the creation time of the account's counter, which changes when an
    /// operator resets it, and the mark that [`Counter::charge`](super::counter::Counter::charge) returned.
    pub(super) mark: (Time, u64),
}

canonical!(Debits {
    labels,
    digest,
    list,
    places,
    lease,
    bill,
    would_hold,
    provider; V5: basis, is_routed; V6: watch
});
canonical!(Debit {
    limit,
    account,
    units,
    refundable,
    mark
});

/// The details of a new grant, the permission to send one call, that are needed to charge it to its accounts.
#[derive(Clone, Copy)]
pub(crate) struct Granted<'a> {
    pub(crate) id: GrantId,
    pub(crate) start: Start,
    /// The grant's reply window: how long after its start the call may still be sent.
    pub(crate) window: Micros,
    /// The call's lowest possible cost in each dimension, if its caller gave a range (`cost` to `cost_max`); else
    /// `None`.
    pub(crate) least: Option<&'a Units>,
    /// What the shared limits do for small calls beside large ones.
    pub(crate) passing: Passing,
}

impl Debits {
    /// The record of a call that was sent without a grant, before its charges.
    pub(crate) fn of_ungated(route: &AccountRoute, bill: Option<Bill>, basis: Basis) -> Debits {
        Debits {
            labels: route.labels.clone(),
            digest: route.digest,
            bill,
            basis: Some(basis),
            ..Debits::default()
        }
    }

    /// The part that a correction needs once the call is over; `None` if there is nothing to correct.
    pub(crate) fn for_correction(self) -> Option<Debits> {
        (self.bill.is_some() || !self.list.is_empty()).then_some(Debits {
            places: Vec::new(),
            lease: None,
            watch: None,
            would_hold: None,
            provider: None,
            ..self
        })
    }

    /// The upstream that the rules have chosen for the call; `None` if it is not routed.
    pub(crate) fn upstream(&self) -> Option<&LabelValue> {
        (self.is_routed).then(|| self.labels.named(LabelName::PROVIDER))?
    }

    /// Fills in three fields of the answer to an admitted call: how often it must send a heartbeat to keep its slots (0
    /// if it has none), the first unenforced limit that would have made it wait, and its upstream.
    pub(crate) fn tell(&self, admitted: &mut Admitted) {
        admitted.extend_every = self.lease.map_or(0, |lease| lease.ttl / HEARTBEATS_PER_TTL);
        admitted.would_hold.clone_from(&self.would_hold);
        admitted.upstream = self.upstream().cloned();
    }
}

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
            let add = |sum: u64| sum.saturating_add(debit.refundable);
            self.table.change_refundable(&debit, add);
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
            self.table
                .change_refundable(debit, |sum| sum.saturating_sub(units));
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
        for tracked in self.debited(debits) {
            if let Some(shared) = &mut tracked.meter {
                shared.meters.confirm(now, start, charge, late);
            }
        }
        if let Some(debit) = debits.provider
            && let Some(account) = self.providers.debited(debit)
        {
            account.confirm(
                now,
                Sent {
                    debit,
                    start,
                    charge,
                    late,
                    stands_for: 1,
                    is_confined: false,
                    party: Party::of(debits.digest, &debits.labels),
                },
            );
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
