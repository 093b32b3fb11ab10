//! What operators and leaders read and set in a target's accounts and ledger.

use crate::gate::Target;
use crate::ledger::{Bill, Entry, Keying};
use crate::types::time::Time;
use crate::{
    AdjustTenant, Booking, Calendar, Clearing, EnforcedBy, GrantId, LabelName, LabelValue, Labels,
    LimitName, NoticeKey, PriorityName, Quota, TakeLedger, TakeOutcome, TenantName, TenantOutcome,
    TenantRefusal, UpdateTenant, WalkTenant,
};

/// What an operation on tenants' accounts has done, or why it has done nothing.
type Answer = Result<TenantOutcome, TenantRefusal>;

impl Target {
    /// See [`State::quota`](crate::State::quota).
    pub(crate) fn quota(
        &self,
        now: Time,
        tenant: &TenantName,
        priority: Option<&PriorityName>,
        labels: &Labels,
    ) -> Option<Quota> {
        let caller = self
            .accounts
            .caller(self.policies.in_force()?, tenant, labels);
        let mut quota = self
            .accounts
            .quota(now, caller, priority, self.policies.version());
        let plain = self.meters.left(now, |of| self.loans.lent(now, of));
        quota.limits.splice(..0, plain);
        Some(quota)
    }

    /// See [`State::provider_of`](crate::State::provider_of).
    pub(crate) fn provider_of(&self, id: GrantId) -> Option<&LabelValue> {
        self.pricing_basis(id)?.labels.named(LabelName::PROVIDER)
    }

    /// See [`State::tenant_of`](crate::State::tenant_of).
    pub(crate) fn tenant_of(&self, id: GrantId) -> Option<&TenantName> {
        Some(
            self.fair_queue
                .tenant(self.grants.live(id)?.queue)?
                .tenant(),
        )
    }

    /// Changes a tenant's terms. The target has a policy, as for the three methods below.
    pub(crate) fn update_tenant(&mut self, now: Time, update: &UpdateTenant) -> Answer {
        (self.accounts).update_tenant(now, self.policies.settings(), update)
    }

    pub(crate) fn walk_tenant(&mut self, now: Time, walk: &WalkTenant) -> Answer {
        let policy = self.policies.settings();
        let keeps_credit = walk.clearing == Some(Clearing::Delete { drop_credit: false });
        let credit = policy
            .scoped_limits
            .iter()
            .find(|it| it.is_credit() && it.each.is_some());
        if let Some(limit) = credit.filter(|_| keeps_credit && walk.from == 0) {
            // A running call may yet give credit back, or leave a debt.
            let calls = self.fair_queue.tenant_calls(Some(&walk.tenant));
            if calls.values().any(|it| it.grants > 0) {
                return Err(TenantRefusal::HasCredit(limit.name.clone()));
            }
        }
        self.accounts.walk_tenant(now, policy, walk)
    }

    pub(crate) fn adjust_tenant(&mut self, now: Time, adjust: &AdjustTenant) -> Answer {
        let (policy, secret) = (self.policies.settings(), self.accounts.secret());
        let keying = Keying {
            secret,
            rules: self.rules,
        };
        if !self.books.adjustments.is_new(keying, adjust)? {
            return Ok(TenantOutcome::Adjusted { is_new: false });
        }
        let caller = self.accounts.caller(policy, &adjust.tenant, &adjust.labels);
        self.accounts.adjust(now, caller, adjust)?;
        if let Some(transfer) = adjust.transfer {
            let bill = Bill::without_prices(policy, &adjust.labels);
            self.book(now, Entry::of_transfer(&adjust.tenant, &bill, transfer));
        }
        self.books.adjustments.remember(now, keying, adjust);
        Ok(TenantOutcome::Adjusted { is_new: true })
    }

    pub(crate) fn reset_limit(&mut self, now: Time, name: &LimitName) -> Answer {
        let policy = self.policies.settings();
        match policy
            .limits
            .iter()
            .enumerate()
            .find(|(_, it)| it.name == *name)
        {
            Some((position, limit)) if limit.enforced_by == EnforcedBy::Us => {
                self.meters.forget_use(position, policy);
            }
            Some(_) => return Err(TenantRefusal::NotResettable(name.clone())),
            None => (self.accounts.reset_limit(now, policy, name))
                .ok_or_else(|| TenantRefusal::LimitUnknown(name.clone()))??,
        }
        self.fair_queue.returns_mut().starts_changed();
        Ok(TenantOutcome::Reset)
    }

    pub(crate) fn note_deliveries(&mut self, now: Time, notices: &[NoticeKey]) {
        for notice in notices {
            (self.accounts).note_delivery(now, self.policies.settings(), *notice);
        }
    }

    /// The bookings since the last call of this method.
    pub(crate) fn take_bookings(&mut self) -> Vec<Booking> {
        self.books.ledger.take_recent()
    }

    pub(crate) fn take_ledger(&mut self, now: Time, take: &TakeLedger) -> TakeOutcome {
        self.books.ledger.take(now, self.accounts.secret(), take)
    }

    /// Remembers a deleted target for a while longer if money in it is not taken, not booked, or may be corrected. True if it does.
    pub(crate) fn keep_for_ledger(&mut self, now: Time) -> bool {
        let is_owed = || self.grants.all_debits().any(|it| it.bill.is_some());
        self.books.keep(now, is_owed)
    }

    /// Tells the target's fixed windows the calendar that was proposed at the time `at`.
    pub(crate) fn set_calendar(&mut self, now: Time, at: Time, calendar: &Calendar) {
        self.accounts.set_calendar(now, at, calendar);
        self.balance(now);
    }

    /// Notes that the log had no entry `from` then until `now`.
    pub(crate) fn note_gap(&mut self, from: Time, now: Time) {
        self.accounts.note_gap(from, now);
    }
}
