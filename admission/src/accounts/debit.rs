//! Charges a call to its accounts, and corrects that when the call ends.

use super::limit::Tracked;
use super::scope::{AccountKey, shared_account};
use super::slots::Lease;
use super::{AccountPlace, AccountRoute, Accounts, Caller, Stop, Waiter};
use crate::encoding::codec::canonical;
use crate::estimate::Charge;
use crate::estimate::Holding;
use crate::ledger::Bill;
use crate::limits::{HEARTBEATS_PER_TTL, WALL_SKEW};
use crate::meters::Start;
use crate::providers::{self, Sent};
use crate::queue::order::Sums;
use crate::queue::{Ending, QueueKey};
use crate::types::time::Time;
use crate::types::units::{Share, Units, at};
use crate::{Admitted, GrantId, Labels, LimitName, Micros, Policy, ProviderCounts, ScopedKind};

/// What is assumed of `send_spread` at the boundary of a fixed window, unless the policy names it: the largest default.
const SPREAD_DEFAULT: Micros = 100_000;

/// What a grant has under a policy with accounts.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Debits {
    pub(crate) labels: Labels,
    /// Keyed digest of its tenant.
    pub(crate) digest: u128,
    /// One for each limit that counts it.
    pub(super) list: Vec<Debit>,
    /// The places that it had where calls were waiting.
    pub(crate) places: Vec<AccountPlace>,
    pub(super) lease: Option<Lease>,
    pub(crate) bill: Option<Bill>,
    would_hold: Option<LimitName>,
    /// Until it is settled.
    pub(super) provider: Option<providers::Debit>,
}

/// The charge of a grant in one limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Debit {
    /// The limit's id.
    pub(super) limit: u64,
    pub(super) account: AccountKey,
    pub(super) units: u64,
    /// Under a fixed window, and until the grant ends: the part of them above the call's least cost.
    pub(super) refundable: u64,
    /// Since when its counter counts, and the mark of [`Counter::charge`](super::counter::Counter::charge).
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
    provider
});
canonical!(Debit {
    limit,
    account,
    units,
    refundable,
    mark
});

/// A start that is granted.
#[derive(Clone, Copy)]
pub(crate) struct Granted<'a> {
    pub(crate) id: GrantId,
    pub(crate) start: Start,
    /// Its reply window.
    pub(crate) window: Micros,
    /// What its call uses at least, if it names upper bounds.
    pub(crate) least: Option<&'a Units>,
}

/// A grant that has ended.
#[derive(Clone, Copy)]
pub(crate) struct Ended<'a> {
    pub(crate) start: Start,
    pub(crate) charge: &'a Charge,
    /// What its call has used; `None` if it counts for nothing.
    pub(crate) used: Option<&'a Units>,
    /// How late it was sent, if that is known.
    pub(crate) sent_late: Option<Micros>,
}

impl Debits {
    /// Adds to an answer what the caller has to know of them.
    pub(crate) fn tell(&self, admitted: &mut Admitted) {
        admitted.extend_every = self.lease.map_or(0, |lease| lease.ttl / HEARTBEATS_PER_TTL);
        admitted.would_hold.clone_from(&self.would_hold);
    }
}

