//! Bounds the size of a prepaid grant by its accounts, and corrects their charges when the caller reports its use.

use super::{AccountRoute, Accounts, Caller, Debits};
use crate::estimate::Revision;
use crate::meters::{Availability, Sizing, Start, freed_in};
use crate::types::time::Time;
use crate::types::units::{Units, at};
use crate::{Micros, Policy, ScopedKind};

impl Accounts {
    /// True if a call that costs these `units` would count in any limit on running calls in the accounts of its
    /// `route`.
    pub(crate) fn takes_slots(&self, policy: &Policy, route: &AccountRoute, units: &Units) -> bool {
        let mut limits = route
            .stops
            .iter()
            .flat_map(|stop| self.limits_at(policy, *stop));
        limits.any(|(_, tracked, limit)| {
            limit.kind == ScopedKind::Slots && at(units, tracked.index) > 0
        })
    }

    /// The most calls that one prepaid grant, which admits many calls at once, may have under the enforced limits of
    /// the accounts on `route`. `sizing` has the cost of one call. `None` if no account bounds the number.
    pub(crate) fn portion(
        &self,
        caller: Caller<'_>,
        route: &AccountRoute,
        sizing: Sizing<'_>,
    ) -> Option<u64> {
        let Sizing {
            now, horizon, one, ..
        } = sizing;
        let of_stops = route.stops.iter().flat_map(|&stop| {
            let is_wanted = self.queues.blocked_at(stop) > 0;
            self.enforced(caller.policy, stop)
                .filter_map(move |(_, tracked, limit)| {
                    if let Some(shared) = &tracked.meter {
                        return shared.meters.portion(sizing.contended_if(is_wanted));
                    }
                    let (terms, per) = (self.terms((tracked, limit), caller), tracked.shape.per);
                    let account = self.table.get(stop.account);
                    let largest = tracked.capacity(now, terms, account);
                    let used = tracked.used(now, account);
                    let availability = Availability {
                        kind: limit.kind,
                        per,
                        largest,
                        left: largest.saturating_sub(used),
                        slice: freed_in(horizon, terms.cap, per),
                        credit: u64::MAX,
                    };
                    availability.calls(one.most(tracked.index), is_wanted)
                })
        });
        let is_wanted = route
            .provider_stop()
            .is_some_and(|stop| self.queues.blocked_at(stop) > 0);
        let of_provider = self.ask_provider(route, |account| {
            account.portion(sizing.contended_if(is_wanted))
        });
        of_stops.chain(of_provider.flatten()).min()
    }

    /// Corrects a prepaid grant's charges in its accounts after its caller has reported their use. `revision` has the
    /// charge before and after the report, and `started` is the number of calls that have started since the previous
    /// one. `late` is at most how long after `start` the last of them was sent, if known.
    pub(crate) fn revise(
        &mut self,
        now: Time,
        (caller, debits): (Caller<'_>, &mut Debits),
        (start, late): (Start, Option<Micros>),
        revision: Revision<'_>,
        started: u32,
    ) {
        if let Some(debit) = debits.provider
            && let Some(account) = self.providers.debited(debit)
        {
            let key = account.revise(now, debit, (start, late), revision, started);
            self.queues.account_changed(now, key);
        }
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
            let (old, new) = revision.change(self.billed.of_scoped(limit, tracked.index));
            let kept = debit
                .refundable
                .min(at(&revision.new.running, tracked.index));
            let unexpected = std::mem::replace(&mut debit.refundable, kept).saturating_sub(kept);
            if let Some((counter, mark)) = self.table.debited(debit) {
                counter.change_refundable(mark, |sum| sum.saturating_sub(unexpected));
            }
            // The earlier charge differs from the debit if a new policy counts the dimension in another way. The debit
            // is then left as it is.
            if old.paced != debit.units {
                continue;
            }
            match &mut tracked.meter {
                Some(shared) => shared
                    .meters
                    .revise(now, (start, late), |_, _| Some((old, new))),
                None if new.paced == old.paced => continue,
                None => self.table.correct(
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
}
