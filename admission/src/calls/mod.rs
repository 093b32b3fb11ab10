//! The calls of a target by their ids: which attempt and ask is the newest, and what the call has.
//!
//! A worker that gets no answer asks again, perhaps through another node, and its old messages may arrive at any later
//! time. None of this may charge a call twice or take back the wrong grant. So a message names three things: the
//! *call*, by an id that its tenant chooses; the *attempt*, one try to send that call; and the number of the *ask*
//! within the attempt.
//!
//! Each call has one record, an [`Admission`]. It has the newest attempt and ask, a digest of what the id stands for,
//! and one of four states: nothing, a ticket, a grant, or the charge of a call that was sent ungated. `attempts.rs`
//! compares each message with the record and says what it is, such as a duplicate, a retry or a straggler. The gate
//! then acts on that. A cancel may overtake its ask, so it leaves a record too, which makes the ask stale.
//!
//! # Invariants
//!
//! - Asks within an attempt only rise, and a closed attempt stays closed for as long as it is remembered.
//! - A new attempt leaves the charge of the old one in place, because that one may have been sent. The old one's cancel
//!   still refunds its grant, unless a report or a further ask of that attempt has come in between.
//! - Exactly the waiting calls are in the schedule of `due.rs`, by when the sweep has to look at them.
//! - A record outlives its call for longer than a client retries. It goes sooner only when the target remembers too
//!   many ids, and never while its call waits.

mod admission;
mod attempts;
mod due;

use crate::accounts::{AccountPositions, Routed, Stop};
use crate::collections::digest_map::DigestMap;
use crate::collections::paged_queue::PagedQueue;
use crate::encoding::codec::stored_fields;
use crate::invariant::{Certain, Checked, ensure};
use crate::limits::{IDS_PER_TARGET_MAX, RELEASED_MEMORY};
use crate::planted::Bug;
use crate::queue::QueueKey;
use crate::queue::ticket::Ticket;
use crate::types::time::Time;
use crate::types::units::DimensionSet;
use crate::{GrantId, Labels};
use due::Due;

pub(crate) use admission::{Admission, AdmissionKey, AdmissionState, AskId};
pub(crate) use attempts::{Asked, Cancelled, Reported};

/// The calls that a target remembers.
#[derive(Debug, Default)]
pub(crate) struct Calls {
    admissions: DigestMap<Admission>,
    /// The calls that have tickets, by when each ticket is to be checked. Not stored.
    due: Due,
    /// Inactive and reported admissions, by when to forget them.
    forgetting: PagedQueue<(Time, AdmissionKey)>,
    /// Number of tickets, lapsed ones included.
    tickets: u64,
}

stored_fields!(Calls {
    admissions,
    forgetting,
    tickets
});

/// Questions.
impl Calls {
    pub(crate) fn len(&self) -> usize {
        self.admissions.len()
    }

    /// Number of tickets, lapsed ones included.
    pub(crate) fn waiting(&self) -> u64 {
        self.tickets
    }

    pub(crate) fn get(&self, key: AdmissionKey) -> Option<&Admission> {
        self.admissions.get(key)
    }

    pub(crate) fn ticket(&self, key: AdmissionKey) -> Option<&Ticket> {
        self.get(key)?.ticket()
    }

    /// The places of a call that waits under a policy with accounts.
    pub(crate) fn positions(&self, key: AdmissionKey) -> Option<&AccountPositions> {
        self.ticket(key)?.positions.as_deref()
    }

    /// The waiting calls that are to be checked on at or before `until`, in that order.
    pub(crate) fn due(&self, until: Time) -> impl Iterator<Item = AdmissionKey> {
        self.due.until(until)
    }

    /// The first waiting call that is to be checked on at or before `until`, with its ticket.
    pub(crate) fn next_due(&self, until: Time) -> Option<(AdmissionKey, &Ticket)> {
        let key = self.due(until).next()?;
        Some((
            key,
            self.ticket(key)
                .certain("only waiting admissions are due")?,
        ))
    }

