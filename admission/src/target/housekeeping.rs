//! Expires use, late callers, grants and remembered ids.

use super::class::NO_CLASS;
use super::{
    Admission, AdmissionKey, AdmissionState, Grant, GrantRecord, QueueKey, Target, Ticket,
};
use crate::GrantId;
use crate::limits::{
    IDLE_TENANTS_MAX, IDS_PER_TARGET_MAX, RELEASED_MEMORY, SWEEP_PER_OPERATION_MAX, TENANT_MEMORY,
};

impl Target {
    /// Expires what is over at `now`: at most a bounded number of records of each kind, so that no operation
    /// pays for a long time without traffic. True if none are left.
    pub(crate) fn sweep(&mut self, now: u64) -> bool {
        for meter in self.charged_meters() {
            if let Some(window) = &mut meter.window {
                window.expire(now);
            }
        }
        if self.retired.iter().any(|retired| retired.until <= now) {
            self.retired.retain(|retired| retired.until > now);
        }
        let none_due = (0..SWEEP_PER_OPERATION_MAX).any(|_| !self.sweep_due(now));
        let none_ended = self.sweep_ended(now) < SWEEP_PER_OPERATION_MAX;
        let none_over = (0..SWEEP_PER_OPERATION_MAX).any(|_| {
            let swept = [
                self.sweep_expiring(now),
                self.sweep_forgetting(now),
                self.sweep_idle(now),
            ];
            swept == [false; 3]
        });
        none_due && none_ended && none_over
    }

    /// Checks the first caller in `due`. If it is late, its ticket first lapses and leaves the line; the
    /// second time it is dropped. If its time was postponed, the entry is updated.
    fn sweep_due(&mut self, now: u64) -> bool {
        let (lapse, expire) = (self.lapse(), self.expire());
        let until = now.checked_sub(lapse);
        let Some(key) = until.and_then(|until| self.due.pop_until(until)) else {
            return false;
        };
        let Some(admission) = self.admissions.get_mut(key) else {
            return true;
        };
        let AdmissionState::Waiting(ticket) = &mut admission.state else {
            return true;
        };
        let late = ticket.due.saturating_add(lapse) <= now;
        if late && ticket.lapsed {
            self.drop_ticket(now, key);
            return true;
        }
        if late {
            ticket.lapsed = true;
            ticket.due = now.saturating_add(expire);
        }
        ticket.due_key = ticket.due;
        self.due.insert(ticket, key);
        if late {
            let (queue, ticket) = (admission.queue, ticket.clone());
            if let Some(class) = self.queues.get(queue).map(|queue| queue.class) {
                self.leave_line(class, &ticket);
            }
        }
        true
    }

    /// Schedules a new grant to expire, and returns the time. All grants of a log entry have the same, unless the
    /// policy changes between them.
    pub(crate) fn expire_later(&mut self, now: u64, id: GrantId) -> u64 {
        let expires = now.saturating_add(self.grant_memory());
        let entry = (expires, id.index);
        if self.expiring.back() != Some(&entry) {
            self.expiring.push_back(entry);
        }
        expires
    }

    /// Expires one grant. Its charge stays until it leaves the log.
    fn sweep_expiring(&mut self, now: u64) -> bool {
        let Some(&(at, index)) = self.expiring.front() else {
            return false;
        };
        if at > now {
            return false;
        }
        let over = |(id, grant): (GrantId, &Grant)| (grant.expires <= now).then_some(id);
        let expired = self.grants.live_of(index).find_map(over);
        match expired {
            Some(id) => self.expire_grant(now, id),
            None => self.postpone_expiry(),
        }
        true
    }

    /// Moves the first log entry of `expiring` to its end, if it still has live grants.
    fn postpone_expiry(&mut self) {
        let Some((_, index)) = self.expiring.pop_front() else {
            return;
        };
        let live = self.grants.live_of(index);
        if let Some(expires) = live.map(|(_, grant)| grant.expires).min() {
            self.expiring.push_back((expires, index));
        }
    }

