//! Applies an operator's update of one tenant.

use crate::accounts::notices::ChangedBy;
use crate::accounts::records::{AccountKey, TenantTerms};
use crate::accounts::{Accounts, Caller};
use crate::limits::{
    SCOPED_LIMITS_MAX, TENANT_TERMS_MAX, UNITS_MAX, VALUE_CAPS_MAX, VALUE_CAPS_PER_TENANT_MAX,
};
use crate::types::time::Time;
use crate::{
    LabelName, Labels, LimitName, Policy, ScopedLimit, TenantName, TenantOutcome, TenantRefusal,
    TenantTable, Terms, UpdateTenant,
};
use std::collections::BTreeSet;

impl Accounts {
    /// Sets a tenant's terms, and zeroes its use of the limits that the update resets. Returns the tenant's new terms.
    pub(crate) fn update_tenant(
        &mut self,
        now: Time,
        policy: &Policy,
        update: &UpdateTenant,
    ) -> Result<TenantOutcome, TenantRefusal> {
        check(policy, update)?;
        let (tenant, digest) = (&update.tenant, self.digest_of(&update.tenant));
        let known = self.terms.get(digest);
        let mut record = known.cloned().unwrap_or_else(|| TenantTerms::new(tenant));
        let before = record.value_caps.len();
        change(&mut record, policy, update);
        if known.is_none() && !record.is_empty() && self.terms.len() >= TENANT_TERMS_MAX {
            return Err(TenantRefusal::Full(TenantTable::Terms));
        }
        let (own, all) = (record.value_caps.len(), self.terms.value_caps());
        if own > before && own > VALUE_CAPS_PER_TENANT_MAX {
            return Err(TenantRefusal::Full(TenantTable::OwnValueCaps));
        }
        if own > before && all.saturating_add(own.saturating_sub(before)) > VALUE_CAPS_MAX {
            return Err(TenantRefusal::Full(TenantTable::ValueCaps));
        }
        let terms = record.terms.clone();
        self.terms.change((tenant, digest), |it| *it = record);
        if let Some(day) = terms.billing_day.filter(|day| *day > 1) {
            self.setup.billing_days.insert(day);
            for limit in &mut self.setup.limits {
                limit.open_billing_days(&self.setup.billing_days);
            }
        }
        let is_reset = |it: &ScopedLimit| is_reset(it, update.reset_all, &update.reset);
        self.reopen(now, policy, tenant, is_reset);
        let caller = Caller {
            policy,
            tenant,
            digest,
            labels: &update.labels,
        };
        self.name_own(caller);
        for key in self.own_accounts(caller) {
            self.reset_in(policy, key, is_reset);
            self.follow_terms(now, policy, key);
        }
        for (key, labels) in self.accounts_of_values(policy, update) {
            self.name_own(Caller {
                labels: &labels,
                ..caller
            });
            self.follow_terms(now, policy, key);
        }
        Ok(TenantOutcome::Updated(terms))
    }

    /// The keys of a caller's accounts in all scopes with `each`, whether or not they exist.
    pub(super) fn own_accounts(&self, caller: Caller<'_>) -> Vec<AccountKey> {
        let scopes = self.setup.scopes.iter().filter(|it| it.each.is_some());
        let key = |scope| self.account_in(scope, caller.tenant, caller.digest, caller.labels);
        scopes.map(key).collect()
    }

    /// The keys of the accounts whose caps an update sets or removes one by one, each with the label that selects it.
    fn accounts_of_values(
        &self,
        policy: &Policy,
        update: &UpdateTenant,
    ) -> Vec<(AccountKey, Labels)> {
        let digest = self.digest_of(&update.tenant);
        let keys = update.value_caps.keys().filter_map(|(name, value)| {
            let mut limits = self.setup.limits.iter().zip(&policy.scoped_limits);
            let (tracked, limit) = limits.find(|(_, limit)| limit.name == *name)?;
            let labels = Labels::new(vec![(limit.member_label()?.clone(), value.clone())])?;
            let key = self.account_in(self.setup.scope(tracked)?, &update.tenant, digest, &labels);
            Some((key, labels))
        });
        keys.collect()
    }

    /// Zeroes an account's use of some limits.
    pub(super) fn reset_in(
        &mut self,
        policy: &Policy,
        key: AccountKey,
        is_reset: impl Fn(&ScopedLimit) -> bool,
    ) {
        let limits = self.setup.limits.iter().zip(&policy.scoped_limits);
        for (tracked, _) in limits.filter(|(_, limit)| is_reset(limit)) {
            self.table.reset(key, tracked.id);
        }
    }

