//! Applies the operations of operators.

use super::State;
use crate::accounts::Accounts;
use crate::gate::Target;
use crate::limits::{CALENDAR_EVERY, CALENDAR_ZONES_MAX, LEDGER_PAGE_MAX, TARGETS_MAX};
use crate::types::time::Time;
use crate::{
    AdminOperation, AdminOutcome, CalendarPeriod, DeletePolicy, Policy, PolicyOutcome, PutPolicy,
    Refusal, TargetName, TenantOutcome, TenantRefusal, TenantTable, UpdateTenant,
};

fn check(violation: Option<(&'static str, &'static str)>) -> Result<(), Refusal> {
    violation.map_or(Ok(()), |(field, rule)| {
        Err(Refusal::Malformed { field, rule })
    })
}

impl State {
    pub(super) fn apply_admin(
        &mut self,
        operation: &AdminOperation,
    ) -> Result<AdminOutcome, Refusal> {
        if !self.rules.includes(operation.rules_needed()) {
            return Err(Refusal::RulesTooOld);
        }
        self.sweep(operation.target());
        match operation {
            AdminOperation::PutPolicy(put) => Ok(AdminOutcome::Policy(self.put_policy(put))),
            AdminOperation::DeletePolicy(delete) => {
                self.delete_policy(delete).map(AdminOutcome::Policy)
            }
            AdminOperation::UpdateTenant(update) => self.update_tenant(update),
            AdminOperation::AdjustTenant(adjust) => {
                check(adjust.violation())?;
                self.change_accounts(&adjust.target, |it, now| it.adjust_tenant(now, adjust))
            }
            AdminOperation::WalkTenant(walk) => {
                self.change_accounts(&walk.target, |it, now| it.walk_tenant(now, walk))
            }
            AdminOperation::ResetLimit(reset) => {
                self.change_accounts(&reset.target, |it, now| it.reset_limit(now, &reset.limit))
            }
            AdminOperation::TakeLedger(take) if take.rows.len() > LEDGER_PAGE_MAX => {
                Err(Refusal::Malformed {
                    field: "rows",
                    rule: "must be at most 1000",
                })
            }
            AdminOperation::TakeLedger(take) => {
                let target = self
                    .targets
                    .get_mut(&take.target)
                    .ok_or(Refusal::TargetUnknown)?;
                Ok(AdminOutcome::Taken(
                    target.take_ledger(self.now.into(), take),
                ))
            }
            AdminOperation::Resume(target) => {
                let now = Time::from(self.now);
                let target = self.with_policy(target)?;
                let held_for = target.resume(now);
                // Calls that a hold has blocked can be woken only once they are eligible.
                target.balance(now);
                Ok(AdminOutcome::Resumed { held_for })
            }
        }
    }

    fn update_tenant(&mut self, update: &UpdateTenant) -> Result<AdminOutcome, Refusal> {
        check(update.violation())?;
        let periods = self
            .targets
            .get(&update.target)
            .zip(update.billing_day.flatten());
        let periods = periods.map(|(it, day)| {
            it.accounts()
                .calendar_periods(it.policies().settings(), Some(day))
        });
        let has_room = self.has_room_for(periods.unwrap_or_default());
        self.change_accounts(&update.target, |target, now| match has_room {
            true => target.update_tenant(now, update),
            false => Err(TenantRefusal::Full(TenantTable::Periods)),
        })
    }

    /// Changes the accounts of a target with a policy, and lets the calls go on that then fit.
    fn change_accounts(
        &mut self,
        name: &TargetName,
        change: impl FnOnce(&mut Target, Time) -> Result<TenantOutcome, TenantRefusal>,
    ) -> Result<AdminOutcome, Refusal> {
        let now = Time::from(self.now);
        let target = self.with_policy(name)?;
        let outcome = change(target, now).unwrap_or_else(TenantOutcome::Refused);
        target.balance(now);
        let bookings = target.take_bookings();
        self.booked.extend(name, bookings);
        Ok(AdminOutcome::Tenant(outcome))
    }

