//! The canonical encoding of a target. What the tickets and the policy determine is not stored, but rebuilt.

use super::Target;
use crate::encoding::codec::{Canonical, DecodeError, Field, Reader, Writer};
use crate::planted::Bug;
use crate::queue::ticket::Presence;
use crate::types::time::Time;
use crate::{Rules, calls, grants, ledger, meters, queue};

/// The stored fields of each part of a target.
struct Parts<F> {
    policies: F,
    dimensions: F,
    meters: meters::set::Fields<F>,
    traffic: meters::traffic::Fields<F>,
    fair_queue: queue::Fields<F>,
    calls: calls::Fields<F>,
    grants: grants::Fields<F>,
    loans: F,
    accounts: [F; 8],
    ledger: ledger::Fields<F>,
    shed: F,
    kept_until: F,
    bookings: ledger::BookingFields<F>,
    adjustments: ledger::AdjustmentFields<F>,
    waits: F,
}

impl<F> Parts<F> {
    /// The fields in the order of their bytes. The first format fixed that order, so it mixes the parts.
    fn layout(self, format: Rules) -> impl Iterator<Item = F> {
        let Parts {
            policies,
            dimensions,
            meters,
            traffic,
            fair_queue,
            calls,
            grants,
            loans,
            accounts,
            ledger,
            shed,
            kept_until,
            bookings,
            adjustments,
            waits,
        } = self;
        let of_accounts = accounts
            .into_iter()
            .chain(ledger.all())
            .chain([shed, kept_until]);
        [
            policies,
            dimensions,
            meters.in_force,
            meters.retired,
            fair_queue.priorities,
            fair_queue.tenants,
            calls.admissions,
            grants.table,
            calls.forgetting,
            grants.expiring,
            grants.ended,
            fair_queue.idle,
            fair_queue.virtual_time,
            traffic.last_start,
            traffic.held_until,
            fair_queue.returns,
            traffic.largest,
            fair_queue.next_serial,
            calls.tickets,
            grants.live,
            traffic.served,
        ]
        .into_iter()
        .chain(format.learns_from_all_tenants().then_some(fair_queue.usage))
        .chain(format.has_loans().then_some(loans))
        .chain(of_accounts.filter(move |_| format.has_accounts()))
        .chain(bookings.all().filter(move |_| format.corrects_bookings()))
        .chain(adjustments.all().filter(move |_| format.sells_credit()))
        .chain(format.isolates_tenants().then_some(waits))
    }
}

impl Target {
    fn fields(&self) -> impl Iterator<Item = &dyn Field> {
        let parts = Parts::<&dyn Field> {
            policies: &self.policies,
            dimensions: &self.dimensions,
            meters: self.meters.fields(),
            traffic: self.traffic.fields(),
            fair_queue: self.fair_queue.fields(),
            calls: self.calls.fields(),
            grants: self.grants.fields(),
            loans: &self.loans,
            accounts: self.accounts.fields(),
            ledger: self.books.ledger.fields(),
            shed: &self.shed,
            kept_until: &self.books.kept_until,
            bookings: self.books.bookings.fields(),
            adjustments: self.books.adjustments.fields(),
            waits: &self.waits,
        };
        parts.layout(self.rules)
    }

    pub(super) fn fields_mut(&mut self) -> impl Iterator<Item = &mut dyn Field> {
        let parts = Parts::<&mut dyn Field> {
            policies: &mut self.policies,
            dimensions: &mut self.dimensions,
            meters: self.meters.fields_mut(),
            traffic: self.traffic.fields_mut(),
            fair_queue: self.fair_queue.fields_mut(),
            calls: self.calls.fields_mut(),
            grants: self.grants.fields_mut(),
            loans: &mut self.loans,
            accounts: self.accounts.fields_mut(),
            ledger: self.books.ledger.fields_mut(),
            shed: &mut self.shed,
            kept_until: &mut self.books.kept_until,
            bookings: self.books.bookings.fields_mut(),
            adjustments: self.books.adjustments.fields_mut(),
            waits: &mut self.waits,
        };
        parts.layout(self.rules)
    }
}

impl Canonical for Target {
    fn put(&self, out: &mut Writer) {
        self.fields().for_each(|field| field.write(out));
    }

    fn take(from: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let mut target = Target::new(from.format());
        target.fields_mut().try_for_each(|field| field.read(from))?;
        target.calls.restore();
        target.fair_queue.restore();
        target
            .fair_queue
            .reset(target.policies.in_force(), target.dimensions.width());
        for (queue, ticket) in target.calls.tickets() {
            target.fair_queue.update(queue, ticket, Presence::Lapsed);
        }
        target.restore_accounts();
        while Bug::SnapshotWithoutPlaces.is_planted()
            && let Some((key, ticket)) = target.calls.next_due(Time::MAX)
        {
            target.drop_ticket(ticket.due, key);
        }
        Ok(target)
    }
}