    /// Opens some limits for a tenant, as far as a restore has closed them.
    pub(super) fn reopen(
        &mut self,
        now: Time,
        policy: &Policy,
        tenant: &TenantName,
        is_reset: impl Fn(&ScopedLimit) -> bool,
    ) {
        let limits = self.setup.limits.iter().zip(&policy.scoped_limits);
        let closed = limits.filter(|(tracked, limit)| tracked.spent_until > now && is_reset(limit));
        let closed = Vec::from_iter(closed.map(|(it, _)| (it.id, it.spent_until)));
        let digest = self.digest_of(tenant);
        let has_room = self.terms.get(digest).is_some() || self.terms.len() < TENANT_TERMS_MAX;
        if self.rules.sells_credit() && has_room {
            self.terms.change((tenant, digest), |record| {
                record.reopened.retain(|_, until| *until > now);
                record.reopened.extend(closed);
            });
        }
    }

    /// Lets an account that an operator has changed follow its terms: its billing day, its notices, and its waiting calls.
    pub(super) fn follow_terms(&mut self, now: Time, policy: &Policy, key: AccountKey) {
        let limits = self.setup.limits.iter().zip(&policy.scoped_limits);
        for (tracked, limit) in limits.filter(|(_, limit)| limit.follows_billing_day) {
            let account = self.table.get(key);
            let terms = account.and_then(|it| self.terms_in(policy, (tracked, limit), it));
            if let Some((terms, kept)) = terms.zip(self.table.kept_mut(key, tracked.id)) {
                kept.advance(now, tracked, terms);
            }
        }
        self.review(now, policy, key, ChangedBy::Operator);
        self.queues.account_changed(now, key);
    }
}

/// True if a limit with `each` is among the `named` ones, or `all` are reset and it can be.
pub(super) fn is_reset(limit: &ScopedLimit, all: bool, named: &BTreeSet<LimitName>) -> bool {
    limit.each.is_some() && limit.is_resettable() && (all || named.contains(&limit.name))
}

fn per_tenant<'a>(policy: &'a Policy, name: &LimitName) -> Result<&'a ScopedLimit, TenantRefusal> {
    let mut limits = policy.scoped_limits.iter();
    let limit = limits.find(|limit| limit.name == *name && limit.each.is_some());
    limit.ok_or_else(|| TenantRefusal::LimitUnknown(name.clone()))
}

/// Checks that each of these names is that of a limit with `each` that can be reset.
pub(super) fn check_resets(
    policy: &Policy,
    names: &BTreeSet<LimitName>,
) -> Result<(), TenantRefusal> {
    let limits: Result<Vec<_>, _> = names.iter().map(|it| per_tenant(policy, it)).collect();
    let fixed = limits?.into_iter().find(|it| !it.is_resettable());
    fixed.map_or(Ok(()), |it| {
        Err(TenantRefusal::NotResettable(it.name.clone()))
    })
}

/// Checks that `labels` select one account of a limit.
pub(super) fn check_label(limit: &ScopedLimit, labels: &Labels) -> Result<(), TenantRefusal> {
    let missing = limit.member_label().filter(|it| labels.get(it).is_none());
    missing.map_or(Ok(()), |label: &LabelName| {
        Err(TenantRefusal::LabelMissing(
            limit.name.clone(),
            label.clone(),
        ))
    })
}

/// Checks an update against the policy. Removing a cap is valid even if its limit has left the policy.
fn check(policy: &Policy, update: &UpdateTenant) -> Result<(), TenantRefusal> {
    let mut tiers = update.tier.iter().flatten();
    if let Some(tier) = tiers.find(|tier| !policy.tiers.contains_key(*tier)) {
        return Err(TenantRefusal::TierUnknown(tier.clone()));
    }
    for (name, _) in update.caps.iter().filter(|(_, cap)| cap.is_some()) {
        per_tenant(policy, name)?;
    }
    for ((name, _), _) in update.value_caps.iter().filter(|(_, cap)| cap.is_some()) {
        if per_tenant(policy, name)?.member_label().is_none() {
            return Err(TenantRefusal::NoMembers(name.clone()));
        }
    }
    check_resets(policy, &update.reset)?;
    (update.reset.iter())
        .try_for_each(|name| check_label(per_tenant(policy, name)?, &update.labels))
}

fn change(record: &mut TenantTerms, policy: &Policy, update: &UpdateTenant) {
    let Terms {
        tier,
        caps,
        billing_day,
    } = &mut record.terms;
    if let Some(new) = &update.tier {
        tier.clone_from(new);
    }
    *billing_day = update.billing_day.unwrap_or(*billing_day);
    for (name, cap) in &update.caps {
        match cap {
            Some(cap) => caps.insert(name.clone(), (*cap).min(UNITS_MAX)),
            None => caps.remove(name),
        };
    }
    // A tenant's cap is kept when its limit leaves the policy, in case the policy is rolled back. Such caps are dropped
    // only when the tenant has too many.
    if caps.len() > SCOPED_LIMITS_MAX {
        caps.retain(|name, _| per_tenant(policy, name).is_ok());
    }
    record.past = record.past.after(update);
    for ((name, value), cap) in &update.value_caps {
        record.value_caps.remove(name, value);
        if let Some((limit, cap)) = per_tenant(policy, name).ok().zip(*cap) {
            record.value_caps.set(limit, value, cap.min(UNITS_MAX));
        }
    }
}
