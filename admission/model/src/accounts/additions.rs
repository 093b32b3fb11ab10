//! What adjustments have added to the caps of fixed windows.

use super::{AccountKey, Auditor, Caller, Verdict, holds, same};
use weir_admission::{AdjustTenant, ScopedKind, ScopedLimit, TenantOutcome, TenantRefusal};

/// Units by which one account's cap is higher in one window.
pub(super) struct Addition {
    pub(super) account: AccountKey,
    window: usize,
    units: i64,
}

impl Auditor {
    /// Judges the answer to an adjustment, and follows it.
    pub(super) fn adjust(&mut self, adjust: &AdjustTenant, told: &TenantOutcome) -> Verdict {
        holds(adjust.transfer.is_none(), || {
            "the auditor follows no charges and refunds".into()
        })?;
        let expected = match self
            .adjustments
            .iter()
            .find(|it| (&it.tenant, &it.id) == (&adjust.tenant, &adjust.id))
        {
            Some(known) if contents(known) == contents(adjust) => {
                TenantOutcome::Adjusted { is_new: false }
            }
            Some(_) => TenantOutcome::Refused(TenantRefusal::IdConflict),
            None => match self.additions_of(adjust) {
                Ok(additions) => {
                    self.additions.extend(additions);
                    self.adjustments.push(adjust.clone());
                    TenantOutcome::Adjusted { is_new: true }
                }
                Err(refusal) => TenantOutcome::Refused(refusal),
            },
        };
        same("the answer", told, &expected)
    }

    fn additions_of(&self, adjust: &AdjustTenant) -> Result<Vec<Addition>, TenantRefusal> {
        let caller = Caller {
            tenant: adjust.tenant.clone(),
            priority: self.policy.priorities[0].name.clone(),
            labels: adjust.labels.clone(),
        };
        let mut additions = Vec::new();
        for (name, units) in &adjust.add {
            let mut limits = self.policy.scoped_limits.iter().enumerate();
            let named = limits.find(|(_, it)| it.name == *name && it.kind == ScopedKind::Fixed);
            let (place, limit) = named.ok_or_else(|| TenantRefusal::NotAdjustable(name.clone()))?;
            if let Some(label) = &limit.each
                && label.as_str() != "tenant"
                && adjust.labels.get(label).is_none()
            {
                return Err(TenantRefusal::LabelMissing(name.clone(), label.clone()));
            }
            additions.push(Addition {
                account: caller.account(place, limit),
                window: self.resets[place].past,
                units: *units,
            });
        }
        Ok(additions)
    }

    /// What is added to a caller's cap at a time, which is now or later. A suspension hides it.
    pub(super) fn added(&self, caller: &Caller, account: &AccountKey, at: u64) -> i64 {
        let limit = &self.policy.scoped_limits[account.0];
        if limit.kind != ScopedKind::Fixed || self.is_suspended(limit, caller) {
            return 0;
        }
        let mut resets = self.resets[account.0].clone();
        resets.advance(at, limit);
        self.added_in(account, resets.past)
    }

    /// What was added in the last window that had an addition, even if that is over.
    pub(super) fn last_added(&self, account: &AccountKey) -> i64 {
        let last = self.additions.iter().rfind(|it| it.account == *account);
        last.map_or(0, |it| self.added_in(account, it.window))
    }

    fn added_in(&self, account: &AccountKey, window: usize) -> i64 {
        let additions = self.additions.iter();
        let own = additions.filter(|it| it.account == *account && it.window == window);
        own.map(|it| it.units).sum()
    }

    pub(super) fn is_suspended(&self, limit: &ScopedLimit, caller: &Caller) -> bool {
        let terms = self.terms.get(&caller.tenant);
        terms.is_some_and(|it| it.caps.get(&limit.name) == Some(&0))
    }
}

/// All that a repetition has to repeat.
fn contents(adjust: &AdjustTenant) -> impl PartialEq {
    (
        adjust.tenant.clone(),
        adjust.add.clone(),
        adjust.labels.clone(),
    )
}