    /// Forgets ended grants, and their admissions if those hold nothing else. Returns their number.
    ///
    /// Under load this is one for each new grant, and by then they are no longer in the CPU cache. Each step is a loop
    /// of its own, whose iterations are independent, so that the cache misses overlap.
    fn sweep_ended(&mut self, now: u64) -> usize {
        let over = |(at, _): &(u64, GrantId)| *at <= now;
        if !self.ended.front().is_some_and(over) {
            return 0;
        }
        let mut ended = Vec::with_capacity(SWEEP_PER_OPERATION_MAX);
        while ended.len() < SWEEP_PER_OPERATION_MAX && self.ended.front().is_some_and(over) {
            ended.extend(self.ended.pop_front().map(|(_, id)| id));
        }
        let mut grants = Vec::with_capacity(ended.len());
        self.grants
            .remove_many(&ended, |id, record| grants.push((id, record)));
        let keys = grants.into_iter();
        let keys = keys.map(|(id, record)| (self.end_of(now, record), id));
        let keys: Vec<_> = keys.collect();
        let admissions = keys.iter().map(|(key, _)| self.admissions.get(*key));
        let admissions: Vec<_> = admissions.collect();
        let held = keys.iter().zip(admissions);
        let held: Vec<_> = held
            .map(|((_, id), admission)| holds(admission, *id))
            .collect();
        for ((key, _), held) in keys.iter().zip(held) {
            if held {
                self.admissions.remove(*key);
            }
        }
        ended.len()
    }

    fn forget_grant(&mut self, now: u64, id: GrantId) {
        let Some(record) = self.grants.remove(id) else {
            return;
        };
        let key = self.end_of(now, record);
        if holds(self.admissions.get(key), id) {
            self.admissions.remove(key);
        }
    }

    /// The admission of a grant whose record was removed. If the grant was live, it no longer counts.
    fn end_of(&mut self, now: u64, record: GrantRecord) -> AdmissionKey {
        match record {
            GrantRecord::Live(grant) => {
                self.live_grants = self.live_grants.saturating_sub(1);
                if let Some(queue) = self.queues.get_mut(grant.queue) {
                    queue.grants = queue.grants.saturating_sub(1);
                }
                self.mark_idle(now, grant.queue);
                grant.admission
            }
            GrantRecord::Ended { admission, .. } => admission,
        }
    }

    fn sweep_forgetting(&mut self, now: u64) -> bool {
        let Some(&(at, key)) = self.forgetting.front() else {
            return false;
        };
        if at > now {
            return false;
        }
        self.forgetting.pop_front();
        self.forget_admission(at, key);
        true
    }

    /// Forgets an admission unless it became active, or its memory was extended, after it was queued for
    /// `forget_at`.
    fn forget_admission(&mut self, forget_at: u64, key: AdmissionKey) {
        let Some(admission) = self.admissions.get(key) else {
            return;
        };
        let empty = matches!(
            admission.state,
            AdmissionState::Inactive | AdmissionState::Reported
        );
        if empty && admission.forget_at == forget_at {
            self.admissions.remove(key);
        }
    }

    /// Checks one idle tenant. It is forgotten if a new tenant would get the same start tag; otherwise it is
    /// queued again.
    fn sweep_idle(&mut self, now: u64) -> bool {
        let Some(&(since, key)) = self.idle.front() else {
            return false;
        };
        let surplus = self.idle.len() > IDLE_TENANTS_MAX;
        if !surplus && since.saturating_add(TENANT_MEMORY) > now {
            return false;
        }
        self.idle.pop_front();
        let Some(queue) = self.queues.get_mut(key) else {
            return true;
        };
        if !queue.is_idle() {
            queue.listed = false;
            return true;
        }
        let (idle_since, class, finish) = (queue.idle_since, queue.class, queue.finish);
        let rested = idle_since.saturating_add(TENANT_MEMORY) <= now
            && (class == NO_CLASS || self.next_tag(class, finish) != finish);
        if rested || surplus {
            self.queues.remove(key);
        } else {
            // Queued as if idle since now, to keep the queue sorted.
            self.idle.push_back((now, key));
        }
        true
    }

    /// Adds a queue to the idle ones if it has neither tickets nor grants.
    pub(crate) fn mark_idle(&mut self, now: u64, key: QueueKey) {
        let Some(queue) = self.queues.get_mut(key) else {
            return;
        };
        if !queue.is_idle() {
            return;
        }
        queue.idle_since = now;
        if !queue.listed {
            queue.listed = true;
            self.idle.push_back((now, key));
        }
    }

