//! The canonical encoding of a target. What the tickets and the policy determine is not stored, but rebuilt.

use super::Target;
use crate::encoding::codec::{Canonical, DecodeError, Field, Reader, Writer};
use crate::planted::Bug;
use crate::queue::ticket::Presence;
use crate::types::time::Time;
use crate::{Rules, calls, grants, meters, queue};

/// The fields of a target's parts, in the order of their bytes.
fn layout<F>(
    format: Rules,
    policies: F,
    meters: meters::Fields<F>,
    fair_queue: queue::Fields<F>,
    calls: calls::Fields<F>,
    grants: grants::Fields<F>,
    loans: F,
) -> impl Iterator<Item = F> {
    [
        policies,
        meters.dimensions,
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
        meters.last_start,
        meters.held_until,
        fair_queue.returns,
        meters.largest,
        fair_queue.next_serial,
        calls.tickets,
        grants.live,
        meters.served,
    ]
    .into_iter()
    .chain(format.learns_from_all_tenants().then_some(fair_queue.usage))
    .chain(format.has_loans().then_some(loans))
}

impl Target {
    fn fields(&self) -> impl Iterator<Item = &dyn Field> {
        let policies: &dyn Field = &self.policies;
        layout(
            self.rules,
            policies,
            self.meters.fields(),
            self.fair_queue.fields(),
            self.calls.fields(),
            self.grants.fields(),
            &self.loans,
        )
    }

    pub(super) fn fields_mut(&mut self) -> impl Iterator<Item = &mut dyn Field> {
        let policies: &mut dyn Field = &mut self.policies;
        layout(
            self.rules,
            policies,
            self.meters.fields_mut(),
            self.fair_queue.fields_mut(),
            self.calls.fields_mut(),
            self.grants.fields_mut(),
            &mut self.loans,
        )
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
        target
            .fair_queue
            .reset(target.policies.in_force(), target.meters.width());
        for (queue, ticket) in target.calls.tickets() {
            target.fair_queue.update(queue, ticket, Presence::Lapsed);
        }
        while Bug::SnapshotWithoutPlaces.is_planted()
            && let Some((key, ticket)) = target.calls.next_due(Time::MAX)
        {
            target.drop_ticket(ticket.due, key);
        }
        Ok(target)
    }
}
