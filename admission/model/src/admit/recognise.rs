//! Answers the asks of a call that is known: repeated, late and conflicting ones.

use super::{Ask, body};
use crate::{Charge, Grant, Has, QueueName, Record, Target};
use weir_admission::{AdmitOutcome, Rejected, Rules};

impl Target {
    /// The answer, if the admission's id, attempt and ask number determine it.
    pub(super) fn recognise(&mut self, ask: &mut Ask<'_>) -> Option<AdmitOutcome> {
        let call = self.calls.get_mut(&ask.call)?;
        let (attempt, number) = (ask.admit.attempt, ask.admit.ask);
        let body = body(ask.admit);
        let is_gone = |queue: &QueueName| {
            self.queues.contains_key(queue)
                && self.classes.iter().all(|class| class.name != queue.1)
        };
        let may_get_old_grant = matches!(call.has, Has::Grant(_))
            && (call.attempt == attempt || call.was_closed(attempt).is_some());
        if call.stands_for.is_none()
            || (call.queue.as_ref().is_some_and(is_gone) && !may_get_old_grant)
        {
            call.stands_for = Some(body.clone());
            call.queue = Some(ask.queue.clone());
        }
        if call.stands_for.as_ref() != Some(&body) {
            return Some(AdmitOutcome::Rejected(Rejected::IdConflict));
        }
        if call.attempt != attempt {
            if call.was_closed(attempt).is_some() {
                let mut replaced = call.replaced.iter();
                if self.rules >= Rules::V6 && replaced.any(|it| it.0 == attempt && it.1 < number) {
                    call.close(attempt, true);
                }
                return stale();
            }
            // The earlier attempt may have used its grant. A place in the queue is inherited.
            if call.open(attempt, number) {
                self.deactivate(&ask.call);
            }
            return None;
        }
        if number < call.ask {
            return stale();
        }
        if number == call.ask {
            return Some(self.repeat(ask));
        }
        match call.has {
            Has::Report => return stale(),
            Has::Nothing | Has::Ticket(_) | Has::Grant(_) => call.ask = number,
        }
        let Has::Grant(id) = call.has else {
            return None;
        };
        match self.grants.get(&id) {
            Some(Record::Live(grant)) if grant.step.is_some() => stale(),
            Some(Record::Live(grant)) if grant.start >= self.now && self.suits(ask, grant) => {
                Some(AdmitOutcome::Admitted(self.admitted(id, grant)))
            }
            Some(Record::Live(grant)) => {
                let twice = self
                    .longest_window()
                    .min(2 * self.now.saturating_sub(grant.start));
                self.classes[ask.class].late.push(ask.window.is_some());
                if ask.window.is_none() && twice > self.reply_window() {
                    ask.window = Some(twice);
                }
                self.undo(id);
                None
            }
            Some(Record::Ended { .. }) | None => stale(),
        }
    }

    /// True if a grant is of the kind that an ask wants, with no more calls and no shorter window.
    fn suits(&self, ask: &Ask<'_>, grant: &Grant) -> bool {
        let (wanted, calls) = (
            ask.window.map_or(0, |it| self.with_validity(ask, it)),
            grant.charge.calls,
        );
        wanted <= self.window(grant) && calls <= ask.calls && (calls > 0) == (ask.calls > 0)
    }

    /// A duplicate gets the same answer as long as that can be used.
    fn repeat(&self, ask: &Ask<'_>) -> AdmitOutcome {
        match &self.calls[&ask.call].has {
            Has::Nothing | Has::Report => AdmitOutcome::Rejected(Rejected::Stale),
            Has::Ticket(ticket) => {
                let charge = Charge::exact(ticket.units.clone());
                let outlook = self.outlook(ask.class, ticket, &charge);
                let back_in = match ticket.lapsed {
                    Some(_) => self.sleep(&outlook, &charge),
                    None => ticket.due.saturating_sub(self.now).max(1_000),
                };
                AdmitOutcome::Deferred(self.deferred(outlook, back_in, Some(ticket.serial)))
            }
            Has::Grant(id) => match self.grants.get(id) {
                Some(Record::Live(grant))
                    if self.now <= grant.start + self.window(grant) && grant.step.is_none() =>
                {
                    AdmitOutcome::Admitted(self.admitted(*id, grant))
                }
                Some(_) | None => AdmitOutcome::Rejected(Rejected::Stale),
            },
        }
    }
}

fn stale() -> Option<AdmitOutcome> {
    Some(AdmitOutcome::Rejected(Rejected::Stale))
}
