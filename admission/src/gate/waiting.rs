//! The life of a ticket. Its call holds it and the lines count it; everything here keeps the two in step.

use super::Target;
use super::ask::{Ask, Claim};
use crate::Micros;
use crate::calls::{AdmissionKey, AdmissionState, AskId};
use crate::limits::{BUSY_BURST_HORIZONS, EXPIRE_MAX, EXPIRE_MIN, LAPSE_HORIZONS};
use crate::lines::{Queue, QueueKey};
use crate::ticket::{Presence, Ticket};
use crate::time::Time;

const _: () = assert!(
    BUSY_BURST_HORIZONS == LAPSE_HORIZONS,
    "a burst bridges one late caller"
);

impl Target {
    /// Lateness after which a ticket lapses.
    pub(super) fn lapse(&self) -> Micros {
        self.horizon().saturating_mul(LAPSE_HORIZONS)
    }

    /// How long a lapsed ticket keeps its place.
    pub(super) fn kept_for(&self) -> Micros {
        self.meters.longest_period().clamp(EXPIRE_MIN, EXPIRE_MAX)
    }

    /// Gives a call a ticket for its claim, or renews the one that it has.
    pub(super) fn keep_place(&mut self, ask: &Ask<'_>, claim: &Claim, due: Time) {
        let (key, units) = (ask.id.key, claim.charge.units);
        let stays = |ticket: &Ticket| ticket.presence != Presence::Lapsed && ticket.units == units;
        if self.calls.ticket(key).is_some_and(stays) {
            return self.reschedule(key, due);
        }
        let ticket = Ticket {
            place: claim.place,
            units,
            share: claim.share,
            due,
            check_at: due,
            presence: Presence::Here,
        };
        self.add_ticket(key, ask.member.queue, ticket);
    }

    /// Makes a waiting caller due back by timer, because it can no longer be woken. No effect after a newer ask.
    pub(crate) fn unwake(&mut self, now: Time, id: AskId) {
        if let Some(admission) = self.calls.get(id.key)
            && (admission.owner, admission.attempt, admission.ask) == (id.owner, id.attempt, id.ask)
            && let Some(ticket) = admission.ticket()
            && ticket.presence != Presence::Lapsed
            && let Some(rank) = self.lines.queue(admission.queue).and_then(Queue::rank)
        {
            let sleep = self.sleep(&self.wait_of(now, rank, ticket));
            self.reschedule(id.key, ticket.due.min(now.after(sleep)));
        }
    }

    fn reschedule(&mut self, key: AdmissionKey, due: Time) {
        self.change_ticket(key, |ticket| {
            ticket.due = due;
            ticket.check_at = ticket.check_at.min(due);
        });
    }

    /// The waiting calls to check on at `now`, in that order.
    pub(super) fn callers_to_check(&self, now: Time) -> impl Iterator<Item = AdmissionKey> {
        let until = now.checked_before(self.lapse());
        until.into_iter().flat_map(|until| self.calls.due(until))
    }

    /// Checks on the next caller; false if it is time for none. If it is late, its ticket first lapses, and the second
    /// time is dropped.
    pub(super) fn check_next_caller(&mut self, now: Time) -> bool {
        let Some(key) = self.callers_to_check(now).next() else {
            return false;
        };
        let (lapse, kept_for) = (self.lapse(), self.kept_for());
        let late = self
            .calls
            .ticket(key)
            .filter(|ticket| ticket.due.after(lapse) <= now);
        match late.map(|ticket| ticket.presence) {
            Some(Presence::Lapsed) => self.drop_ticket(now, key),
            Some(Presence::Here) => self.change_ticket(key, |ticket| {
                ticket.presence = Presence::Lapsed;
                ticket.due = now.after(kept_for);
                ticket.check_at = ticket.due;
            }),
            None => self.change_ticket(key, |ticket| ticket.check_at = ticket.due),
        }
        true
    }

    /// Changes the times or the presence of a ticket.
    fn change_ticket(&mut self, key: AdmissionKey, change: impl FnOnce(&mut Ticket)) {
        self.calls.change_ticket(key, |queue, ticket| {
            let was = ticket.presence;
            change(ticket);
            self.lines.update(queue, ticket, was);
        });
    }

    /// Gives a call a ticket instead of what it holds.
    pub(super) fn add_ticket(&mut self, key: AdmissionKey, queue: QueueKey, ticket: Ticket) {
        self.hold(key, AdmissionState::Waiting(Box::new(ticket.clone())));
        self.lines.enter(queue, &ticket);
    }

    /// Replaces what a call holds. If that was a ticket, it leaves the lines.
    pub(super) fn hold(&mut self, key: AdmissionKey, state: AdmissionState) {
        if let Some((queue, ticket)) = self.calls.hold(key, state) {
            self.lines.leave(queue, &ticket);
        }
    }

    /// Drops a call's ticket, if it has one. That costs its tenant nothing.
    pub(super) fn drop_ticket(&mut self, now: Time, key: AdmissionKey) {
        if let Some(admission) = self.calls.get(key)
            && let Some(ticket) = admission.ticket()
        {
            self.lines.give_up_place(admission.queue, ticket.share);
            self.deactivate(now, key);
        }
    }

    /// Lets a call hold nothing, and schedules it to be forgotten.
    pub(super) fn deactivate(&mut self, now: Time, key: AdmissionKey) {
        self.hold(key, AdmissionState::Inactive);
        if let Some(queue) = self.calls.forget_later(now, key) {
            self.lines.rest(now, queue);
        }
        self.trim_schedules();
    }
}
