//! Applies the operations that nodes send on behalf of the cluster.

use super::State;
use crate::limits::{NOTICES_PER_OPERATION_MAX, TICK_SWEEPS_MAX};
use crate::types::time::Time;
use crate::{Calendar, Refusal, Renew, RenewOutcome, Rules, SystemOperation, SystemOutcome};

impl State {
    pub(super) fn apply_system(
        &mut self,
        operation: &SystemOperation,
    ) -> Result<SystemOutcome, Refusal> {
        if !self.rules.includes(operation.rules_needed()) {
            return Err(Refusal::RulesTooOld);
        }
        match operation {
            SystemOperation::Seed(secret) => {
                self.secret.get_or_insert(u128::from_le_bytes(*secret));
                Ok(SystemOutcome::Seeded)
            }
            SystemOperation::Upgrade(rules) => {
                self.upgrade(*rules);
                Ok(SystemOutcome::Upgraded)
            }
            SystemOperation::Calendar(calendar) => {
                self.set_calendar(calendar).map(|()| SystemOutcome::Noted)
            }
            SystemOperation::Tick => {
                self.tick();
                Ok(SystemOutcome::Noted)
            }
            SystemOperation::Delivered(it) if it.notices.len() > NOTICES_PER_OPERATION_MAX => {
                Err(Refusal::Malformed {
                    field: "notices",
                    rule: "must be at most 256",
                })
            }
            SystemOperation::Delivered(it) => {
                let now = Time::from(self.now);
                (self.with_policy(&it.target)?).note_deliveries(now, &it.notices);
                Ok(SystemOutcome::Noted)
            }
            SystemOperation::UnwakeInherited(it) => {
                self.sweep(&it.target);
                let now = Time::from(self.now);
                (self.with_policy(&it.target)?).unwake_inherited(now, it.until.into());
                Ok(SystemOutcome::Noted)
            }
            SystemOperation::Renew(renew) => self.extend_loan(renew).map(SystemOutcome::Renew),
        }
    }

    /// Sweeps the targets in which the passing of time alone frees a slot or books a call.
    fn tick(&mut self) {
        let (now, books) = (Time::from(self.now), self.rules.corrects_bookings());
        let concerned = self.targets.iter().filter_map(|(name, target)| {
            let is_due = books && target.next_booking_at().is_some_and(|at| at <= now);
            let rounds = if is_due { TICK_SWEEPS_MAX } else { 1 };
            (is_due || target.accounts().has_leases()).then(|| (name.clone(), rounds))
        });
        for (name, rounds) in Vec::from_iter(concerned) {
            (0..rounds).any(|_| self.sweep(&name));
        }
    }

    /// Takes time in proportion to the number of tenants, once.
    fn upgrade(&mut self, rules: Rules) {
        if !self.rules.includes(rules) {
            self.rules = rules;
            let (now, secret) = (Time::from(self.now), self.secret());
            (self.targets).change_each(|target| target.upgrade(now, secret, rules));
        }
    }

    fn set_calendar(&mut self, calendar: &Calendar) -> Result<(), Refusal> {
        if let Some((field, rule)) = calendar.violation() {
            return Err(Refusal::Malformed { field, rule });
        }
        let now = Time::from(self.now);
        let mut calendar = calendar.clone();
        calendar.ends_downtime &= self.rules.sells_credit();
        self.targets.change_where(
            |target| target.accounts().needs_calendar(),
            |target| target.set_calendar(now, now, &calendar),
        );
        // New policies get this calendar too, for which no downtime ends.
        calendar.ends_downtime = false;
        self.calendar = Some((now, calendar));
        Ok(())
    }

    fn extend_loan(&mut self, renew: &Renew) -> Result<RenewOutcome, Refusal> {
        self.sweep(&renew.target);
        if let Some((field, rule)) = renew.violation() {
            return Err(Refusal::Malformed { field, rule });
        }
        let now = Time::from(self.now);
        Ok(self.with_policy(&renew.target)?.extend_loan(now, renew))
    }
}
