//! The life of a ticket. Its call owns it and the queue counts it; everything here keeps the two in step.
//!
//! A deferred caller keeps its place, but not the capacity that passes while it sleeps. Its ticket is *sleeping* until
//! the caller is due back, *active* until it is late, then *lapsed*, and in the end dropped. A caller that can be woken
//! is active all along. A ticket that an account blocks may be [*awaited*](Presence::Awaited) before it is active.

use super::ask::{Ask, Claim};
use super::scoped::listed;
use super::{Target, Timing};
use crate::Micros;
use crate::accounts::AccountPositions;
use crate::calls::{AdmissionKey, AdmissionState, AskId};
use crate::limits::{
    BUSY_BURST_HORIZONS, EXPIRE_MAX, EXPIRE_MIN, LAPSE_HORIZONS, UNWAKES_PER_OPERATION_MAX,
};
use crate::queue::ticket::{Presence, Ticket};
use crate::queue::{QueueKey, TenantQueue};
use crate::types::time::Time;

const _: () = assert!(
    BUSY_BURST_HORIZONS == LAPSE_HORIZONS,
    "a burst bridges one late caller"
);

/// When a deferred caller is told to return.
#[derive(Clone, Copy)]
pub(super) struct Return {
    pub(super) due: Time,
    /// True if `due` is before the start that the caller can expect.
    pub(super) is_early: bool,
}

/// When a caller is expected; see the fields of [`Ticket`].
#[derive(Clone, Copy)]
pub(super) struct Appointment {
    due: Time,
    presence: Presence,
    check_at: Time,
    active_from: Time,
}

impl Appointment {
    /// The appointment that a ticket has now.
    pub(super) fn of(ticket: &Ticket) -> Appointment {
        let &Ticket {
            due,
            presence,
            check_at,
            active_from,
            ..
        } = ticket;
        Appointment {
            due,
            presence,
            check_at,
            active_from,
        }
    }

    /// This appointment for a blocked call on a timer, which is awaited from `active_from` until it is due.
    pub(super) fn of_blocked_sleeper(self, now: Time) -> Appointment {
        if (self.active_from..self.due).contains(&now) {
            return Appointment {
                presence: Presence::Awaited,
                check_at: self.due,
                ..self
            };
        }
        self
    }

    /// The ticket for a claim. Only a blocked one can be awaited, so any other sleeps instead.
    pub(super) fn ticket(self, claim: &Claim, positions: Option<Box<AccountPositions>>) -> Ticket {
        let Appointment {
            due,
            mut presence,
            mut check_at,
            active_from,
        } = self;
        if presence == Presence::Awaited && !positions.as_ref().is_some_and(|it| it.is_blocked) {
            (presence, check_at) = (Presence::Sleeping, active_from);
        }
        Ticket {
            place: claim.place,
            units: claim.charge.units,
            share: claim.share,
            due,
            check_at,
            presence,
            active_from,
            positions,
        }
    }
}

impl Timing<'_> {
    /// Lateness after which a ticket lapses.
    pub(super) fn lapse(&self) -> Micros {
        self.horizon().saturating_mul(LAPSE_HORIZONS)
    }

    /// How long a lapsed ticket keeps its place.
    pub(super) fn kept_for(&self) -> Micros {
        self.meters.longest_period().clamp(EXPIRE_MIN, EXPIRE_MAX)
    }

    /// The appointment of a caller that is told to come `back`. `building` is how long before that others leave room for it.
    pub(super) fn appointment_of(
        &self,
        now: Time,
        ask: &Ask<'_>,
        claim: &Claim,
        back: Return,
        building: impl FnOnce() -> Micros,
    ) -> Appointment {
        let active_from = if ask.wake {
            now
        } else if claim.waited {
            // Small calls would take every unit as it becomes free. A caller that has shown itself to be alive is
            // therefore active early enough for the room of a large call to build up.
            back.due.before(building().saturating_sub(self.lapse()))
        } else {
            self.expected_from(back)
        };
        self.appointment(now, back.due, active_from)
    }

    /// When others begin to leave room for a sleeper that has not come back yet. They never do if it is due long before its
    /// start: a crowd of dead ones is due at the same time, and would send the living away again.
    fn expected_from(&self, Return { due, is_early }: Return) -> Time {
        if is_early && self.rules.suspects_sleepers() {
            due.after(self.lapse())
        } else {
            due
        }
    }

    fn appointment(&self, now: Time, due: Time, active_from: Time) -> Appointment {
        let (presence, check_at) = if !self.rules.tracks_presence() {
            (Presence::Active, due)
        } else if active_from <= now {
            (Presence::Active, due.after(self.lapse()))
        } else {
            (Presence::Sleeping, active_from)
        };
        Appointment {
            due,
            presence,
            check_at,
            active_from,
        }
    }
}

