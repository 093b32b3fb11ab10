//! Expires use, late callers, grants and remembered ids, and keeps their number bounded.

use super::Target;
use crate::GrantId;
use crate::collections::by_tenant::Capacity;
use crate::grants::{Expiry, Grant};
use crate::invariant::Certain;
use crate::limits::{IDS_PER_TARGET_MAX, SWEEP_PER_OPERATION_MAX};
use crate::queue::Ending;
use crate::types::time::Time;
use crate::types::units::Share;

impl Target {
    /// Expires what is over at `now`: at most a bounded number of records of each kind, so that no operation
    /// pays for a long time without traffic. True if none are left.
    pub(crate) fn sweep(&mut self, now: Time) -> bool {
        self.meters.expire(now);
        if self.loans.have_changed(now) {
            self.count_loans(now);
        }
        let none_due = (0..SWEEP_PER_OPERATION_MAX).any(|_| !self.check_next_caller(now));
        let none_ended = self.forget_ended(now, SWEEP_PER_OPERATION_MAX) < SWEEP_PER_OPERATION_MAX;
        let none_over = (0..SWEEP_PER_OPERATION_MAX).any(|_| {
            let swept = [
                self.expire_next_grant(now),
                self.calls.forget_next(now),
                self.fair_queue.sweep_idle(now),
            ];
            swept == [false; 3]
        });
        self.sweep_accounts(now) && none_due && none_ended && none_over
    }

    /// Takes one step through the schedule of expiries, and returns false if nothing is due. The charge of an expired
    /// grant stays until it leaves the log.
    fn expire_next_grant(&mut self, now: Time) -> bool {
        let next = self.grants.next_expiry(now);
        if let Expiry::Of(id) = next {
            self.expire_grant(now, id);
        }
        !matches!(next, Expiry::None)
    }

    /// Ends a live grant that was never released.
    pub(super) fn expire_grant(&mut self, now: Time, id: GrantId) {
        if let Some(mut grant) = self
            .grants
            .expire(now, id)
            .certain("only live grants expire")
        {
            self.abandon(now, id, &mut grant);
            self.fair_queue
                .end_grant(now, grant.queue, Share::NONE, Ending::Over);
        }
    }

    /// Forgets up to `most` ended grants with their calls, and returns their number.
    fn forget_ended(&mut self, until: Time, most: usize) -> usize {
        let forgotten = self.grants.forget_ended(until, most);
        self.calls.forget_granted(&forgotten);
        forgotten.len()
    }

    /// Enforces the bound on remembered ids. The oldest that do not wait are forgotten; their charges stay in the logs.
    pub(super) fn enforce_id_bound(&mut self, now: Time) {
        while self.calls.len().max(self.grants.len()) > IDS_PER_TARGET_MAX {
            let progress = self.calls.forget_next(Time::MAX)
                || self.forget_oldest_ended()
                || self.forget_oldest_grant(now);
            if !progress {
                return;
            }
        }
        self.trim_schedules();
    }

    /// Forgets the oldest ended grant and its call. Returns false if no ended grant is remembered.
    fn forget_oldest_ended(&mut self) -> bool {
        let forgotten = self.grants.forget_oldest_ended();
        forgotten
            .map(|(key, id)| self.calls.forget_call_of(key, id))
            .is_some()
    }

    /// True if a live grant is kept in the reserve of a full table, since its tenant has few.
    fn is_spared(&self, grant: &Grant) -> bool {
        let len = self.calls.len().max(self.grants.len()).saturating_sub(1);
        let queue = self.fair_queue.tenant(grant.queue);
        let held = |most| queue.map_or(most, |it| self.fair_queue.grants_of(it.tenant(), most));
        self.rules.isolates_tenants() && Capacity(IDS_PER_TARGET_MAX).has_room(len, held)
    }

    /// Revokes the live grant that would expire first, and forgets its call. Returns false if no grant is live, or those
    /// of the oldest log entry are spared.
    fn forget_oldest_grant(&mut self, now: Time) -> bool {
        let mut next = self.grants.next_expiry(Time::MAX);
        if let Expiry::Of(_) = next {
            let Some(id) = self.grants.oldest_unless(|it| self.is_spared(it)) else {
                self.grants.postpone_expiry();
                return false;
            };
            next = Expiry::Of(id);
        }
        if let Expiry::Of(id) = next
            && let Some(mut grant) = self.grants.revoke(id).certain("only live grants expire")
        {
            self.abandon(now, id, &mut grant);
            self.fair_queue
                .end_grant(now, grant.queue, Share::NONE, Ending::Over);
            self.calls.forget_call_of(grant.admission, id);
        }
        !matches!(next, Expiry::None)
    }

    pub(super) fn trim_schedules(&mut self) {
        self.calls.trim_schedule();
        self.grants.trim_schedule();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::calls::AskId;
    use crate::estimate::Bounds;
    use crate::gate::Ask;
    use crate::limits::TENANT_MEMORY;
    use crate::queue::Member;
    use crate::{
        AdmitOutcome, DimensionName, EnforcedBy, GrantId, Limit, LimitName, Policy, Principal,
        Priority, PriorityName, Rules, TenantName,
    };

    #[test]
    fn a_tenant_is_idle_once_its_last_grant_is_forgotten() {
        let (priority, tenant) = (PriorityName::new("p1"), TenantName::new("a"));
        let (priority, tenant) = (priority.unwrap(), tenant.unwrap());
        let (name, dimension) = (LimitName::new("calls"), DimensionName::new("calls"));
        let limit = Limit {
            enforced_by: EnforcedBy::Us,
            ..Limit::new(name.unwrap(), dimension.unwrap(), 10, 1_000_000)
        };
        let policy = Policy {
            limits: vec![limit],
            priorities: vec![Priority::new(priority.clone(), 1)],
            ..Policy::default()
        };
        // Newer rules spare the grants of such a small tenant.
        let mut target = Target::new(Rules::V4);
        target.put(
            Time::ZERO,
            0,
            policy,
            &Principal::new("admin").unwrap(),
            None,
        );
        let cost = std::array::from_fn(|index| u64::from(index == 0));
        let ask = Ask {
            id: AskId {
                key: 1,
                owner: Default::default(),
                attempt: 5,
                ask: 1,
            },
            member: Member {
                queue: 2,
                rank: target.fair_queue.rank_of(&priority).unwrap(),
                tenant: &tenant,
                priority: &priority,
            },
            body: 4,
            bounds: Bounds {
                lower: cost,
                upper: cost,
            },
            is_guess: false,
            is_for_many: false,
            deadline: None,
            wake: false,
            window: None,
            calls: 0,
            scoped: None,
            needs_answer: true,
            sends_heartbeats: false,
            confined_cost: None,
        };
        let id = GrantId {
            index: 1,
            offset: 0,
        };
        assert!(matches!(
            target.ask(Time::ZERO, id, &ask, None),
            AdmitOutcome::Admitted(_)
        ));
        assert!(!target.fair_queue.sweep_idle(Time::MAX));
        target.forget_oldest_grant(Time::ZERO.after(7));
        assert!(
            !target
                .fair_queue
                .sweep_idle(Time::ZERO.after(6 + TENANT_MEMORY))
        );
        assert!(
            target
                .fair_queue
                .sweep_idle(Time::ZERO.after(7 + TENANT_MEMORY))
        );
    }
}
