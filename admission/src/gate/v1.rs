//! Steps that only [`Rules::V1`](crate::Rules::V1) take. Logs that were written under them have to replay exactly.

use super::Target;
use crate::queue::ticket::Presence;
use crate::types::time::Time;

impl Target {
    /// Checks on the next caller, a lapse after its time; false if there is none. No ticket is sleeping. If the caller
    /// is late, its ticket first lapses, and the second time is dropped.
    pub(super) fn check_next_caller_v1(&mut self, now: Time) -> bool {
        let until = now.checked_before(self.timing().lapse());
        let Some((key, ticket)) = until.and_then(|until| self.calls.next_due(until)) else {
            return false;
        };
        if now < ticket.due.after(self.timing().lapse()) {
            self.change_ticket(now, key, |ticket| ticket.check_at = ticket.due);
        } else if ticket.presence == Presence::Lapsed {
            self.drop_ticket(now, key);
        } else {
            let due = now.after(self.timing().kept_for());
            self.change_ticket(now, key, |ticket| {
                (ticket.presence, ticket.due, ticket.check_at) = (Presence::Lapsed, due, due)
            });
        }
        true
    }
}
