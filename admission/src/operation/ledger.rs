//! The rows of a ledger, and how an operator takes them out once they are billed.

use crate::{LabelValue, Rules, TargetName, TenantName};

/// The money that one tenant has spent on calls with one value of the priced label, such as one model.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LedgerRow {
    /// The tenant; `None` in the overflow row, which has all calls that found the ledger full.
    pub tenant: Option<TenantName>,
    /// The value of the priced label; `None` for calls without it, and in the overflow row.
    pub value: Option<LabelValue>,
    /// Number of calls that were booked. One whose estimate is later corrected to nothing stays among them.
    pub calls: u64,
    /// Prices of the calls that reported their whole use, in pico-USD.
    pub settled: u128,
    /// Prices of the others, in pico-USD: they left out a priced dimension, or their grants expired.
    pub estimated: u128,
    /// What the tenant is owed, in pico-USD: refunds, and corrections of estimates that were taken, beyond what the row
    /// has. The other two sums are then 0.
    pub refund: u128,
    /// The value of the policy's `ledger_label`; `None` for calls without it, and for those that found the ledger full.
    pub label: Option<LabelValue>,
}

/// Subtracts rows that were read before, so that what was booked since then stays.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TakeLedger {
    /// The target. It may have been deleted.
    pub target: TargetName,
    /// One more than the [`takes`](crate::LedgerPage::takes) of the page that the rows are from.
    pub number: u64,
    /// The rows to subtract: at most [`LEDGER_PAGE_MAX`](crate::limits::LEDGER_PAGE_MAX), all different.
    pub rows: Vec<LedgerRow>,
}

impl TakeLedger {
    /// The oldest rules that know everything in the take.
    pub(crate) fn rules_needed(&self) -> Rules {
        if self
            .rows
            .iter()
            .any(|row| row.refund > 0 || row.label.is_some())
        {
            Rules::V5
        } else {
            Rules::V4
        }
    }
}

/// The answer to a [`TakeLedger`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TakeOutcome {
    /// The rows were subtracted now.
    Taken,
    /// The last take had this number and these rows; nothing changed.
    Already,
    /// Another take came in between, or the ledger has less than a row says; nothing changed.
    Conflict {
        /// Number of takes so far.
        takes: u64,
    },
}
