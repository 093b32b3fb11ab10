//! Asks of calls that are known: duplicates and retries are charged once.

use super::{Ask, Target};
use crate::calls::Asked;
use crate::limits::RETRY_IN_MIN;
use crate::ticket::Presence;
use crate::time::Time;
use crate::{AdmitOutcome, GrantId, Rejected};

const STALE: AdmitOutcome = AdmitOutcome::Rejected(Rejected::Stale);

impl Target {
    /// The answer, if the call's earlier asks determine it. Otherwise the call holds a ticket or nothing afterwards.
    pub(super) fn recognise(&mut self, now: Time, ask: &Ask<'_>) -> Option<AdmitOutcome> {
        match self.calls.ask(ask.id, ask.member.queue, ask.body) {
            Asked::Next => None,
            Asked::Rerun => {
                self.deactivate(now, ask.id.key);
                None
            }
            Asked::Retry(grant) => self.retry(now, grant),
            Asked::Duplicate => Some(self.repeat(now, ask).unwrap_or(STALE)),
            Asked::Stale => Some(STALE),
            Asked::Conflict => Some(AdmitOutcome::Rejected(Rejected::IdConflict)),
        }
    }

    /// The last answer again, as long as it can be used.
    fn repeat(&self, now: Time, ask: &Ask<'_>) -> Option<AdmitOutcome> {
        let admission = self.calls.get(ask.id.key)?;
        if let Some(ticket) = admission.ticket() {
            let wait = self.wait_of(now, ask.member.rank, ticket);
            let retry_in = match ticket.presence {
                // It is due when it is dropped: its caller has to return before that.
                Presence::Lapsed => self.sleep(&wait),
                Presence::Here => ticket.due.since(now).max(RETRY_IN_MIN),
            };
            return Some(AdmitOutcome::Deferred(self.deferred(
                &wait,
                retry_in,
                Some(ticket.place),
            )));
        }
        let id = admission.grant()?;
        let grant = self.grants.live(id)?;
        let usable = now <= grant.start.after(self.meters.reply_window());
        usable.then(|| {
            AdmitOutcome::Admitted(self.admitted(now, grant.start, Some(id), &grant.charge))
        })
    }

    /// Gives an unused grant again if its start is still ahead. Otherwise it is undone, and the ask is decided at the
    /// call's old place.
    fn retry(&mut self, now: Time, id: GrantId) -> Option<AdmitOutcome> {
        let Some(grant) = self.grants.live(id) else {
            return Some(STALE);
        };
        if grant.start >= now {
            let again = self.admitted(now, grant.start, Some(id), &grant.charge);
            return Some(AdmitOutcome::Admitted(again));
        }
        self.undo(now, id);
        None
    }
}
