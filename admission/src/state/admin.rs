//! Applies the operations of operators.

use super::State;
use crate::limits::{CALENDAR_EVERY, LEDGER_PAGE_MAX, TARGETS_MAX};
use crate::types::time::Time;
use crate::{
    AdminOperation, AdminOutcome, DeletePolicy, PolicyOutcome, PutPolicy, Refusal, TargetName,
};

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
            AdminOperation::UpdateTenant(update) => {
                let now = Time::from(self.now);
                Ok(AdminOutcome::Tenant(
                    self.with_policy(&update.target)?.update_tenant(now, update),
                ))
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
        if self.targets.get(&put.target).is_none() && self.targets.len() >= TARGETS_MAX {
            return PolicyOutcome::Full;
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
        target.put(now, secret, put.policy.clone(), &put.principal);
        // Without any fixed window, leaders propose no calendars, and the last one may be far off by now.
        let is_recent = |(at, _): &&(Time, _)| now.since(*at) <= 2 * CALENDAR_EVERY;
        if let Some((at, calendar)) = self.calendar.as_ref().filter(is_recent) {
            target.set_calendar(now, *at, calendar);
        }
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
