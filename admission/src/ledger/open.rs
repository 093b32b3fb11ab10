//! The bookings that can still be corrected, and the calls that must not be booked again.
//!
//! A booking is *open* if its call was booked before its end was known: the grant expired, an ungated call still ran, or
//! the work goes on in the background. A late release finds it by its grant, and a report by its call's id and attempt.
//!
//! A report or a late release may be repeated after a long outage, when the target has forgotten the call. So each leaves
//! a small record, which says that the call is *finished*.
//!
//! A call's record names only the grant of its newest attempt. The live grant of an earlier one is *replaced*, and is listed
//! here, so that a report settles it and is not booked beside it.

use super::Detail;
use crate::accounts::Debits;
use crate::calls::AdmissionKey;
use crate::collections::by_tenant::Holdings;
use crate::collections::digest_map::{DigestMap, Epoch, Record};
use crate::collections::hash::sip128;
use crate::encoding::codec::{canonical, canonical_newtype, stored_fields};
use crate::grants::Grant;
use crate::invariant::{Checked, ensure};
use crate::limits::{
    BOOKING_MEMORY, FINISHED_CALLS_MAX, OPEN_BOOKINGS_MAX, RELEASED_MEMORY, UNRELEASED_MEMORY_MIN,
};
use crate::meters::Start;
use crate::planted::Bug;
use crate::types::time::Time;
use crate::{Amounts, Booked, EstimateCause, GrantId, PriorityName, TenantName};
use std::collections::BTreeSet;

/// The digest of a grant, or of one attempt of a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct BookingKey(u128);

canonical_newtype!(BookingKey);

impl BookingKey {
    /// No caller chooses the id of a grant, so its digest needs no secret.
    pub(crate) fn of_grant(id: GrantId) -> BookingKey {
        BookingKey(sip128(id.index.into(), &id.offset.to_le_bytes()))
    }

    pub(crate) fn of_attempt(admission: AdmissionKey, attempt: u64) -> BookingKey {
        BookingKey(sip128(admission, &attempt.to_le_bytes()))
    }

    /// That of the attempt which has this grant; `None` unless the grant is for one call and has a forecast.
    fn of_holder(grant: &Grant) -> Option<BookingKey> {
        let basis = grant.basis().filter(|_| grant.prepaid.is_none())?;
        Some(BookingKey::of_attempt(grant.admission, basis.attempt))
    }
}

/// A call that is booked at an estimate, with all that a correction needs.
#[derive(Debug)]
pub(crate) struct OpenBooking {
    /// The attempt that was sent.
    pub(crate) attempt: BookingKey,
    /// Digest of the principal that may correct it.
    pub(crate) owner: u64,
    pub(crate) tenant: TenantName,
    pub(crate) priority: PriorityName,
    pub(crate) start: Start,
    /// When the call was first booked.
    pub(crate) booked_at: Time,
    /// The estimate. It has its cause even if the call has no price.
    pub(crate) booked: Booked,
    /// The row of the ledger that has the estimate.
    pub(crate) row: Detail,
    /// What the limits that follow the bill count for the call now.
    pub(crate) counted: Amounts,
    /// The part of that which shared limits have not taken, since its caller is confined; mostly empty.
    pub(crate) withheld: Amounts,
    /// The least that those of them count which count reservations; empty if the policy has no such limit.
    pub(crate) reserved: Amounts,
    pub(crate) debits: Debits,
    /// What the provider's limits count for a call that was reported as running; else empty.
    pub(crate) of_provider: Amounts,
}

impl OpenBooking {
    /// True if the call was reported as running, and a grant of it would still live at `now`.
    pub(crate) fn is_running(&self, now: Time) -> bool {
        self.booked.estimated == Some(EstimateCause::Running)
            && now.since(self.start.at) < UNRELEASED_MEMORY_MIN
    }
}

/// The record of an open booking. It is boxed, since a hash table has room for up to twice its records.
#[derive(Debug)]
struct Open {
    /// `None` only while the booking is being removed.
    booking: Option<Box<OpenBooking>>,
    epoch: Epoch,
}

/// The record of a finished call.
#[derive(Debug)]
struct Finished {
    /// What a late release has booked; `None` after a report, and without a price.
    booked: Option<Box<Booked>>,
    tenant: TenantName,
    /// When the call is forgotten.
    until: Time,
    epoch: Epoch,
}

