//! Money by day, target, tenant and model.
//!
//! The recorder adds each charge and each correction to its `SpendKey` in `Unwritten`. The store (`store::spend`) keeps
//! them by month, and `read` sums them as a request asks. A `day` is one in UTC.

mod day;
mod read;

pub use self::day::Day;
pub(super) use self::read::export;
pub use self::read::{ReadSpend, Reader};

use super::OTHER;
use crate::limits::SPEND_UNWRITTEN_MAX;
use foldhash::fast::RandomState;
use std::collections::HashMap;
use weir_admission::{LabelValue, TargetName, TenantName};

/// The tenant, target, model and day to which money belongs. The order is that of the store.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct SpendKey {
    /// The tenant; `None` for all tenants beyond the bounds.
    pub(super) tenant: Option<TenantName>,
    pub(super) target: TargetName,
    /// The value of the priced label.
    pub(super) model: Option<LabelValue>,
    pub(super) day: Day,
}

impl SpendKey {
    /// The key under which this money is counted beyond the bounds. Callers choose the names of tenants and models, but
    /// not of targets.
    pub(super) fn among_others(self) -> SpendKey {
        SpendKey {
            tenant: None,
            model: LabelValue::new(OTHER).ok(),
            ..self
        }
    }
}

/// Money and the calls that spent it. A refund makes them negative.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Amount {
    pub(super) micro_usd: i64,
    pub(super) calls: i64,
}

impl Amount {
    /// One call at this price.
    pub(super) fn call(micro_usd: u64) -> Amount {
        Amount {
            micro_usd: i64::try_from(micro_usd).unwrap_or(i64::MAX),
            calls: 1,
        }
    }

    /// A change to what a call was `charged`, in micro-USD. A call counts from its first money, and no longer once all is
    /// refunded, unless it `is_billed`.
    pub(super) fn correction(charged: u64, change: i64, is_billed: bool) -> Amount {
        let is_refund = charged.checked_add_signed(change) == Some(0);
        Amount {
            micro_usd: change,
            calls: i64::from(charged == 0) - i64::from(is_refund && !is_billed),
        }
    }

    pub(super) fn add(&mut self, more: Amount) {
        self.micro_usd = self.micro_usd.saturating_add(more.micro_usd);
        self.calls = self.calls.saturating_add(more.calls);
    }

    pub(super) fn negated(self) -> Amount {
        Amount {
            micro_usd: self.micro_usd.saturating_neg(),
            calls: self.calls.saturating_neg(),
        }
    }

    pub(super) fn is_zero(self) -> bool {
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
}

impl Unwritten {
    pub(super) fn add(&mut self, mut spend_key: SpendKey, amount: Amount) {
        if self.amounts.len() >= SPEND_UNWRITTEN_MAX && !self.amounts.contains_key(&spend_key) {
            self.overflowed += 1;
            spend_key = spend_key.among_others();
        }
        self.amounts.entry(spend_key).or_default().add(amount);
    }

    /// How often something was counted without a spend key of its own.
    pub(super) fn overflowed(&self) -> u64 {
        self.overflowed
    }

    /// The unwritten entries, in no order.
    pub(super) fn into_entries(self) -> Vec<Entry> {
        self.amounts.into_iter().collect()
    }
}
