//! Read-only queries about a target's tenants and their notices. Each gives `None` if the target has no policy.

use super::State;
use crate::gate::Target;
use crate::limits::REMAINING_LIMITS_MAX;
use crate::types::time::Time;
use crate::{
    AdjustTenant, Admit, LedgerRow, LimitLeft, Notice, Page, Policy, Stamp, TargetName, TenantName,
    TenantOutcome, TenantView, ValueCap,
};

impl State {
    fn in_force(&self, target: &TargetName, now: Stamp) -> Option<(&Target, &Policy, Time)> {
        let target = self.targets.get(target)?;
        Some((
            target,
            target.policies().in_force()?,
            self.now.max(now).into(),
        ))
    }

    /// Up to `most` of the tenants that have terms or accounts, in order, `from` this name on. An account that was last charged
    /// under rules without [names](crate::Rules::names_accounts) is missing.
    pub fn tenant_names(
        &self,
        target: &TargetName,
        from: Option<&TenantName>,
        most: usize,
    ) -> Option<Vec<&TenantName>> {
        let (target, ..) = self.in_force(target, self.now)?;
        Some(target.accounts().tenant_names(from, most))
    }

    /// The number of accounts from rules without names that nothing has named since. They give no notices, and are missing from
    /// [`State::tenant_names`] and [`State::members`]. Takes constant time.
    pub fn unnamed_accounts(&self, target: &TargetName) -> u64 {
        (self.targets.get(target)).map_or(0, |it| it.accounts().unnamed())
    }

    /// A tenant's terms, and what it has left at `now` in the limits with `each = "tenant"`.
    pub fn tenant(
        &self,
        target: &TargetName,
        tenant: &TenantName,
        now: Stamp,
    ) -> Option<TenantView> {
        let (target, policy, now) = self.in_force(target, now)?;
        Some(target.accounts().tenant(now, policy, tenant))
    }

    /// What a tenant's members have left at `now`, from up to `most` of its accounts. `from` is 0 or the `next` of an earlier
    /// page. The order stays the same, but means nothing.
    pub fn members(
        &self,
        target: &TargetName,
        tenant: &TenantName,
        (from, most): (u128, usize),
        now: Stamp,
    ) -> Option<Page<LimitLeft>> {
        let (target, policy, now) = self.in_force(target, now)?;
        Some(target.accounts().members(now, policy, tenant, (from, most)))
    }

    /// Looks for credit and debts in a bounded number of a tenant's accounts, and answers as that step of a deletion would. A
    /// deletion that follows a check of all steps is not refused half way, unless credit has changed in between.
    pub fn check_deletion(
        &self,
        target: &TargetName,
        (tenant, from): (&TenantName, u128),
        now: Stamp,
    ) -> Option<TenantOutcome> {
        let (target, policy, now) = self.in_force(target, now)?;
        let checked = target
            .accounts()
            .check_deletion(now, policy, (tenant, from));
        Some(
            checked.map_or_else(TenantOutcome::Refused, |next| TenantOutcome::Walked {
                next,
            }),
        )
    }

    /// The caps that hold for single members of a tenant, by limit and value.
    pub fn value_caps(&self, target: &TargetName, tenant: &TenantName) -> Option<Vec<ValueCap>> {
        let (target, policy, _) = self.in_force(target, self.now)?;
        Some(target.accounts().value_caps(policy, tenant))
    }

    /// Up to `most` of a tenant's adjustments, newest first. `after` is 0 or the `next` of an earlier page.
    pub fn adjustments(
        &self,
        target: &TargetName,
        tenant: &TenantName,
        (after, most): (u128, usize),
    ) -> Option<Page<&AdjustTenant>> {
        let (target, ..) = self.in_force(target, self.now)?;
        Some(target.books().adjustments.page(tenant, after, most))
    }

    /// Up to `most` of a tenant's rows in the ledger. `from` is 0 or the `next` of an earlier page.
    pub fn ledger_of(
        &self,
        target: &TargetName,
        tenant: &TenantName,
        (from, most): (u128, usize),
    ) -> Option<Page<LedgerRow>> {
        let (target, ..) = self.in_force(target, self.now)?;
        Some(target.books().ledger.rows_of(tenant, from, most))
    }

    /// The [`REMAINING_LIMITS_MAX`] fullest of the enforced limits with `each` that count an ask, fullest first.
    pub fn remaining(&self, admit: &Admit) -> Option<Vec<LimitLeft>> {
        let (target, policy, now) = self.in_force(&admit.target, self.now)?;
        let mut limits = target.accounts().remaining(now, policy, admit);
        let share = |it: &LimitLeft, of: &LimitLeft| {
            u128::from(it.remaining).saturating_mul(of.cap.max(1).into())
        };
        limits.sort_by(|one, other| share(one, other).cmp(&share(other, one)));
        limits.truncate(REMAINING_LIMITS_MAX);
        Some(limits)
    }

    /// The targets that may have notices which are due. Linear in the number of targets.
    pub fn targets_with_notices(&self) -> impl Iterator<Item = &TargetName> {
        let targets = self.targets.iter();
        (targets.filter(|(_, it)| it.accounts().may_have_notices())).map(|(name, _)| name)
    }

    /// The notices that are due at `now` in up to `most` accounts. `from` is 0 or the `next` of an earlier page.
    pub fn notices(
        &self,
        target: &TargetName,
        (from, most): (u128, usize),
        now: Stamp,
    ) -> Option<Page<Notice>> {
        let (target, policy, now) = self.in_force(target, now)?;
        Some(target.accounts().notices(now, policy, from, most))
    }
}
