//! Asks of calls that are known: duplicates and retries are charged once.

use crate::calls::Asked;
use crate::gate::{Ask, Journal, Planner, Target};
use crate::limits::RETRY_IN_MIN;
use crate::queue::Event;
use crate::queue::ticket::Presence;
use crate::types::time::Time;
use crate::{AdmitOutcome, GrantId, Micros, Rejected};

const STALE: AdmitOutcome = AdmitOutcome::Rejected(Rejected::Stale);

/// Whether the earlier asks of a call already answer a new one.
pub(in crate::gate) enum Recognised {
    /// The earlier asks determine this answer.
    Answered(AdmitOutcome),
    /// The ask has to be decided. The call has a ticket or nothing.
    Open,
    /// The ask has to be decided with this reply window, because the call's grant came too late and was undone.
    Late { window: Option<Micros> },
}

impl Target {
    pub(in crate::gate) fn recognise(
        &mut self,
        now: Time,
        ask: &Ask<'_>,
        journal: Journal<'_>,
    ) -> Recognised {
        match self
            .calls
            .ask(ask.id, ask.member.queue, ask.body, self.rules)
        {
            Asked::Next => Recognised::Open,
            Asked::Rerun => {
                if let Some(id) = self.calls.get(ask.id.key).and_then(|it| it.grant())
                    && let Some(grant) = self.grants.live(id)
                {
                    self.books.bookings.note_replaced(id, grant);
                }
                self.deactivate(now, ask.id.key);
                Recognised::Open
            }
            Asked::Retry(grant) => self.retry(now, ask, grant, journal),
            Asked::Duplicate => {
                Recognised::Answered(self.planner().repeat(now, ask).unwrap_or(STALE))
            }
            Asked::Stale => Recognised::Answered(STALE),
            Asked::Conflict if self.change_priority(ask) => self.recognise(now, ask, journal),
            Asked::Conflict => Recognised::Answered(AdmitOutcome::Rejected(Rejected::IdConflict)),
        }
    }

    /// Lets a call whose priority is gone keep its id in another. True if it may.
    fn change_priority(&mut self, ask: &Ask<'_>) -> bool {
        self.rules.lets_calls_change_priority()
            && self.lost_its_priority(ask.id.key)
            && self.calls.rename(ask.id, ask.member.queue, ask.body)
    }

    /// Gives an unused grant again if its start is still ahead and it is still what the ask wants. Otherwise it is undone.
    fn retry(&mut self, now: Time, ask: &Ask<'_>, id: GrantId, journal: Journal<'_>) -> Recognised {
        let Some(grant) = self.grants.live(id).filter(|it| it.last_step().is_none()) else {
            return Recognised::Answered(STALE);
        };
        let start = grant.start;
        let wanted = ask
            .window
            .map(|window| self.planner().with_validity(window, ask.calls));
        let is_as_asked = (ask.calls.min(1)..=ask.calls).contains(&grant.charge.calls)
            && grant.debits.as_ref().and_then(|it| it.upstream())
                == ask.scoped.and_then(|it| it.route.upstream());
        if start.at >= now
            && is_as_asked
            && wanted.is_none_or(|it| it <= self.timing().window_of(start))
        {
            let again = self.planner().granted(now, id, grant);
            return Recognised::Answered(AdmitOutcome::Admitted(again));
        }
        self.undo(now, id, ask.member, journal);
        if self.rules.counts_late_grants() {
            let named = ask.window.is_some();
            self.fair_queue
                .count(ask.member.rank, Event::Late { named });
        }
        // A caller that names no window has just shown how long it needs to get an answer and ask again.
        let (twice, timing) = (now.since(start.at).saturating_mul(2), self.timing());
        let measured = timing
            .own_window(twice)
            .filter(|window| *window > timing.reply_window());
        Recognised::Late {
            window: ask.window.or(measured),
        }
    }
}

impl Planner<'_> {
    /// The last answer again, as long as it can be used.
    fn repeat(&self, now: Time, ask: &Ask<'_>) -> Option<AdmitOutcome> {
        let admission = self.calls.get(ask.id.key)?;
        if let Some(ticket) = admission.ticket() {
            if let Some(answer) = ask
                .scoped
                .and_then(|scoped| self.repeat_scoped(now, &self.sized(now, ask), scoped, ticket))
            {
                return Some(answer);
            }
            let wait = self.timing().wait_of(now, ask.member.rank, ticket);
            let retry_in = match ticket.presence {
                Presence::Lapsed => self.timing().sleep(&wait),
                Presence::Active | Presence::Sleeping | Presence::Awaited => {
                    ticket.due.since(now).max(RETRY_IN_MIN)
                }
            };
            return Some(AdmitOutcome::Deferred(self.timing().deferred(
                &wait,
                retry_in,
                Some(ticket.place),
            )));
        }
        let id = admission.grant()?;
        let grant = self.grants.live(id).filter(|it| it.last_step().is_none())?;
        let usable = now <= grant.start.at.after(self.timing().window_of(grant.start));
        usable.then(|| AdmitOutcome::Admitted(self.granted(now, id, grant)))
    }
}