    /// All tickets with their queues.
    pub(crate) fn tickets(&self) -> impl Iterator<Item = (QueueKey, &Ticket)> {
        let waiting = self.due(Time::MAX).filter_map(|key| self.get(key));
        waiting.filter_map(|admission| Some((admission.queue, admission.ticket()?)))
    }

    /// All tickets with the keys of their calls and their queues.
    pub(crate) fn keyed_tickets(&self) -> impl Iterator<Item = (AdmissionKey, QueueKey, &Ticket)> {
        self.due(Time::MAX).filter_map(|key| {
            let admission = self.get(key)?;
            Some((key, admission.queue, admission.ticket()?))
        })
    }

    /// `is_for` says whether a grant is remembered as that of a call in a queue.
    pub(crate) fn check(
        &self,
        is_for: impl Fn(GrantId, AdmissionKey, QueueKey) -> bool,
    ) -> Checked {
        let is_due = |key, it: &Admission| {
            it.ticket()
                .is_none_or(|ticket| self.due.get(ticket) == Some(key))
        };
        ensure(self.admissions.all(is_due), "waiting admissions are due")?;
        ensure(
            self.tickets().count() == self.due.len(),
            "only waiting admissions are due",
        )?;
        ensure(self.tickets == self.due.len() as u64, "tickets are counted")?;
        let has_asked =
            |_, it: &Admission| it.body != 0 || (it.ticket().is_none() && it.grant().is_none());
        ensure(
            self.admissions.all(has_asked),
            "only asks get tickets and grants",
        )?;
        let has_grant = |key, it: &Admission| it.grant().is_none_or(|id| is_for(id, key, it.queue));
        ensure(
            self.admissions.all(has_grant),
            "granted admissions have their grant",
        )
    }

    /// The labels of a call that waits under a policy with accounts.
    pub(crate) fn labels_of(&self, key: AdmissionKey) -> Option<&Labels> {
        Some(&self.positions(key)?.labels)
    }

    /// What the ticket of a routed call says of its routing.
    pub(crate) fn routed_of(&self, key: AdmissionKey) -> Option<&Routed> {
        self.positions(key)?.routed.as_deref()
    }

    /// The account at which a waiting call [stands aside](AccountPositions::stands_aside), if it does.
    pub(crate) fn aside_at(&self, key: AdmissionKey) -> Option<Stop> {
        self.positions(key)?.aside_at()
    }

    /// See [`State::is_under_way`](crate::State::is_under_way).
    pub(crate) fn is_under_way(&self, key: AdmissionKey) -> bool {
        let call = self.get(key);
        call.is_some_and(|it| it.ticket().is_some() || it.grant().is_some())
    }

    pub(crate) fn is_duplicate(&self, id: AskId) -> bool {
        let known = self.get(id.key);
        known.is_some_and(|it| it.attempt == id.attempt && it.ask >= id.ask)
    }

    pub(crate) fn all_waiting(&self) -> Vec<AdmissionKey> {
        self.due(Time::MAX).collect()
    }

    pub(crate) fn waiting_by_age(&self) -> Vec<AdmissionKey> {
        let mut keys = self.all_waiting();
        keys.sort_by_cached_key(|key| self.ticket(*key).map(|ticket| ticket.place.serial));
        keys
    }
}

/// The tickets and grants of calls.
impl Calls {
    /// Remembers a call, and what its id stands for.
    pub(crate) fn open(&mut self, id: AskId, queue: QueueKey, body: u64) {
        let admission = self
            .admissions
            .get_or_insert_with(id.key, || Admission::new(id));
        (admission.queue, admission.body) = (queue, body);
    }

    /// Replaces what a call has. Returns its queue and its ticket, if it had one.
    pub(crate) fn set_state(
        &mut self,
        key: AdmissionKey,
        state: AdmissionState,
    ) -> Option<(QueueKey, Box<Ticket>)> {
        let admission = self
            .admissions
            .get_mut(key)
            .certain("a call is opened before it holds anything")?;
        let mut replaced = None;
        if let AdmissionState::Waiting(ticket) = std::mem::replace(&mut admission.state, state) {
            self.due.remove(ticket.check_at, ticket.place.serial);
            replaced = Some((admission.queue, ticket));
        }
        if let Some(ticket) = admission.ticket() {
            self.due.insert(ticket, key);
        }
        self.tickets = self.due.len() as u64;
        replaced
    }

