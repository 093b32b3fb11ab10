//! Builds the read-only views of the accounts that operators and tenants get.

use super::records::{AccountTerms, Tracked, Whose, shared_account};
use super::table::Account;
use super::{AccountPositions, AccountRoute, Accounts, Caller, Debits, Waiter};
use crate::estimate::Counting;
use crate::providers::ProviderAccountState;
use crate::queue::Among;
use crate::types::time::Time;
use crate::types::units::at;
use crate::{
    AccountsView, Admit, LabelName, LimitAhead, LimitLeft, LimitName, Policy, PriorityName, Quota,
    ScopedKind, ScopedLimit, ScopedUse,
};

impl Accounts {
    /// The operator's view of the scoped limits, with the use of those that all tenants share. The fields that come
    /// from the ledger of spend or from the rest of the target are left at their defaults, for the caller to fill in.
    pub(crate) fn view(&self, now: Time, policy: &Policy) -> AccountsView {
        let shared = |it: &Tracked| self.table.get(shared_account(it.scope));
        let limits = self
            .setup
            .limits
            .iter()
            .zip(&policy.scoped_limits)
            .map(|(tracked, limit)| ScopedUse {
                name: limit.name.clone(),
                cap: (tracked
                    .balance(now, AccountTerms::with_cap(limit.cap), shared(tracked))
                    .gauge)
                    .raised_cap(),
                used: tracked
                    .is_shared
                    .then(|| tracked.used(now, shared(tracked))),
                resets_in: tracked.gauge(now, limit.cap).end.map(|end| end.since(now)),
                held_for: tracked.held_until.max(tracked.spent_until).since(now),
                held: tracked.counts.held,
                would_hold: tracked.counts.would_hold,
                would_hold_tenants: tracked.counts.would_hold_tenants.clone(),
            });
        AccountsView {
            limits: limits.collect(),
            accounts: self.table.len() as u64,
            unnamed: self.unnamed(),
            blocked: self.queues.blocked(),
            tenants_with_terms: self.terms.len() as u64,
            ..AccountsView::default()
        }
    }

    /// A tenant's quota: its tier, the caps that an operator has set for it, and what it has used and has left of each
    /// scoped limit. It leaves out the limits whose `only` filter excludes the caller's labels or the `priority`, if
    /// one is given.
    pub(crate) fn quota(
        &self,
        now: Time,
        caller: Caller<'_>,
        priority: Option<&PriorityName>,
        policy_version: u64,
    ) -> Quota {
        let limits = self.counting(caller, priority);
        let record = self.terms.get(caller.digest);
        Quota {
            tier: self
                .tier(caller.policy, (caller.tenant, caller.digest))
                .cloned(),
            terms: record.map(|it| it.terms.clone()).unwrap_or_default(),
            limits: limits
                .filter_map(|it| self.left_for(now, caller, it))
                .collect(),
            policy_version,
        }
    }

    /// The units that the caller's own account in the limit `name` would get back if these `calls` were recounted now, and
    /// the position of the first call that gives any back; `None` if none does. Each call has its debits, its start, and the
    /// units that a limit counts before and after.
    pub(crate) fn refundable_in<'a>(
        &self,
        now: Time,
        (caller, name): (Caller<'_>, &LimitName),
        calls: impl Iterator<Item = (&'a Debits, Time, impl Fn(Counting) -> (u64, u64))>,
    ) -> Option<(u64, usize)> {
        let mut limits = self.setup.limits.iter().zip(&caller.policy.scoped_limits);
        let (tracked, limit) = limits.find(|(_, it)| {
            it.name == *name && it.each.is_some() && it.kind != ScopedKind::Slots
        })?;
        let scope = self.setup.scope(tracked)?;
        let key = self.account_in(scope, caller.tenant, caller.digest, caller.labels);
        let account = self.table.get(key)?;
        let since = account.kept(tracked.id)?.since;
        let counting = self.billed.of_scoped(limit, tracked.index);
        // A copy of the counter knows best which charges still count after resets, refunds and the passing of time.
        let mut balance = tracked.balance(now, AccountTerms::with_cap(0), Some(account));
        let (used, mut first) = (balance.used(), None);
        for (position, (debits, start, change)) in calls.enumerate() {
            let (old, new) = change(counting);
            let found = debits.list.iter().find(|it| {
                (it.limit, it.account, it.mark.0, it.units) == (tracked.id, key, since, old)
            });
            let is_refunded = new < old && counting.follows_after(now.since(start));
            if let Some(debit) = found.filter(|_| is_refunded) {
                balance.suppose((start, debit.mark.1), old, new);
                first = first.or((balance.used() < used).then_some(position));
            }
        }
        Some((used.saturating_sub(balance.used()), first?))
    }

    /// What is left of each enforced limit with `each` that counts an ask.
    pub(crate) fn remaining(&self, now: Time, policy: &Policy, admit: &Admit) -> Vec<LimitLeft> {
        let caller = self.caller(policy, &admit.tenant, &admit.labels);
        let limits = self
            .counting(caller, Some(&admit.priority))
            .filter(|(_, limit)| {
                // A call without the label of `only` is not counted.
                let has_label = |(label, _): (&LabelName, _)| {
                    label.as_str() == LabelName::PRIORITY || admit.labels.get(label).is_some()
                };
                limit.enforce && limit.each.is_some() && limit.selector().is_none_or(has_label)
            });
        limits
            .filter_map(|it| self.left_for(now, caller, it))
            .collect()
    }

    /// The scoped limits whose `only` excludes neither the caller's labels nor the `priority`.
    fn counting<'a>(
        &'a self,
        caller: Caller<'a>,
        priority: Option<&'a PriorityName>,
    ) -> impl Iterator<Item = (&'a Tracked, &'a ScopedLimit)> {
        let limits = self.setup.limits.iter().zip(&caller.policy.scoped_limits);
        limits.filter(move |(tracked, _)| {
            let scope = self.setup.scope(tracked);
            scope.is_some_and(|it| it.selects(priority, caller.labels, self.rules) != Some(false))
        })
    }

