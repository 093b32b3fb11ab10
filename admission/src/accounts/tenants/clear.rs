//! Resets many accounts at once, and deletes tenants.
//!
//! A tenant may have a million members, so one operation goes through only some of its accounts, and says where the next has
//! to go on. A reset of a whole limit visits none: each counter catches up when it is next used.

use super::update::{check_resets, is_reset};
use crate::accounts::records::{AccountKey, TenantTerms};
use crate::accounts::{Accounts, Caller};
use crate::limits::ACCOUNTS_PER_STEP_MAX;
use crate::types::time::Time;
use crate::{
    Clearing, EnforcedBy, Labels, LimitName, Policy, ScopedLimit, TenantName, TenantOutcome,
    TenantRefusal, WalkTenant,
};

impl Accounts {
    /// Takes one step through a tenant's accounts.
    pub(crate) fn walk_tenant(
        &mut self,
        now: Time,
        policy: &Policy,
        walk: &WalkTenant,
    ) -> Result<TenantOutcome, TenantRefusal> {
        let caller = self.caller(policy, &walk.tenant, &Labels::NONE);
        let (keys, next) = self.step_of(caller, walk.from);
        match &walk.clearing {
            None => {}
            Some(Clearing::Reset { limits, all }) => {
                check_resets(policy, limits)?;
                let is_reset = |it: &ScopedLimit| is_reset(it, *all, limits);
                self.reopen(now, policy, &walk.tenant, is_reset);
                (keys.iter()).for_each(|key| self.reset_in(policy, *key, is_reset));
            }
            Some(Clearing::Delete { drop_credit }) => {
                if !drop_credit {
                    self.check_no_credit(now, policy, &keys)?;
                }
                keys.iter().for_each(|key| self.table.close(*key));
                if next.is_none() {
                    let forget = |it: &mut TenantTerms| *it = TenantTerms::new(&walk.tenant);
                    self.terms.change((&walk.tenant, caller.digest), forget);
                }
            }
        }
        for key in keys {
            self.follow_terms(now, policy, key);
        }
        Ok(TenantOutcome::Walked { next })
    }

    /// Checks one step of a deletion that keeps credit without taking it, and returns where the next begins.
    pub(crate) fn check_deletion(
        &self,
        now: Time,
        policy: &Policy,
        (tenant, from): (&TenantName, u128),
    ) -> Result<Option<u128>, TenantRefusal> {
        let caller = self.caller(policy, tenant, &Labels::NONE);
        let (keys, next) = self.step_of(caller, from);
        self.check_no_credit(now, policy, &keys)?;
        let mut credit = policy.scoped_limits.iter().filter(|it| it.is_credit());
        Ok(next.filter(|_| credit.any(|it| it.member_label().is_some())))
    }

    /// The accounts of one step through a caller's tenant, and where the next step begins.
    fn step_of(&self, caller: Caller<'_>, from: u128) -> (Vec<AccountKey>, Option<u128>) {
        let mut named = self.table.by_tenant().of(caller.tenant, from);
        let mut keys = Vec::from_iter(named.by_ref().take(ACCOUNTS_PER_STEP_MAX));
        if from == 0 {
            // These are found even if they lack their names.
            keys.extend(self.own_accounts(caller));
        }
        (keys, named.next())
    }

    /// Checks that these accounts have neither credit nor debt.
    fn check_no_credit(
        &self,
        now: Time,
        policy: &Policy,
        keys: &[AccountKey],
    ) -> Result<(), TenantRefusal> {
        let limits = self.setup.limits.iter().zip(&policy.scoped_limits);
        for (tracked, limit) in limits.filter(|(_, limit)| limit.is_credit()) {
            let accounts = keys.iter().filter_map(|key| self.table.get(*key));
            for account in accounts.filter(|it| it.kept(tracked.id).is_some()) {
                let terms = self.terms_in(policy, (tracked, limit), account);
                // A suspension hides credit, but does not take it away.
                let terms = terms
                    .map(|it| it.without_suspension(limit))
                    .unwrap_or_default();
                let balance = tracked.balance(now, terms, Some(account));
                if balance.after(balance.used()) != 0 {
                    return Err(TenantRefusal::HasCredit(limit.name.clone()));
                }
            }
        }
        Ok(())
    }

    /// Forgets all use of the scoped limit with this name, and opens it if a restore has closed it. `None` if there is none.
    pub(crate) fn reset_limit(
        &mut self,
        now: Time,
        policy: &Policy,
        name: &LimitName,
    ) -> Option<Result<(), TenantRefusal>> {
        let mut limits = self.setup.limits.iter_mut().zip(&policy.scoped_limits);
        let (tracked, limit) = limits.find(|(_, limit)| limit.name == *name)?;
        if !limit.is_resettable() || limit.enforced_by != EnforcedBy::Us {
            return Some(Err(TenantRefusal::NotResettable(name.clone())));
        }
        tracked.close_until(Time::ZERO);
        match &mut tracked.meter {
            Some(shared) => shared.meters.forget_use(0, policy),
            None => tracked.resets = tracked.resets.wrapping_add(1),
        }
        self.queues.check_all(now);
        Some(Ok(()))
    }
}
