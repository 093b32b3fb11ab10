//! What a branch has seen of each tenant and priority: which calls wait at the leader, and what the leader charges.
//!
//! No cap depends on it. Beyond [`BRANCH_RECORDS_MAX`], estimated calls of further tenants ask the leader, and a call
//! may overtake others of its tenant.

use crate::limits::{BRANCH_IDLE, BRANCH_RECORDS_MAX, WAKE_GRACE};
use crate::types::time::Time;
use crate::{Admit, AdmitOutcome, Amounts, PriorityName, Rejected, TenantName};
use std::collections::BTreeMap;

/// Deferred calls by their ids, and when their callers are overdue.
type Waiting = BTreeMap<Box<[u8]>, Time>;

#[derive(Debug, Default)]
pub(super) struct Tenants {
    waiting: BTreeMap<TenantName, BTreeMap<PriorityName, Waiting>>,
    /// Number of calls in `waiting`.
    calls: usize,
    /// The last estimate, and when it came.
    charges: BTreeMap<(TenantName, PriorityName), (Time, Amounts)>,
}

impl Tenants {
    pub(super) fn last_charge(&self, admit: &Admit) -> Option<&Amounts> {
        self.charges.get(&key(admit)).map(|(_, charge)| charge)
    }

    /// True if a call of this tenant and priority waits.
    pub(super) fn waits(&self, now: Time, admit: &Admit) -> bool {
        let calls = self
            .waiting
            .get(&admit.tenant)
            .and_then(|it| it.get(&admit.priority));
        calls.is_some_and(|calls| calls.values().any(|overdue| now < *overdue))
    }

    pub(super) fn answered(&mut self, now: Time, admit: &Admit, outcome: &AdmitOutcome) {
        if let AdmitOutcome::Rejected(Rejected::Stale | Rejected::IdConflict) = outcome {
            return;
        }
        self.stop_waiting(&admit.tenant, &admit.admission_id);
        match outcome {
            AdmitOutcome::Admitted(grant) => self.charged(now, admit, &grant.charged),
            AdmitOutcome::Deferred(deferred) if self.calls < BRANCH_RECORDS_MAX => {
                let priorities = self.waiting.entry(admit.tenant.clone()).or_default();
                let calls = priorities.entry(admit.priority.clone()).or_default();
                let overdue = now.after(deferred.retry_in).after(WAKE_GRACE);
                calls.insert(admit.admission_id.clone(), overdue);
                self.calls = self.calls.saturating_add(1);
            }
            AdmitOutcome::Deferred(_) | AdmitOutcome::Rejected(_) => {}
        }
    }

    pub(super) fn charged(&mut self, now: Time, admit: &Admit, charge: &Amounts) {
        let has_room = self.charges.len() < BRANCH_RECORDS_MAX || self.last_charge(admit).is_some();
        if has_room && !admit.cost_max.is_empty() {
            self.charges.insert(key(admit), (now, charge.clone()));
        }
    }

    pub(super) fn stop_waiting(&mut self, tenant: &TenantName, id: &[u8]) {
        if let Some(priorities) = self.waiting.get_mut(tenant)
            && priorities
                .values_mut()
                .any(|calls| calls.remove(id).is_some())
        {
            self.calls = self.calls.saturating_sub(1);
        }
    }

    /// Forgets overdue callers and old estimates.
    pub(super) fn expire(&mut self, now: Time) {
        self.charges
            .retain(|_, (at, _)| now < at.after(BRANCH_IDLE));
        self.calls = 0;
        self.waiting.retain(|_, priorities| {
            priorities.retain(|_, calls| {
                calls.retain(|_, overdue| now < *overdue);
                self.calls = self.calls.saturating_add(calls.len());
                !calls.is_empty()
            });
            !priorities.is_empty()
        });
    }
}

fn key(admit: &Admit) -> (TenantName, PriorityName) {
    (admit.tenant.clone(), admit.priority.clone())
}