impl Target {
    /// Gives a call a ticket for its claim, or updates the one that it has.
    pub(super) fn keep_place(&mut self, now: Time, ask: &Ask<'_>, claim: &Claim, back: Return) {
        self.note_new_queue();
        let building = || self.meters.time_to_free(claim.charge.certain());
        let appointment = self
            .timing()
            .appointment_of(now, ask, claim, back, building);
        let (key, units) = (ask.id.key, claim.charge.units);
        let stays = |ticket: &Ticket| ticket.presence != Presence::Lapsed && ticket.units == units;
        if self.calls.ticket(key).is_some_and(stays) {
            return self.reschedule(now, key, appointment);
        }
        self.add_ticket(now, key, ask.member.queue, appointment.ticket(claim, None));
    }

    /// Notes that a queue forms, if no call waits yet. Call this before a ticket is added.
    pub(super) fn note_new_queue(&mut self) {
        if !self.fair_queue.is_anyone_waiting() && self.accounts.queues().blocked() == 0 {
            self.fair_queue.returns_mut().queue_forms();
        }
    }

    /// Makes a waiting caller due back by timer, because it can no longer be woken. No effect after a newer ask.
    pub(crate) fn unwake(&mut self, now: Time, id: AskId) {
        if let Some(admission) = self.calls.get(id.key)
            && id.owner.may_act_for(admission.owner)
            && (admission.attempt, admission.ask) == (id.attempt, id.ask)
        {
            self.expect_by_timer(now, id.key);
        }
    }

    /// The serial numbers and keys of the tickets that have been active since `until` or longer, and are not due yet.
    ///
    /// A ticket does not say why it is active. So a large call on a timer is among them while its room builds up, unless it is
    /// [awaited](Presence::Awaited), and has that room kept again from its next ask on.
    pub(crate) fn inherited(
        &self,
        now: Time,
        until: Time,
    ) -> impl Iterator<Item = (u64, AdmissionKey)> {
        self.calls
            .keyed_tickets()
            .filter_map(move |(key, queue, ticket)| {
                let is_inherited = ticket.presence == Presence::Active
                    && ticket.active_from <= until
                    && now < ticket.due
                    && self.fair_queue.tenant(queue)?.rank().is_some();
                is_inherited.then_some((ticket.place.serial, key))
            })
    }

    /// See [`UnwakeInherited`](crate::UnwakeInherited). Linear in the number of tickets.
    pub(crate) fn unwake_inherited(&mut self, now: Time, until: Time) {
        let mut inherited = Vec::from_iter(self.inherited(now, until));
        inherited.sort_unstable();
        for (_, key) in inherited.into_iter().take(UNWAKES_PER_OPERATION_MAX) {
            self.expect_by_timer(now, key);
        }
    }

    fn expect_by_timer(&mut self, now: Time, key: AdmissionKey) {
        if let Some(admission) = self.calls.get(key)
            && let Some(ticket) = admission.ticket()
            && ticket.presence != Presence::Lapsed
            && let Some(rank) = self
                .fair_queue
                .tenant(admission.queue)
                .and_then(TenantQueue::rank)
        {
            // A blocked caller keeps the time that it was told.
            let wait = (!ticket.is_blocked()).then(|| self.timing().wait_of(now, rank, ticket));
            let sleep = wait
                .as_ref()
                .map_or(Micros::MAX, |wait| self.timing().sleep(wait));
            let due = ticket.due.min(now.after(sleep));
            let is_early = wait.is_some_and(|wait| wait.is_cut_short());
            let active_from = self.timing().expected_from(Return { due, is_early });
            self.reschedule(now, key, self.timing().appointment(now, due, active_from));
        }
    }

    pub(super) fn reschedule(&mut self, now: Time, key: AdmissionKey, new: Appointment) {
        self.change_ticket(now, key, |ticket| {
            (ticket.due, ticket.presence) = (new.due, new.presence);
            ticket.active_from = new.active_from;
            ticket.check_at = ticket.check_at.min(new.check_at);
        });
    }