    /// Enforces the bound on remembered ids. The oldest that do not wait are forgotten; their charges stay in
    /// the logs.
    pub(crate) fn enforce_id_bound(&mut self, now: u64) {
        while self.admissions.len().max(self.grants.len()) > IDS_PER_TARGET_MAX {
            if let Some((at, key)) = self.forgetting.pop_front() {
                self.forget_admission(at, key);
            } else if let Some((_, id)) = self.ended.pop_front() {
                self.forget_grant(now, id);
            } else if let Some(&(_, index)) = self.expiring.front() {
                let oldest = self.grants.live_of(index).map(|(id, _)| id).next();
                match oldest {
                    Some(id) => self.forget_grant(now, id),
                    None => self.postpone_expiry(),
                }
            } else {
                return;
            }
        }
        self.enforce_queue_bounds();
    }

    /// Enforces the bounds on the expiry queues. Cancelled admissions and ended grants leave entries behind
    /// until their time comes.
    fn enforce_queue_bounds(&mut self) {
        if self.forgetting.len() > IDS_PER_TARGET_MAX
            && let Some((at, key)) = self.forgetting.pop_front()
        {
            self.forget_admission(at, key);
        }
        // The grant of a very long call stays live and moves to the end of the queue, so one that is never
        // released may expire late, by up to the lifetime of a grant. Checking two entries per new grant
        // keeps the queue below twice the largest number of live grants.
        for _ in 0..2 {
            if self.expiring.len() <= IDS_PER_TARGET_MAX {
                break;
            }
            self.postpone_expiry();
        }
    }

    /// Gives an admission a ticket, and puts it in line unless it lapsed.
    pub(crate) fn add_ticket(&mut self, key: AdmissionKey, class: usize, ticket: Ticket) {
        let Some(admission) = self.admissions.get_mut(key) else {
            return;
        };
        let queue = admission.queue;
        self.due.insert(&ticket, key);
        admission.state = AdmissionState::Waiting(Box::new(ticket.clone()));
        self.tickets = self.tickets.saturating_add(1);
        if let Some(queue) = self.queues.get_mut(queue) {
            queue.tickets = queue.tickets.saturating_add(1);
        }
        if !ticket.lapsed {
            self.enter_line(class, &ticket);
        }
    }

    /// Sets a later time at which a caller is due back.
    pub(crate) fn postpone_due(&mut self, key: AdmissionKey, due: u64) {
        let Some(admission) = self.admissions.get_mut(key) else {
            return;
        };
        if let AdmissionState::Waiting(ticket) = &mut admission.state {
            ticket.due = due;
        }
    }

    /// Sets an earlier time at which a caller is due back.
    pub(crate) fn bring_due_forward(&mut self, key: AdmissionKey, due: u64) {
        let Some(admission) = self.admissions.get_mut(key) else {
            return;
        };
        if let AdmissionState::Waiting(ticket) = &mut admission.state {
            ticket.due = due;
            if ticket.due_key > due {
                self.due.remove(ticket);
                ticket.due_key = due;
                self.due.insert(ticket, key);
            }
        }
    }

    /// Gives an admission a grant instead of its ticket, if it has one.
    pub(crate) fn hold_grant(&mut self, key: AdmissionKey, id: GrantId) {
        let Some(admission) = self.admissions.get_mut(key) else {
            return;
        };
        let queue = admission.queue;
        let held = std::mem::replace(&mut admission.state, AdmissionState::Granted(id));
        if let AdmissionState::Waiting(ticket) = held {
            self.end_ticket(queue, &ticket);
        }
    }

    /// Removes an admission's ticket, if it has one.
    pub(crate) fn take_ticket(&mut self, key: AdmissionKey) -> Option<(QueueKey, Box<Ticket>)> {
        let admission = self.admissions.get_mut(key)?;
        if !matches!(admission.state, AdmissionState::Waiting(_)) {
            return None;
        }
        let queue = admission.queue;
        let held = std::mem::replace(&mut admission.state, AdmissionState::Inactive);
        let AdmissionState::Waiting(ticket) = held else {
            return None;
        };
        self.end_ticket(queue, &ticket);
        Some((queue, ticket))
    }