/// The open bookings and the finished calls of one target.
#[derive(Debug, Default)]
pub(crate) struct OpenBookings {
    /// By the key of the grant, or for an ungated call that of the attempt.
    open: DigestMap<Open>,
    finished: DigestMap<Finished>,
    /// The finished calls, by when to forget them. Not stored.
    forgetting: Holdings,
    /// The keys of the open bookings, by when each was first booked, and by its attempt and start. Not stored.
    by_age: Holdings,
    by_attempt: BTreeSet<(BookingKey, Time, BookingKey)>,
    /// The replaced grants, by their attempts. Not stored.
    replaced: BTreeSet<(BookingKey, GrantId)>,
}

stored_fields!(OpenBookings { open, finished });
canonical!(Open { booking, epoch });
canonical!(Finished {
    booked,
    tenant,
    until,
    epoch
});
canonical!(OpenBooking {
    attempt,
    owner,
    tenant,
    priority,
    start,
    booked_at,
    booked,
    row,
    counted,
    withheld,
    reserved,
    debits; V6: of_provider
});

impl Record for Open {
    fn epoch(&mut self) -> &mut Epoch {
        &mut self.epoch
    }
}

impl Record for Finished {
    fn epoch(&mut self) -> &mut Epoch {
        &mut self.epoch
    }
}

/// Open bookings.
impl OpenBookings {
    pub(crate) fn open_count(&self) -> usize {
        self.open.len()
    }

    /// Number of open bookings and finished calls.
    pub(crate) fn len(&self) -> usize {
        self.open.len().saturating_add(self.finished.len())
    }

    pub(crate) fn get(&self, key: BookingKey) -> Option<&OpenBooking> {
        self.open.get(key.0)?.booking.as_deref()
    }

    /// The number of a tenant's open bookings, and those bookings, newest first.
    pub(crate) fn of_tenant(
        &self,
        tenant: &TenantName,
    ) -> (usize, impl Iterator<Item = &OpenBooking>) {
        let keys = self.by_age.newest(tenant, None);
        let bookings = keys.filter_map(|(_, key)| self.get(BookingKey(key)));
        (self.by_age.count(tenant), bookings)
    }

    /// The key of an attempt's open booking, if it has one. If its id was used again, that is the one which started last.
    pub(crate) fn key_of(&self, attempt: BookingKey) -> Option<BookingKey> {
        let last = (attempt, Time::MAX, BookingKey(u128::MAX));
        let (of, _, key) = self.by_attempt.range(..=last).next_back()?;
        (*of == attempt).then_some(*key)
    }

    /// Adds a booking under a key that has none.
    pub(crate) fn insert(&mut self, key: BookingKey, booking: Box<OpenBooking>) {
        self.by_age
            .insert(&booking.tenant, (booking.booked_at, key.0));
        self.by_attempt
            .insert((booking.attempt, booking.start.at, key));
        self.open.get_or_insert_with(key.0, || Open {
            booking: Some(booking),
            epoch: Epoch::default(),
        });
    }

    pub(crate) fn remove(&mut self, key: BookingKey) -> Option<Box<OpenBooking>> {
        let booking = self.open.get_mut(key.0)?.booking.take()?;
        self.open.remove(key.0);
        self.by_age
            .remove(&booking.tenant, (booking.booked_at, key.0));
        self.by_attempt
            .remove(&(booking.attempt, booking.start.at, key));
        Some(booking)
    }

    /// When the oldest booking becomes final.
    pub(crate) fn next_close_at(&self) -> Option<Time> {
        Some(self.by_age.oldest()?.0.after(BOOKING_MEMORY))
    }

    /// Removes the oldest booking if its time is over at `now`. If there are too many, it removes the oldest of the tenant that
    /// has the most. The report of that one may still come, and must not be booked beside the estimate.
    pub(crate) fn close_next(&mut self, now: Time) -> Option<Box<OpenBooking>> {
        let is_over = self.next_close_at()? <= now;
        let (_, key) = match is_over {
            true => self.by_age.oldest()?,
            false => {
                (self.by_age.oldest_of_largest()).filter(|_| self.open.len() > OPEN_BOOKINGS_MAX)?
            }
        };
        let booking = self.remove(BookingKey(key))?;
        if !is_over {
            self.finish(now, (&booking.tenant, booking.attempt), None);
        }
        Some(booking)
    }

    /// See [`State::has_ended`](crate::State::has_ended).
    pub(crate) fn has_ended(&self, now: Time, admission: u128, attempt: u64) -> bool {
        let attempt = BookingKey::of_attempt(admission, attempt);
        let key = self.key_of(attempt);
        let Some(open) = key.and_then(|it| self.get(it)) else {
            return self.is_finished(attempt);
        };
        !open.is_running(now)
    }

    /// The key of this attempt's booking, if its call is taken to run at `now`.
    pub(crate) fn running(&self, now: Time, admission: u128, attempt: u64) -> Option<BookingKey> {
        let key = self.key_of(BookingKey::of_attempt(admission, attempt))?;
        self.get(key)?.is_running(now).then_some(key)
    }
}

