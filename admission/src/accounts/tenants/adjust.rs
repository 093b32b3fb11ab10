//! Applies top-ups, charges and refunds to the present windows of a tenant's accounts.

use super::update::check_label;
use crate::accounts::records::AccountKey;
use crate::accounts::{Accounts, Caller};
use crate::lean::Tree as _;
use crate::types::time::Time;
use crate::{AdjustTenant, DimensionName, ScopedKind, TenantRefusal, TenantTable, Transfer};
use std::collections::BTreeSet;

/// What an adjustment does to the limit at one position of the policy, in one account.
struct Step {
    position: usize,
    account: AccountKey,
    added: i64,
    transfer: Option<Transfer>,
}

impl Accounts {
    /// Applies an adjustment to all accounts that it concerns, or to none.
    pub(crate) fn adjust(
        &mut self,
        now: Time,
        caller: Caller<'_>,
        adjust: &AdjustTenant,
    ) -> Result<(), TenantRefusal> {
        let limits = &caller.policy.scoped_limits;
        for name in adjust.add.keys() {
            let limit = limits.iter().find(|it| it.name == *name);
            let limit = limit.filter(|it| it.kind == ScopedKind::Fixed && it.is_quota());
            let limit = limit.ok_or_else(|| TenantRefusal::NotAdjustable(name.clone()))?;
            check_label(limit, caller.labels)?;
        }
        let steps = self.steps(caller, adjust);
        let is_new = |it: &&Step| {
            let is_own = limits.get(it.position).is_some_and(|it| it.each.is_some());
            is_own && self.table.get(it.account).is_none()
        };
        let new = BTreeSet::of(steps.iter().filter(is_new).map(|it| it.account));
        if !self.table.has_room(new.len(), Some(caller.tenant)) {
            return Err(TenantRefusal::Full(TenantTable::Accounts));
        }
        self.name_own(caller);
        for step in &steps {
            self.apply(now, caller, step);
        }
        for step in &steps {
            self.follow_terms(now, caller.policy, step.account);
        }
        Ok(())
    }

    fn steps(&self, caller: Caller<'_>, adjust: &AdjustTenant) -> Vec<Step> {
        let limits = self.setup.limits.iter().zip(&caller.policy.scoped_limits);
        let steps = limits
            .enumerate()
            .filter_map(|(position, (tracked, limit))| {
                let scope = self.setup.scope(tracked)?;
                let is_budget = limit.kind == ScopedKind::Fixed
                    && limit.dimension.as_str() == DimensionName::MICRO_USD
                    && scope.selects(None, caller.labels, self.rules) == Some(true);
                let step = Step {
                    position,
                    account: self.account_in(scope, caller.tenant, caller.digest, caller.labels),
                    added: adjust.add.get(&limit.name).copied().unwrap_or(0),
                    transfer: adjust.transfer.filter(|_| is_budget),
                };
                (step.added != 0 || step.transfer.is_some()).then_some(step)
            });
        steps.collect()
    }

    fn apply(&mut self, now: Time, caller: Caller<'_>, step: &Step) -> Option<()> {
        let holder = self.holder_at(caller, step.position, step.account)?;
        let tracked = self.setup.limits.get_mut(step.position)?;
        let (kept, gauge) = self.table.insist(now, tracked, holder)?;
        if step.added != 0 {
            kept.add(&gauge, step.added);
        }
        let (old, new) = match step.transfer? {
            Transfer::Charge(units) => (0, units),
            Transfer::Refund(units) => (units, 0),
        };
        let mark = kept.counter.charge(&gauge, (now, now), 0);
        kept.correct(&gauge, (now, mark), old, new);
        Some(())
    }
}
