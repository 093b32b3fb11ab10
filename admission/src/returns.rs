//! How deferred callers come back.

use crate::Micros;
use crate::codec::canonical;
use crate::limits::{LATENESS_MAX, LATENESS_START};
use crate::ticket::{Presence, Ticket};
use crate::time::Time;

/// What a target has seen of its callers' returns.
#[derive(Debug)]
pub(crate) struct Returns {
    /// Average lateness of callers that return before their tickets lapse.
    lateness: Micros,
}

canonical!(Returns { lateness });

impl Default for Returns {
    fn default() -> Returns {
        Returns {
            lateness: LATENESS_START,
        }
    }
}

impl Returns {
    /// How much earlier than wanted a caller should be told to return.
    pub(crate) fn lateness(&self) -> Micros {
        self.lateness
    }

    /// Counts the return of a ticket's caller.
    pub(crate) fn returned(&mut self, now: Time, ticket: &Ticket) {
        if ticket.presence != Presence::Lapsed && ticket.due <= now {
            let late = now.since(ticket.due).min(LATENESS_MAX);
            self.lateness = self
                .lateness
                .saturating_mul(31)
                .saturating_add(late)
                .div_ceil(32);
        }
    }
}