/// Replaced grants.
impl OpenBookings {
    /// Notes that the call of a live grant has gone on to another attempt.
    pub(crate) fn note_replaced(&mut self, id: GrantId, grant: &Grant) {
        (self.replaced).extend(BookingKey::of_holder(grant).map(|attempt| (attempt, id)));
    }

    /// Notes that a grant has ended, whether or not it was replaced.
    #[inline]
    pub(crate) fn forget_replaced(&mut self, id: GrantId, grant: &Grant) {
        if !self.replaced.is_empty()
            && let Some(attempt) = BookingKey::of_holder(grant)
        {
            self.replaced.remove(&(attempt, id));
        }
    }

    /// The newest replaced grant of an attempt, if it has any.
    pub(crate) fn replaced(&self, attempt: BookingKey) -> Option<GrantId> {
        let (index, offset) = (u64::MAX, u32::MAX);
        let last = (attempt, GrantId { index, offset });
        let (of, id) = self.replaced.range(..=last).next_back()?;
        (*of == attempt).then_some(*id)
    }
}

/// Finished calls.
impl OpenBookings {
    pub(crate) fn is_finished(&self, key: BookingKey) -> bool {
        self.finished.get(key.0).is_some()
    }

    /// What the late release of a finished grant has booked.
    pub(crate) fn booked(&self, key: BookingKey) -> Option<Booked> {
        self.finished.get(key.0)?.booked.as_deref().copied()
    }

    /// Remembers that a call is finished, unless that is known.
    pub(crate) fn finish(
        &mut self,
        now: Time,
        (tenant, key): (&TenantName, BookingKey),
        booked: Option<Booked>,
    ) {
        if self.is_finished(key) {
            return;
        }
        if self.finished.len() >= FINISHED_CALLS_MAX {
            self.forget(self.forgetting.oldest_of_largest());
        }
        let memory = if Bug::ReportForgottenEarly.is_planted() {
            RELEASED_MEMORY
        } else {
            BOOKING_MEMORY
        };
        let until = now.after(memory);
        self.forgetting.insert(tenant, (until, key.0));
        self.finished.get_or_insert_with(key.0, || Finished {
            booked: booked.map(Box::new),
            tenant: tenant.clone(),
            until,
            epoch: Epoch::default(),
        });
    }

    /// Forgets the next finished call that is scheduled for `until` or before; false if there is none.
    pub(crate) fn forget_next(&mut self, until: Time) -> bool {
        self.forget(self.forgetting.oldest().filter(|(at, _)| *at <= until))
    }

    fn forget(&mut self, entry: Option<(Time, u128)>) -> bool {
        let Some((entry, record)) = entry.and_then(|it| Some((it, self.finished.get(it.1)?)))
        else {
            return false;
        };
        self.forgetting.remove(&record.tenant, entry);
        self.finished.remove(entry.1);
        true
    }
}

impl OpenBookings {
    /// Rebuilds what is not stored.
    pub(crate) fn restore<'a>(&mut self, replaced: impl Iterator<Item = (GrantId, &'a Grant)>) {
        replaced.for_each(|(id, grant)| self.note_replaced(id, grant));
        for (key, it) in self.finished.sorted() {
            self.forgetting.insert(&it.tenant, (it.until, key));
        }
        for (key, Open { booking, .. }) in self.open.sorted() {
            if let Some(booking) = booking {
                self.by_age
                    .insert(&booking.tenant, (booking.booked_at, key));
                self.by_attempt
                    .insert((booking.attempt, booking.start.at, BookingKey(key)));
            }
        }
    }

    pub(crate) fn check<'a>(
        &self,
        replaced: impl Iterator<Item = (GrantId, &'a Grant)>,
    ) -> Checked {
        let replaced = replaced.filter_map(|(id, it)| Some((BookingKey::of_holder(it)?, id)));
        ensure(
            BTreeSet::from_iter(replaced) == self.replaced,
            "replaced grants are indexed",
        )?;
        let is_sound = |_, it: &Open| {
            it.booking.as_ref().is_some_and(|it| {
                it.debits.basis.is_some() && it.booked.estimated.is_some_and(|it| it.is_open())
            })
        };
        ensure(self.open.all(is_sound), "open bookings are estimates")?;
        ensure(
            [self.by_age.total(), self.by_attempt.len()] == [self.open.len(); 2],
            "open bookings are indexed",
        )?;
        ensure(
            self.forgetting.total() == self.finished.len(),
            "each finished call is forgotten in time",
        )
    }
}
