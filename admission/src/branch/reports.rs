//! Calls that started alone, until the leader has charged them.

use crate::limits::{RENEWAL_WINDOW, REPORTS_AT_ONCE_MAX, UNREPORTED_MAX, UNREPORTED_MEMORY};
use crate::types::time::Time;
use crate::{
    Admit, Admitted, Amounts, BranchId, GrantId, Labels, Micros, Policy, Principal, PriorityName,
    Report, TargetName, TenantName,
};
use std::collections::BTreeMap;

#[derive(Debug)]
pub(super) struct Reports {
    branch: BranchId,
    /// Number of operations decided alone, over all outages.
    decided: u64,
    /// Oldest first.
    calls: BTreeMap<GrantId, AloneCall>,
}

#[derive(Debug)]
struct AloneCall {
    tenant: TenantName,
    principal: Principal,
    priority: PriorityName,
    labels: Labels,
    units: Amounts,
    /// The end of the call's reply window.
    sent_by: Time,
    /// When the call is reported next.
    due: Time,
}

impl Reports {
    pub(super) fn new(branch: BranchId) -> Reports {
        Reports {
            branch,
            decided: 0,
            calls: BTreeMap::new(),
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.calls.is_empty()
    }

    pub(super) fn is_full(&self) -> bool {
        self.calls.len() >= UNREPORTED_MAX
    }

    /// A log index for the next operation, so that no two grants of the branch have the same id.
    pub(super) fn next_index(&mut self) -> u64 {
        self.decided = self.decided.saturating_add(1);
        self.decided
    }

    /// No effect for a grant that is given again.
    pub(super) fn add(&mut self, now: Time, admit: &Admit, admitted: &Admitted) {
        let Some(grant) = admitted.grant else { return };
        let sent_by = now.after(admitted.start_in).after(admitted.reply_window);
        self.calls.entry(grant).or_insert_with(|| AloneCall {
            tenant: admit.tenant.clone(),
            principal: admit.principal.clone(),
            priority: admit.priority.clone(),
            labels: admit.labels.clone(),
            units: admitted.charged.clone(),
            sent_by,
            // An age cannot be negative.
            due: sent_by,
        });
    }

    /// Replaces what a call is reported to have used.
    pub(super) fn correct(&mut self, grant: GrantId, used: impl FnOnce(&Amounts) -> Amounts) {
        if let Some(call) = self.calls.get_mut(&grant) {
            call.units = used(&call.units);
        }
    }

    pub(super) fn remove(&mut self, grant: GrantId) {
        self.calls.remove(&grant);
    }

    /// Drops calls that are too old, or all that no longer count if there is no room.
    pub(super) fn expire(&mut self, now: Time, counts_for: Micros) {
        let memory = if self.is_full() {
            counts_for
        } else {
            UNREPORTED_MEMORY.max(counts_for)
        };
        while let Some(oldest) = self.calls.first_entry()
            && oldest.get().sent_by.after(memory) <= now
        {
            oldest.remove();
        }
    }

    /// The reports to send now: those among the oldest [`REPORTS_AT_ONCE_MAX`] that are not already under way.
    pub(super) fn due(
        &mut self,
        now: Time,
        target: &TargetName,
        policy: &Policy,
    ) -> Vec<(GrantId, Report)> {
        let BranchId { node, start } = self.branch;
        let oldest = self.calls.iter_mut().take(REPORTS_AT_ONCE_MAX);
        let report = |(grant, call): (&GrantId, &mut AloneCall)| {
            call.due = now.after(RENEWAL_WINDOW);
            // A call counts even if its priority was removed meanwhile.
            let known = policy.priorities.iter().find(|it| it.name == call.priority);
            let priority = known.or(policy.priorities.last());
            // Not the call's own id. The leader may have a grant for that whose answer was lost, and would count the
            // call from that earlier time.
            let id = format!("alone/{node}/{start}/{}", grant.index);
            let report = Report {
                target: target.clone(),
                tenant: call.tenant.clone(),
                principal: call.principal.clone(),
                priority: priority.map_or(&call.priority, |it| &it.name).clone(),
                admission_id: id.into_bytes().into(),
                attempt: 1,
                actual: call.units.clone(),
                age: now.since(call.sent_by),
                labels: call.labels.clone(),
                outcome: crate::CallOutcome::Ok,
                cost: Amounts::default(),
                cost_max: Amounts::default(),
                billing: crate::Billing::default(),
            };
            (*grant, report)
        };
        oldest
            .filter(|(_, call)| call.due <= now)
            .map(report)
            .collect()
    }
}