    /// What a caller has left of one limit.
    pub(super) fn left_for(
        &self,
        now: Time,
        caller: Caller<'_>,
        (tracked, limit): (&Tracked, &ScopedLimit),
    ) -> Option<LimitLeft> {
        let scope = self.setup.scope(tracked)?;
        let key = self.account_in(scope, caller.tenant, caller.digest, caller.labels);
        let account = (caller.in_limit(limit), self.table.get(key));
        self.left_in(now, caller.policy, (tracked, limit), account)
    }

    /// What is left of one limit in an account, which is `None` if it does not exist yet.
    pub(super) fn left_in(
        &self,
        now: Time,
        policy: &Policy,
        (tracked, limit): (&Tracked, &ScopedLimit),
        (whose, account): (Whose<'_>, Option<&Account>),
    ) -> Option<LimitLeft> {
        let terms = self.terms_of(policy, (tracked, limit), whose);
        let balance = tracked.balance(now, terms, account);
        let resets_at = match &tracked.meter {
            Some(shared) => shared.meters.unused_at(now).max(),
            None => balance.resets_at(),
        };
        let taken_back = balance.after(0).min(0).unsigned_abs();
        let used = tracked.used(now, account).saturating_add(taken_back);
        let is_restored = terms.spent_until > now;
        let capacity = if is_restored {
            0
        } else {
            tracked.capacity(now, terms, account)
        };
        Some(LimitLeft {
            name: limit.name.clone(),
            dimension: limit.dimension.clone(),
            kind: limit.kind,
            extent: self.setup.scope(tracked)?.extent(),
            value: whose.value.cloned(),
            enforce: limit.enforce,
            cap: balance.gauge.raised_cap(),
            used,
            remaining: capacity.saturating_sub(used),
            resets_in: resets_at.map(|at| at.max(terms.spent_until).since(now)),
            added: balance.gauge.added,
            is_credit: limit.is_credit(),
            is_restored,
            reserved: (limit.each.as_ref())
                .map_or(0, |_| balance.used().saturating_sub(balance.certain())),
            held: None,
        })
    }

    /// Explains a call's wait: for each limit in the accounts of its `route`, the use, the units that wait ahead, and
    /// how long that limit alone would delay the call. Without `positions`, its places in the queues, it counts as a
    /// new call.
    pub(crate) fn explain(
        &self,
        now: Time,
        waiter: &Waiter<'_>,
        route: &AccountRoute,
        positions: Option<&AccountPositions>,
    ) -> Vec<LimitAhead> {
        let Waiter { caller, charge, .. } = *waiter;
        let mut limits = Vec::new();
        for stop in &route.stops {
            let (ahead, account) = (
                self.ahead(now, waiter, *stop, positions, Among::All),
                self.table.get(stop.account),
            );
            if stop.is_providers() {
                let explain =
                    |it: &ProviderAccountState| it.explain(now, caller.policy, charge, &ahead);
                limits.extend(self.ask_provider(route, explain).into_iter().flatten());
            }
            limits.extend(
                self.limits_at(caller.policy, *stop)
                    .map(|(_, tracked, limit)| LimitAhead {
                        name: limit.name.clone(),
                        dimension: limit.dimension.clone(),
                        cap: (tracked
                            .balance(now, self.terms((tracked, limit), caller), account)
                            .gauge)
                            .raised_cap(),
                        used: tracked.used(now, account),
                        lent: 0,
                        ahead: at(&ahead.units, tracked.index),
                        cost: at(&charge.units, tracked.index),
                        earliest_in: self
                            .earliest(now, caller, (tracked, limit), account, charge, &ahead)
                            .since(now),
                    }),
            );
        }
        limits
    }
}