    /// True if a calendar can have these periods beside those that the shard needs already. Linear in the number of
    /// targets if the last calendar lacks any of them.
    fn has_room_for(&self, periods: Vec<CalendarPeriod>) -> bool {
        let is_known =
            |it| (self.calendar.as_ref()).is_some_and(|(_, last)| last.ends.contains_key(it));
        if !self.rules.sells_credit() || periods.iter().all(is_known) {
            return true;
        }
        let mut all = self.calendar_periods().unwrap_or_default();
        all.extend(periods);
        all.len() <= CALENDAR_ZONES_MAX
    }

    /// Why a valid policy cannot replace that of its target, if it cannot.
    fn obstacle(&self, put: &PutPolicy) -> Option<PolicyOutcome> {
        let target = self.targets.get(&put.target);
        if target.is_none() && self.targets.len() >= TARGETS_MAX {
            return Some(PolicyOutcome::Full);
        }
        let lost = self.lost_credit(&put.target, &put.policy);
        if let Some(limit) = lost.filter(|_| !put.drop_credit) {
            return Some(PolicyOutcome::HasCredit(limit));
        }
        let new = Accounts::default();
        let periods = target
            .map_or(&new, Target::accounts)
            .calendar_periods(&put.policy, None);
        (!self.has_room_for(periods)).then_some(PolicyOutcome::PeriodsFull)
    }

    fn put_policy(&mut self, put: &PutPolicy) -> PolicyOutcome {
        if let Some(violation) = put.policy.violations().first() {
            let violation = format!("{}: {}", violation.field, violation.description);
            return PolicyOutcome::Invalid { violation };
        }
        let now = Time::from(self.now);
        let in_force = self.version_in_force(&put.target);
        if put
            .expected_version
            .is_some_and(|expected| expected != in_force)
        {
            return PolicyOutcome::Conflict { version: in_force };
        }
        if let Some(outcome) = self.obstacle(put) {
            return outcome;
        }
        let secret = self.secret();
        let target = self.targets.get_or_insert(&put.target, self.rules);
        if target.policies().in_force() == Some(&put.policy) {
            return PolicyOutcome::Put {
                version: target.policies().version(),
                changed: false,
            };
        }
        self.deleted.retain(|(_, name)| *name != put.target);
        // Without any fixed window, leaders propose no calendars, and the last one may be far off by now.
        let calendar = self.calendar.as_ref().map(|(at, calendar)| (*at, calendar));
        let calendar = calendar.filter(|(at, _)| now.since(*at) <= 2 * CALENDAR_EVERY);
        target.put(now, secret, put.policy.clone(), &put.principal, calendar);
        PolicyOutcome::Put {
            version: target.policies().version(),
            changed: true,
        }
    }

    fn delete_policy(&mut self, delete: &DeletePolicy) -> Result<PolicyOutcome, Refusal> {
        let now = Time::from(self.now);
        let in_force = self.version_in_force(&delete.target);
        if in_force == 0 {
            return Err(Refusal::TargetUnknown);
        }
        if delete
            .expected_version
            .is_some_and(|expected| expected != in_force)
        {
            return Ok(PolicyOutcome::Conflict { version: in_force });
        }
        let lost = self.lost_credit(&delete.target, &Policy::default());
        if let Some(limit) = lost.filter(|_| !delete.drop_credit) {
            return Ok(PolicyOutcome::HasCredit(limit));
        }
        if let Some(target) = self.targets.get_mut(&delete.target) {
            target.delete(now);
            self.deleted
                .insert((target.counts_until(), delete.target.clone()));
        }
        Ok(PolicyOutcome::Deleted)
    }

    /// Version of the policy in force, 0 if none.
    fn version_in_force(&self, name: &TargetName) -> u64 {
        let target = self.targets.get(name).filter(|target| target.has_policy());
        target.map_or(0, |target| target.policies().version())
    }
}