impl Accounts {
    /// Serves the `places` of a call that is granted, and charges every account of its route.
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
        self.slots.add(debits.lease);
        debits
    }

    /// Charges the limit at this position of the policy, in the account of a stop.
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
        let cap = self.cap(limit, caller);
        let would_hold = !limit.enforce && self.holds(now, caller, stop, position, charge);
        let tracked = self.setup.limits.get_mut(position)?;
        if would_hold {
            tracked.would_hold(caller.tenant, charge.calls.max(1).into());
            debits.would_hold.get_or_insert_with(|| limit.name.clone());
        }
        let (units, mut mark) = (at(&charge.units, tracked.index), Default::default());
        if let Some(shared) = &mut tracked.meter {
            let busy = (self.queues.blocked_at(stop) > 0).then_some(caller.policy.horizon);
            shared.charge(now, start, charge, busy);
        } else {
            // A provider's clock may be ahead by as much as the reset is delayed for one that is behind.
            let arrival = granted
                .window
                .saturating_add(caller.policy.send_spread.unwrap_or(SPREAD_DEFAULT))
                .saturating_add(2 * WALL_SKEW);
            let latest = start
                .at
                .after(if tracked.is_provided { arrival } else { 0 });
            mark =
                self.table
                    .charge(now, (tracked, cap), stop.account, (start.at, latest), units)?;
        }
        let mut debit = Debit {
            limit: tracked.id,
            account: stop.account,
            units,
            refundable: 0,
            mark,
        };
        let least = match granted.least {
            // None of them may start.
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

    /// True if the limit at this position would not grant a charge now, even with nobody ahead.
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
            let earliest = self.earliest(
                now,
                caller,
                (tracked, limit),
                self.table.get(stop.account),
                charge,
                &Sums::default(),
            );
            earliest.since(now) > tracked.reach(caller.policy)
                || at(&charge.units, tracked.index)
                    > tracked.largest_fitting(self.cap(limit, caller))
        })
    }

    /// Charges a call that started without a grant. It may overdraw its accounts, and takes no slots: it has ended.
    pub(crate) fn charge_ungated(
        &mut self,
        now: Time,
        caller: Caller<'_>,
        route: &AccountRoute,
        start: Time,
        units: &Units,
    ) {
        if let Some(stop) = route.provider_stop()
            && let Some(account) = self.providers.open(now, stop.account, caller.labels)
        {
            account.charge_ungated(now, start, units);
        }
        for stop in &route.stops {
            let limits = self
                .limits_at(caller.policy, *stop)
                .filter(|(.., limit)| limit.kind != ScopedKind::Slots);
            let limits: Vec<_> = limits
                .map(|(position, _, limit)| (position, self.cap(limit, caller)))
                .collect();
            for (position, cap) in limits {
                let Some(tracked) = self.setup.limits.get_mut(position) else {
                    continue;
                };
                tracked.roll(now);
                if tracked.still_counts(now, start) {
                    let units = at(units, tracked.index);
                    self.table
                        .assume(now, (tracked, cap), stop.account, start, units);
                }
            }
            self.queues.account_changed(now, stop.account);
        }
    }

    /// Frees the slots of a grant that has ended, and expects no refund from it any more.
    pub(crate) fn end(&mut self, now: Time, debits: &mut Debits) {
        self.free_slots(now, debits);
        for debit in debits.list.iter_mut().filter(|it| it.refundable > 0) {
            let units = std::mem::take(&mut debit.refundable);
            self.table
                .change_refundable(debit, |sum| sum.saturating_sub(units));
        }
    }

    /// [Ends](Self::end) a grant, and replaces its other charges by what its call has used.
    pub(crate) fn settle(
        &mut self,
        now: Time,
        caller: Caller<'_>,
        debits: &mut Debits,
        ended: Ended<'_>,
    ) {
        let Ended {
            start,
            charge,
            used,
            sent_late,
        } = ended;
        self.end(now, debits);
        self.refund_provider(now, debits, start, charge);
        for debit in &debits.list {
            let position = self
                .setup
                .limits
                .iter()
                .position(|tracked| tracked.id == debit.limit);
            let Some((position, limit)) =
                position.and_then(|it| Some((it, caller.policy.scoped_limits.get(it)?)))
            else {
                continue;
            };
            let cap = self.cap(limit, caller);
            // The two differ if the dimension has left the policy meanwhile. The charge then stays as it is.
            let is_current =
                |tracked: &&mut Tracked| at(&charge.units, tracked.index) == debit.units;
            let Some(tracked) = self.setup.limits.get_mut(position).filter(is_current) else {
                continue;
            };
            let counted = used.map_or(0, |used| match limit.provider_counts {
                ProviderCounts::Use => at(used, tracked.index),
                ProviderCounts::Reservation => at(used, tracked.index).max(debit.units),
            });
            match (&mut tracked.meter, used) {
                (Some(shared), Some(used)) => {
                    shared.meters.settle(now, start, charge, used, sent_late)
                }
                (Some(shared), None) => shared.meters.refund(now, start, charge),
                (None, _) if limit.kind == ScopedKind::Slots || counted == debit.units => continue,
                (None, _) => self
                    .table
                    .correct(now, (tracked, cap), debit, start.at, counted),
            }
            self.queues.account_changed(now, debit.account);
        }
    }

    /// Corrects the tags of a grant's queues for a call that has `used` these units and has `held` its slots that long.
    /// `least` is its share of the target's own limits, and `None` takes its whole share back.
    pub(crate) fn correct_shares(
        &mut self,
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
            if ending == Ending::Over {
                place.share = share;
            }
        }
    }

    /// Counts a start only for as `late` as its call was sent.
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
                },
            );
        }
    }

    /// Holds the provider's limits that count only some calls, among them that of this grant. False if there is none,
    /// so that the provider's 429 concerns the whole target. A provider account decides about its holds itself.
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

    /// Ends all holds, and returns what was left of the longest.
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

    /// The limits in force that a grant was charged to.
    pub(super) fn debited(&mut self, debits: &Debits) -> impl Iterator<Item = &mut Tracked> {
        let limits = self.setup.limits.iter_mut();
        limits.filter(|tracked| debits.list.iter().any(|debit| debit.limit == tracked.id))
    }
}
