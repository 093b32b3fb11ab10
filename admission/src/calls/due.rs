//! Waiting callers by when to check on them.

use super::AdmissionKey;
use crate::queue::ticket::Ticket;
use crate::types::time::Time;
use std::collections::BTreeMap;

/// The admissions with a ticket, in order of [`Ticket::check_at`]. Serial numbers break ties: they are unique, and half
/// as long as the admissions' keys.
#[derive(Debug, Default)]
pub(super) struct Due(BTreeMap<(Time, u64), AdmissionKey>);

impl Due {
    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    pub(super) fn get(&self, ticket: &Ticket) -> Option<AdmissionKey> {
        self.0.get(&(ticket.check_at, ticket.place.serial)).copied()
    }

    pub(super) fn insert(&mut self, ticket: &Ticket, key: AdmissionKey) {
        self.0.insert((ticket.check_at, ticket.place.serial), key);
    }

    pub(super) fn remove(&mut self, check_at: Time, serial: u64) {
        self.0.remove(&(check_at, serial));
    }

    /// The admissions whose time is at or before `until`, in order.
    pub(super) fn until(&self, until: Time) -> impl Iterator<Item = AdmissionKey> {
        let due = self.0.iter().take_while(move |((at, _), _)| *at <= until);
        due.map(|(_, key)| *key)
    }
}
