//! What a provider account allows a prepaid grant, and how its steps correct the account.

use super::{AccountKey, Debit, ProviderAccountState};
use crate::Micros;
use crate::estimate::{Revision, Tab};
use crate::meters::{Sizing, Start};
use crate::types::time::Time;

impl ProviderAccountState {
    /// The most calls that a prepaid grant may have; `None` if nothing bounds them.
    pub(crate) fn portion(&self, sizing: Sizing<'_>) -> Option<u64> {
        // A probe is one call.
        let held = self.hold.cause(sizing.now).map(|_| 1);
        let limits = (self.bounded()).filter_map(|it| it.meter.meters.portion(sizing));
        limits.chain(held).min()
    }

    /// Applies a step, in which `started` calls are new, and returns the account's key.
    pub(crate) fn revise(
        &mut self,
        now: Time,
        debit: Debit,
        (start, late): (Start, Option<Micros>),
        revision: Revision<'_>,
        started: u32,
    ) -> AccountKey {
        self.backoff.started(started);
        let (old, new) = (
            revision.old.map(Tab::of_provider),
            revision.new.of_provider(),
        );
        let revision = Revision {
            charge: revision.charge,
            old: old.as_ref(),
            new: &new,
        };
        for limit in self.debited(debit) {
            let (old, new) = revision.counted(limit.index, limit.counts_reservations());
            limit
                .meter
                .meters
                .revise(now, (start, late), |_, _| (old, new));
            // As with a single call, a refusal costs its time in the pace, and is not among what was served.
            limit.meter.delay(now, revision.refunds(limit.index));
            let (was_refused, refused) = revision.refused(limit.index);
            let was_served = old.cost.units.saturating_sub(was_refused);
            let served = new.cost.units.saturating_sub(refused);
            limit
                .history
                .replace(now, limit.known.per, start.at, was_served, served);
        }
        self.key
    }
}
