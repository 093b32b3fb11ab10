//! The ledger of a target, with what keeps each amount from being booked twice.

use super::{Adjustments, Keying, Ledger, OpenBookings};
use crate::grants::Grant;
use crate::invariant::Checked;
use crate::types::time::Time;
use crate::{AccountsView, GrantId, Micros};

/// How often a deleted target with a ledger is checked for whether that has been taken.
const LEDGER_CHECK_EVERY: Micros = 60_000_000;

/// All that a target knows of money that was spent. It outlives the target's policy.
#[derive(Debug, Default)]
pub(crate) struct Books {
    /// The money that each tenant has spent.
    pub(crate) ledger: Ledger,
    /// The bookings that can still be corrected, and the calls that must not be booked again.
    pub(crate) bookings: OpenBookings,
    /// The top-ups, charges and refunds that must not be applied again.
    pub(crate) adjustments: Adjustments,
    /// A deleted target is remembered at least until this time, for the sake of its ledger.
    pub(crate) kept_until: Time,
}

impl Books {
    /// The number of rows, bookings and adjustments that are remembered.
    pub(crate) fn len(&self) -> usize {
        let booked = self.ledger.len().saturating_add(self.bookings.len());
        booked.saturating_add(self.adjustments.len())
    }

    /// Adds the figures of the books to the `rest` of a view.
    pub(crate) fn view(&self, rest: AccountsView) -> AccountsView {
        AccountsView {
            ledger_rows: self.ledger.len() as u64,
            ledger_overflow_calls: self.ledger.overflow_calls(),
            booked: self.ledger.booked(),
            reversed: self.ledger.totals().reversed,
            open_bookings: self.bookings.open_count() as u64,
            adjustments: self.adjustments.len() as u64,
            ..rest
        }
    }

    /// Keeps the books for a while longer if money is not taken, may be corrected, or `is_owed` by a live grant. True if it does.
    pub(crate) fn keep(&mut self, now: Time, is_owed: impl FnOnce() -> bool) -> bool {
        let is_kept = self.ledger.is_needed(now) || self.bookings.open_count() > 0 || is_owed();
        if is_kept {
            self.kept_until = now.after(LEDGER_CHECK_EVERY);
        }
        is_kept
    }

    /// Rebuilds what is not stored. `replaced` has the live grants whose calls have gone on to other attempts.
    pub(crate) fn restore<'a>(&mut self, replaced: impl Iterator<Item = (GrantId, &'a Grant)>) {
        self.ledger.restore();
        self.adjustments.restore();
        self.bookings.restore(replaced);
    }

    pub(crate) fn check<'a>(
        &self,
        Keying { secret, rules }: Keying,
        replaced: impl Iterator<Item = (GrantId, &'a Grant)>,
    ) -> Checked {
        // What was entered before the target had a secret stands at a key without one, until the upgrade moves it.
        let secrets: &[u128] = match rules.gives_all_targets_the_secret() {
            true => &[secret],
            false => &[secret, 0],
        };
        self.ledger.check(secrets)?;
        self.adjustments.check(secrets, rules)?;
        self.bookings.check(replaced)
    }
}