    /// Removes a ticket that its admission no longer holds from everything that refers to it.
    fn end_ticket(&mut self, queue: QueueKey, ticket: &Ticket) {
        self.due.remove(ticket);
        self.tickets = self.tickets.saturating_sub(1);
        let mut class = NO_CLASS;
        if let Some(queue) = self.queues.get_mut(queue) {
            queue.tickets = queue.tickets.saturating_sub(1);
            class = queue.class;
        }
        if !ticket.lapsed {
            self.leave_line(class, ticket);
        }
    }

    /// Takes back what a ticket that leaves unserved has added to its tenant's finish tag. The tenant's other tickets
    /// keep their places.
    pub(crate) fn rewind_finish(&mut self, queue: QueueKey, ticket: &Ticket) {
        let Some(weight) = self.queues.get(queue).map(|queue| queue.weight) else {
            return;
        };
        let advance = self.tenant_advance(weight, ticket.share);
        if let Some(queue) = self.queues.get_mut(queue) {
            queue.finish = queue.finish.saturating_sub(advance);
        }
    }

    /// Drops an admission's ticket, if it has one.
    pub(crate) fn drop_ticket(&mut self, now: u64, key: AdmissionKey) {
        if let Some((queue, ticket)) = self.take_ticket(key) {
            self.rewind_finish(queue, &ticket);
            self.deactivate(now, key);
        }
    }

    /// Marks an admission as holding nothing, and schedules it to be forgotten.
    pub(crate) fn deactivate(&mut self, now: u64, key: AdmissionKey) {
        let Some(admission) = self.admissions.get_mut(key) else {
            return;
        };
        admission.state = AdmissionState::Inactive;
        let queue = admission.queue;
        self.forget_later(now, key);
        self.enforce_queue_bounds();
        self.mark_idle(now, queue);
    }

    /// Schedules an admission without ticket and live grant to be forgotten.
    pub(crate) fn forget_later(&mut self, now: u64, key: AdmissionKey) {
        let Some(admission) = self.admissions.get_mut(key) else {
            return;
        };
        admission.forget_at = now.saturating_add(RELEASED_MEMORY);
        self.forgetting.push_back((admission.forget_at, key));
    }
}

/// True if an admission holds a grant, live or ended.
fn holds(admission: Option<&Admission>, id: GrantId) -> bool {
    admission.is_some_and(|admission| admission.state == AdmissionState::Granted(id))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::target::{Ask, Bounds};
    use crate::{
        AdmitOutcome, DimensionName, EnforcedBy, InitialUse, Kind, Limit, LimitName, Policy,
        Principal, Priority, PriorityName, ProviderCounts, TenantName,
    };

    #[test]
    fn a_tenant_is_idle_once_its_last_grant_is_forgotten() {
        let (priority, tenant) = (PriorityName::new("p1"), TenantName::new("a"));
        let (priority, tenant) = (priority.unwrap(), tenant.unwrap());
        let limit = Limit {
            name: LimitName::new("calls").unwrap(),
            dimension: DimensionName::new("calls").unwrap(),
            cap: 10,
            per: 1_000_000,
            kind: Kind::Sliding,
            enforced_by: EnforcedBy::Us,
            burst: None,
            initial_use: InitialUse::Empty,
            provider_counts: ProviderCounts::Use,
        };
        let policy = Policy {
            limits: vec![limit],
            priorities: vec![Priority {
                name: priority.clone(),
                weight: 1,
            }],
            ..Policy::default()
        };
        let mut target = Target::without_policy();
        target.put(0, policy, &Principal::new("admin").unwrap());
        let mut cost = [0; crate::limits::DIMENSIONS_MAX];
        cost[0] = 1;
        let ask = Ask {
            key: 1,
            queue: 2,
            tenant: &tenant,
            priority: &priority,
            class: 0,
            owner: 3,
            body: 4,
            attempt: 5,
            ask: 1,
            bounds: Bounds {
                lower: cost,
                upper: cost,
            },
            deadline: None,
            wake: false,
        };
        let id = GrantId {
            index: 1,
            offset: 0,
        };
        assert!(matches!(target.ask(0, id, &ask), AdmitOutcome::Admitted(_)));
        assert_eq!(target.idle.front(), None);
        target.forget_grant(7, id);
        assert_eq!(target.idle.front(), Some(&(7, ask.queue)));
    }
}
