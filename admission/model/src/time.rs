//! Expiry of callers, grants and memory.

use super::{CallName, Grant, Has, ModelCall, QueueName, Record, Target, Ticket};
use weir_admission::{GrantId, Rules};

/// How long ended calls and grants are remembered: longer than clients retry.
const MEMORY: u64 = 15 * super::SECOND;
/// How long unreleased grants (at least) and idle tenants are remembered.
const LONG_MEMORY: u64 = 600 * super::SECOND;
/// A sweep checks at most this many records of each kind.
const CHECKS_PER_SWEEP: usize = 64;
/// So many log entries without live grants cause no compaction.
const STALE_EXPIRIES: usize = 8;

impl Target {
    pub(super) fn longest_period(&self) -> u64 {
        self.meters.iter().map(|m| m.period()).max().unwrap_or(0)
    }

    fn horizon(&self) -> u64 {
        self.policy.as_ref().map_or(30_000, |policy| policy.horizon)
    }

    /// Lateness after which a ticket lapses.
    pub(super) fn lapse(&self) -> u64 {
        4 * self.horizon()
    }

    /// How long a lapsed ticket is kept.
    pub(super) fn expire(&self) -> u64 {
        self.longest_period()
            .clamp(10 * super::SECOND, 120 * super::SECOND)
    }

    pub(super) fn grant_memory(&self) -> u64 {
        self.longest_period().max(LONG_MEMORY)
    }

    /// When the use of a deleted target has expired.
    pub(super) fn use_expires_at(&self) -> u64 {
        let untils = self.former.iter().map(|(_, until)| *until);
        untils
            .chain(self.loans.values().map(|loan| loan.until()))
            .max()
            .unwrap_or(0)
    }

    /// A tick sweeps a target whose due grants may have prices, as those of a deleted policy may.
    pub(super) fn tick(&mut self) {
        let is_due = self
            .to_expire
            .first()
            .is_some_and(|(at, _)| *at <= self.now);
        let has_live = self.grants.values().any(|it| matches!(it, Record::Live(_)));
        if self.rules >= Rules::V5 && self.policy.is_none() && is_due && has_live {
            self.sweep();
        }
    }

    /// Expires what is over.
    pub(super) fn sweep(&mut self) {
        let now = self.now;
        for meter in self.all_meters() {
            meter.sweep(now);
        }
        self.former.retain(|(_, until)| *until > now);
        self.reported.retain(|(until, ..)| *until > now);
        self.sweep_loans();
        self.sweep_tickets();
        // One record of each kind in turn: this determines the order of idle tenants.
        for _ in 0..CHECKS_PER_SWEEP {
            self.expire_grant();
            if let Some((_, id)) = due(&mut self.ended, now) {
                self.forget_grant(id);
            }
            if let Some((noted, name)) = due(&mut self.to_forget, now) {
                self.forget(noted, &name);
            }
            self.sweep_idle();
        }
    }

    /// The ticket of a late caller first lapses and is dropped later.
    fn sweep_tickets(&mut self) {
        let (now, lapse, expire) = (self.now, self.lapse(), self.expire());
        let is_dated = self.rules >= Rules::V6;
        for name in self.waiting() {
            let ticket = self.ticket_mut(&name).unwrap();
            ticket.sleeps_until.take_if(|until| *until <= now);
            if ticket.lapsed.is_some_and(|dropped| dropped <= now) {
                self.drop_ticket(&name);
            } else if ticket.lapsed.is_none()
                && ticket.sleeps_until.is_none()
                && ticket.due + lapse <= now
            {
                let since = if is_dated { ticket.due + lapse } else { now };
                let dropped = since + lapse + expire;
                ticket.lapsed = Some(dropped);
                self.suspicion = 20.min(self.suspicion + 1);
                self.missing = 1_024 - (1_024 - self.missing) * 15 / 16;
                self.punctual = 0;
                if dropped <= now {
                    self.drop_ticket(&name);
                }
            }
        }
    }

    /// Expires a grant of the first log entry that is due. Without one, the entry waits for its extended grants.
    fn expire_grant(&mut self) {
        let now = self.now;
        let Some((_, index)) = self.to_expire.first().copied().filter(|(at, _)| *at <= now) else {
            return;
        };
        let live = self.grants.iter().filter_map(|(id, record)| match record {
            Record::Live(grant) if id.index == index => Some((*id, grant.clone())),
            Record::Live(_) | Record::Ended { .. } => None,
        });
        let live: Vec<(GrantId, Grant)> = live.collect();
        if let Some((id, grant)) = live.iter().find(|(_, grant)| grant.expires <= now) {
            // Its charge stays until it leaves the log.
            self.end(*id, true);
            if let Some(class) = self.class(&grant.queue.1).filter(|_| grant.step.is_none()) {
                self.classes[class].admitted += u64::from(grant.charge.calls);
            }
            self.leave_queue(grant, 0, true);
            return;
        }
        self.to_expire.remove(0);
        self.compacted = self.compacted.saturating_sub(1);
        if let Some(expires) = live.iter().map(|(_, grant)| grant.expires).min() {
            self.to_expire.push((expires, index));
        }
    }