    /// Moves the next ticket whose time has come to its next stage. False if there is none.
    pub(super) fn check_next_caller(&mut self, now: Time) -> bool {
        if !self.rules.tracks_presence() {
            return self.check_next_caller_v1(now);
        }
        let Some((key, ticket)) = self.calls.next_due(now) else {
            return false;
        };
        let late_at = ticket.due.after(self.timing().lapse());
        let is_held_back = ticket.is_blocked() && self.rules.holds_back_blocked_sleepers();
        let next = match ticket.presence {
            Presence::Sleeping if now < ticket.active_from => {
                (Presence::Sleeping, ticket.active_from)
            }
            Presence::Sleeping | Presence::Awaited if now < ticket.due && is_held_back => {
                (Presence::Awaited, ticket.due)
            }
            Presence::Sleeping | Presence::Awaited | Presence::Active if now < late_at => {
                (Presence::Active, late_at)
            }
            Presence::Sleeping | Presence::Awaited | Presence::Active => {
                self.fair_queue.returns_mut().lapsed();
                let since = if self.rules.dates_lapses() {
                    late_at
                } else {
                    now
                };
                (
                    Presence::Lapsed,
                    since
                        .after(self.timing().lapse())
                        .after(self.timing().kept_for()),
                )
            }
            Presence::Lapsed => {
                self.drop_ticket(now, key);
                return true;
            }
        };
        self.change_ticket(now, key, |ticket| (ticket.presence, ticket.check_at) = next);
        true
    }

    /// Takes a call out of all queues before its caller is due. It keeps its places for as long as it was told.
    pub(super) fn lapse_early(&mut self, now: Time, key: AdmissionKey) {
        let kept_for = self.timing().place_until(0);
        self.change_ticket(now, key, |ticket| {
            (ticket.presence, ticket.check_at) =
                (Presence::Lapsed, ticket.due.max(now).after(kept_for));
        });
    }

    /// Changes the times or the presence of a ticket.
    pub(super) fn change_ticket(
        &mut self,
        now: Time,
        key: AdmissionKey,
        change: impl FnOnce(&mut Ticket),
    ) {
        self.calls.change_ticket(key, |queue, ticket| {
            let was = ticket.presence;
            change(ticket);
            self.fair_queue.update(queue, ticket, was);
            if was != ticket.presence
                && let Some(listed) = listed(&self.fair_queue, key, queue, ticket)
            {
                self.accounts
                    .queues_mut()
                    .update(now, listed, was, ticket.presence);
            }
        });
    }

    /// Gives a call a ticket instead of what it has.
    pub(super) fn add_ticket(
        &mut self,
        now: Time,
        key: AdmissionKey,
        queue: QueueKey,
        ticket: Ticket,
    ) {
        self.set_state(now, key, AdmissionState::Waiting(Box::new(ticket)));
        if let Some(ticket) = self.calls.ticket(key) {
            self.fair_queue.enter(queue, ticket);
            if let Some(listed) = listed(&self.fair_queue, key, queue, ticket) {
                self.accounts.queues_mut().enter(now, listed);
            }
        }
    }

    /// Replaces what a call has. If that was a ticket, it leaves all queues and is returned. Its places stay taken.
    pub(super) fn set_state(
        &mut self,
        now: Time,
        key: AdmissionKey,
        state: AdmissionState,
    ) -> Option<Box<Ticket>> {
        let (queue, ticket) = self.calls.set_state(key, state)?;
        self.fair_queue.leave(queue, &ticket);
        if let Some(listed) = listed(&self.fair_queue, key, queue, &ticket) {
            self.accounts.queues_mut().leave(now, listed);
        }
        Some(ticket)
    }

    /// Drops a call's ticket, if it has one. That costs its tenant nothing.
    pub(super) fn drop_ticket(&mut self, now: Time, key: AdmissionKey) {
        if let Some(admission) = self.calls.get(key)
            && admission.ticket().is_some()
            && let queue = admission.queue
            && let Some(ticket) = self.set_state(now, key, AdmissionState::Inactive)
        {
            if !ticket.is_blocked() {
                self.fair_queue.give_up_place(queue, ticket.share);
            }
            let places = ticket
                .positions
                .iter()
                .flat_map(|positions| &positions.places);
            self.accounts.give_up(now, queue, places);
            self.fair_queue.returns_mut().starts_changed();
            self.deactivate(now, key);
        }
    }

    /// Lets a call have nothing, and schedules it to be forgotten.
    pub(super) fn deactivate(&mut self, now: Time, key: AdmissionKey) {
        self.set_state(now, key, AdmissionState::Inactive);
        if let Some(queue) = self.calls.forget_later(now, key) {
            self.fair_queue.rest(now, queue);
        }
        self.trim_schedules();
    }
}
