//! Money by day, target, tenant, model and label.
//!
//! The recorder adds each booking to its `SpendKey` in `Unwritten`, and notes its `range`. The store (`store::spend`) keeps
//! them by month, and `read` sums them as a request asks. What no node has is `missing`. A `day` is one in UTC.
//!
//! Rules before version 5 tell no bookings, and a target without prices has none. The spend of such calls is each charge in
//! `micro_usd`, and each correction of it.

mod day;
mod missing;
pub(crate) mod range;
mod read;

pub use self::day::Day;
pub use self::missing::{Missing, first_kept, has_forgotten, has_ledgers, has_unmeasured_loss};
pub use self::read::{ReadSpend, Reader, splits};
pub(super) use self::read::{export, export_unwritten, with_present};

use self::range::Ranges;
use super::OTHER;
use crate::limits::{SPEND_UNWRITTEN_LABELS_MAX, SPEND_UNWRITTEN_MAX};
use foldhash::fast::RandomState;
use std::collections::HashMap;
use weir_admission::limits::RESERVE_PART;
use weir_admission::{LabelValue, TargetName, TenantName};
use weir_proto::v1 as wire;

/// Pico-USD in a micro-USD.
pub(crate) const PICO_PER_MICRO: i128 = 1_000_000;

/// The tenant, target, model, label and day to which money belongs. The order is that of the store.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct SpendKey {
    /// The tenant; `None` for all tenants beyond the bounds.
    pub(super) tenant: Option<TenantName>,
    pub(super) target: TargetName,
    /// The value of the priced label.
    pub(super) model: Option<LabelValue>,
    /// The value of the policy's `ledger_label`.
    pub(super) label: Option<LabelValue>,
    pub(super) day: Day,
}

impl SpendKey {
    /// The key under which this money is counted beyond the bounds. Callers choose the names of tenants and models, but
    /// not of targets.
    pub(super) fn among_others(self) -> SpendKey {
        SpendKey {
            tenant: None,
            model: LabelValue::new(OTHER).ok(),
            label: None,
            ..self
        }
    }

    /// The key under which this money is counted beyond the bounds for labels, which are reached first. It keeps the tenant and
    /// the model.
    pub(super) fn among_other_labels(self) -> SpendKey {
        let label = self.label.and_then(|_| LabelValue::new(OTHER).ok());
        SpendKey { label, ..self }
    }
}

/// Money and the calls that spent it. A refund makes them negative.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Amount {
    /// The money in pico-USD, as the ledger books it. Only an answer is rounded, so that no errors add up.
    pub pico_usd: i128,
    /// The number of calls.
    pub calls: i64,
}

impl Amount {
    /// An amount whose money is in micro-USD.
    pub fn of_micro_usd(micro_usd: i64, calls: i64) -> Amount {
        Amount {
            pico_usd: i128::from(micro_usd) * PICO_PER_MICRO,
            calls,
        }
    }

    /// The amount in a row. A node of version 1.0 tells only micro-USD.
    pub fn of_row(row: &wire::SpendRow) -> Amount {
        let calls = row.calls;
        match row.pico_usd.parse() {
            Ok(pico_usd) => Amount { pico_usd, calls },
            Err(_) => Amount::of_micro_usd(row.micro_usd, calls),
        }
    }

    /// Puts this amount into a row.
    pub fn write_to(self, row: &mut wire::SpendRow) {
        (row.micro_usd, row.calls) = (self.micro_usd(), self.calls);
        row.pico_usd = self.pico_usd.to_string();
    }

    /// The money to the nearest micro-USD.
    pub fn micro_usd(self) -> i64 {
        let rounded = (self.pico_usd.saturating_add(PICO_PER_MICRO / 2)).div_euclid(PICO_PER_MICRO);
        i64::try_from(rounded).unwrap_or(if rounded < 0 { i64::MIN } else { i64::MAX })
    }

    /// One call at this price in micro-USD.
    pub(super) fn call(micro_usd: u64) -> Amount {
        Amount::of_micro_usd(i64::try_from(micro_usd).unwrap_or(i64::MAX), 1)
    }

    /// A change to what a call was `charged`, in micro-USD. A call counts from its first money, and no longer once all is
    /// refunded, unless it `is_billed`.
    pub(super) fn correction(charged: u64, change: i64, is_billed: bool) -> Amount {
        let is_refund = charged.checked_add_signed(change) == Some(0);
        let calls = i64::from(charged == 0) - i64::from(is_refund && !is_billed);
        Amount::of_micro_usd(change, calls)
    }

    /// Adds another amount.
    pub fn add(&mut self, more: Amount) {
        self.pico_usd = self.pico_usd.saturating_add(more.pico_usd);
        self.calls = self.calls.saturating_add(more.calls);
    }

    /// The amount that takes this one back.
    #[must_use]
    pub fn negated(self) -> Amount {
        Amount {
            pico_usd: self.pico_usd.saturating_neg(),
            calls: self.calls.saturating_neg(),
        }
    }

    /// True if there is neither money nor a call.
    pub fn is_zero(self) -> bool {
        self == Amount::default()
    }
}

/// An amount to add, with the key to which it belongs.
pub(super) type Entry = (SpendKey, Amount);

/// The spend that is not in the store yet.
#[derive(Debug, Default)]
pub(super) struct Unwritten {
    amounts: HashMap<SpendKey, Amount, RandomState>,
    overflowed: u64,
    /// The bookings that are in `amounts`.
    pub(super) ranges: Ranges,
}

impl Unwritten {
    pub(super) fn add(&mut self, mut spend_key: SpendKey, amount: Amount) {
        if self.amounts.len() >= SPEND_UNWRITTEN_LABELS_MAX
            && !self.amounts.contains_key(&spend_key)
        {
            spend_key = spend_key.among_other_labels();
        }
        if self.amounts.len() >= SPEND_UNWRITTEN_MAX && !self.amounts.contains_key(&spend_key) {
            self.overflowed += 1;
            let tenant = spend_key.tenant.take();
            spend_key = SpendKey {
                tenant,
                ..spend_key.among_others()
            };
            // The reserve keeps the tenant, so that one which invents models cannot take the names of the others' spend.
            let is_full =
                self.amounts.len() >= SPEND_UNWRITTEN_MAX + SPEND_UNWRITTEN_MAX / RESERVE_PART;
            if is_full && !self.amounts.contains_key(&spend_key) {
                spend_key.tenant = None;
            }
        }
        self.amounts.entry(spend_key).or_default().add(amount);
    }

    /// How often something was counted without a spend key of its own.
    pub(super) fn overflowed(&self) -> u64 {
        self.overflowed
    }

    /// The unwritten entries, in no order, and their ranges.
    pub(super) fn into_parts(self) -> (Vec<Entry>, Ranges) {
        (self.amounts.into_iter().collect(), self.ranges)
    }
}