    /// Once most log entries in `to_expire` have no live grant, checks all of them in turn, two for each new grant.
    pub(super) fn compact_expiries(&mut self) {
        let live = self
            .grants
            .iter()
            .filter(|(_, it)| matches!(it, Record::Live(_)));
        let live: Vec<u64> = live.map(|(id, _)| id.index).collect();
        for _ in 0..2 {
            if self.compacted == 0
                && self.to_expire.len() <= live.len() + live.len().max(STALE_EXPIRIES)
            {
                return;
            }
            if live.contains(&self.to_expire[self.compacted].1) {
                self.compacted += 1;
            } else {
                self.to_expire.remove(self.compacted);
            }
            if self.compacted == self.to_expire.len() {
                self.compacted = 0;
            }
        }
    }

    fn forget_grant(&mut self, id: GrantId) {
        let Some(Record::Ended { call, .. }) = self.grants.remove(&id) else {
            return;
        };
        let has = self.calls.get(&call).map(|call| &call.has);
        if matches!(has, Some(Has::Grant(has)) if *has == id) {
            self.calls.remove(&call);
        }
    }

    /// Forgets a call, unless it became active or its memory was extended.
    fn forget(&mut self, noted: u64, name: &CallName) {
        let spent = |call: &ModelCall| match call.has {
            Has::Nothing | Has::Report => call.forget_at == noted,
            Has::Ticket(_) | Has::Grant(_) => false,
        };
        if self.calls.get(name).is_some_and(spent) {
            self.calls.remove(name);
        }
    }

    /// Forgets a tenant that was idle long enough and is not ahead of the virtual time.
    fn sweep_idle(&mut self) {
        let Some(before) = self.now.checked_sub(LONG_MEMORY) else {
            return;
        };
        let Some((_, name)) = due(&mut self.idle, before) else {
            return;
        };
        let idle = self.is_idle(&name);
        let class = self.class(&name.1);
        let Some(queue) = self.queues.get(&name) else {
            return;
        };
        let (since, finish) = (queue.idle_since, queue.finish);
        let rested = since <= before
            && class.is_none_or(|class| self.next_tag(class, Some(finish), None) != finish);
        if !idle {
            self.queue_mut(&name).listed = false;
        } else if rested {
            self.queues.remove(&name);
        } else {
            self.idle.push((self.now, name));
        }
    }

    pub(super) fn waits(&self, name: &QueueName) -> bool {
        let waits = |call: &ModelCall| call.ticket().is_some() && call.queue.as_ref() == Some(name);
        self.calls.values().any(waits)
    }

    fn is_idle(&self, name: &QueueName) -> bool {
        !self.waits(name) && self.queues.get(name).is_none_or(|queue| queue.grants == 0)
    }

    pub(super) fn mark_idle(&mut self, name: &QueueName) {
        let (now, idle) = (self.now, self.is_idle(name));
        let Some(queue) = self.queues.get_mut(name) else {
            return;
        };
        if idle {
            queue.idle_since = now;
            if !queue.listed {
                queue.listed = true;
                self.idle.push((now, name.clone()));
            }
        }
    }

    /// Drops a call's ticket, if it has one, and gives its tenant the share back.
    pub(super) fn drop_ticket(&mut self, name: &CallName) {
        if let Some(ticket) = self.remove_ticket(name) {
            if let Some(queue) = self.calls[name].queue.clone() {
                self.rewind_finish(&queue, &ticket);
            }
            self.punctual = 0;
            self.deactivate(name);
        }
    }

    pub(super) fn remove_ticket(&mut self, name: &CallName) -> Option<Ticket> {
        let call = self.calls.get_mut(name)?;
        let ticket = call.ticket()?.clone();
        call.has = Has::Nothing;
        Some(ticket)
    }

    pub(super) fn rewind_finish(&mut self, name: &QueueName, ticket: &Ticket) {
        let Some(weight) = self.queues.get(name).map(|queue| queue.weight) else {
            return;
        };
        let step = self.tenant_step(weight, ticket.share);
        self.queue_mut(name).finish -= step;
    }

    /// Marks a call as inactive, to be forgotten later.
    pub(super) fn deactivate(&mut self, name: &CallName) {
        let forget_at = self.now + MEMORY;
        if let Some(call) = self.calls.get_mut(name) {
            call.has = Has::Nothing;
            call.forget_at = forget_at;
            self.to_forget.push((forget_at, name.clone()));
            if let Some(queue) = call.queue.clone() {
                self.mark_idle(&queue);
            }
        }
    }

    pub(super) fn mark_reported(&mut self, name: &CallName) {
        let forget_at = self.now + MEMORY;
        if let Some(call) = self.calls.get_mut(name) {
            call.has = Has::Report;
            call.forget_at = forget_at;
            self.to_forget.push((forget_at, name.clone()));
        }
    }

    /// Ends a live grant, which is remembered for a while.
    pub(super) fn end(&mut self, id: GrantId, expired: bool) -> Option<Grant> {
        let Some(Record::Live(grant)) = self.grants.get(&id) else {
            return None;
        };
        let grant = grant.clone();
        let (call, owner) = (grant.call.clone(), grant.owner.clone());
        let ended = Record::Ended {
            call,
            owner,
            expired,
        };
        self.grants.insert(id, ended);
        self.ended.push((self.now + MEMORY, id));
        Some(grant)
    }
}

/// The first entry of a queue, if its time has come.
fn due<T>(notes: &mut Vec<(u64, T)>, now: u64) -> Option<(u64, T)> {
    match notes.first() {
        Some((at, _)) if *at <= now => Some(notes.remove(0)),
        Some(_) | None => None,
    }
}