    /// Changes the ticket of a waiting call, but not its place. `change` is also given the call's queue.
    pub(crate) fn change_ticket(
        &mut self,
        key: AdmissionKey,
        change: impl FnOnce(QueueKey, &mut Ticket),
    ) {
        let waiting = self
            .admissions
            .get_mut(key)
            .and_then(|it| Some((it.queue, it.ticket_mut()?)));
        let Some((queue, ticket)) = waiting.certain("only tickets of waiting calls are changed")
        else {
            return;
        };
        let check_at = ticket.check_at;
        change(queue, ticket);
        if ticket.check_at != check_at {
            self.due.remove(check_at, ticket.place.serial);
            self.due.insert(ticket, key);
        }
    }

    /// Clears the costs of all tickets in these dimensions.
    pub(crate) fn clear_dimensions(&mut self, dimensions: DimensionSet) {
        self.admissions.change_each(|admission| {
            if let Some(ticket) = admission.ticket_mut() {
                dimensions.clear(&mut ticket.units);
            }
        });
    }

    /// Rebuilds what is not stored.
    pub(crate) fn restore(&mut self) {
        if Bug::SnapshotWithoutIds.is_planted() {
            let ids = self
                .admissions
                .sorted()
                .filter(|(_, it)| it.ticket().is_none());
            for key in ids.map(|(key, _)| key).collect::<Vec<_>>() {
                self.admissions.remove(key);
            }
        }
        for (key, admission) in self.admissions.sorted() {
            if let Some(ticket) = admission.ticket() {
                self.due.insert(ticket, key);
            }
        }
    }
}

/// Forgetting.
impl Calls {
    /// Schedules a call without ticket and grant to be forgotten, once no client can retry it. Returns its queue.
    pub(crate) fn forget_later(&mut self, now: Time, key: AdmissionKey) -> Option<QueueKey> {
        let admission = self
            .admissions
            .get_mut(key)
            .certain("only known calls are forgotten")?;
        admission.forget_at = now.after(RELEASED_MEMORY);
        self.forgetting.push_back((admission.forget_at, key));
        Some(admission.queue)
    }

    /// Forgets the next call that is scheduled for `until` or before; false if there is none. It stays if it has become
    /// active, or was scheduled again.
    pub(crate) fn forget_next(&mut self, until: Time) -> bool {
        let Some((at, key)) = self.forgetting.pop_front_if(|(at, _)| *at <= until) else {
            return false;
        };
        let is_over = |it: &Admission| {
            it.forget_at == at
                && matches!(
                    it.state,
                    AdmissionState::Inactive | AdmissionState::Reported
                )
        };
        if self.get(key).is_some_and(is_over) {
            self.admissions.remove(key);
        }
        true
    }

    /// Forgets the call of a forgotten grant, unless it has something else by now.
    pub(crate) fn forget_call_of(&mut self, key: AdmissionKey, id: GrantId) {
        if self.get(key).and_then(Admission::grant) == Some(id) {
            self.admissions.remove(key);
        }
    }

    /// [`Calls::forget_call_of`] for several grants.
    ///
    /// Under load this is one for each new grant, and by then they are no longer in the CPU cache. Each step is a loop
    /// of its own, whose iterations are independent, so that the cache misses overlap.
    pub(crate) fn forget_granted(&mut self, grants: &[(AdmissionKey, GrantId)]) {
        let admissions: Vec<_> = grants.iter().map(|(key, _)| self.get(*key)).collect();
        let granted: Vec<_> = admissions.into_iter().map(|it| it?.grant()).collect();
        for ((key, id), granted) in grants.iter().zip(granted) {
            if granted == Some(*id) {
                self.admissions.remove(*key);
            }
        }
    }

    /// Bounds the schedule, in which cancelled calls leave entries behind until their time comes.
    pub(crate) fn trim_schedule(&mut self) {
        if self.forgetting.len() > IDS_PER_TARGET_MAX {
            self.forget_next(Time::MAX);
        }
    }
}
