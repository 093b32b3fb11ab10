//! One row of a ledger: whose it is, and how its sums are shown net.

use super::{Entry, Replaced};
use crate::collections::digest_map::{Epoch, Record};
use crate::collections::hash::keyed;
use crate::encoding::codec::{canonical, canonical_tags};
use crate::{Booked, LabelValue, LedgerRow, TenantName};

/// The key of the overflow row.
pub(super) const OVERFLOW: u128 = 0;

/// The last of a call's names that its row has. A full ledger gives them up one by one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Detail {
    /// None: all such calls share one row.
    Overflow,
    Tenant,
    /// The value of the priced label.
    Value,
    /// The value of the policy's `ledger_label`.
    #[default]
    Label,
}

canonical_tags!(Detail, "the detail of a row" { Overflow = 0, Tenant = 1, Value = 2, Label = 3 });

/// The names of a row.
#[derive(Clone, Copy)]
pub(super) struct Names<'a> {
    pub(super) tenant: Option<&'a TenantName>,
    value: Option<&'a LabelValue>,
    label: Option<&'a LabelValue>,
}

impl<'a> Names<'a> {
    pub(super) fn of(entry: &Entry<'a>, detail: Detail) -> Names<'a> {
        Names {
            tenant: Some(entry.tenant).filter(|_| detail >= Detail::Tenant),
            value: entry
                .bill
                .value
                .as_ref()
                .filter(|_| detail >= Detail::Value),
            label: entry
                .bill
                .label
                .as_ref()
                .filter(|_| detail >= Detail::Label),
        }
    }

    pub(super) fn of_row(row: &'a LedgerRow) -> Names<'a> {
        Names {
            tenant: row.tenant.as_ref(),
            value: row.value.as_ref(),
            label: row.label.as_ref(),
        }
    }

    pub(super) fn key(self, secret: u128) -> u128 {
        let Some(tenant) = self.tenant else {
            return OVERFLOW;
        };
        let value = self.value.map_or("", LabelValue::as_str);
        let key = keyed(secret, b'l', [tenant.as_str().as_bytes(), value.as_bytes()]);
        (self.label).map_or(key, |label| keyed(key, b'l', [label.as_str().as_bytes()]))
    }
}

#[derive(Clone, Debug)]
pub(super) struct Row {
    /// The sums before netting, in which `refund` has all that was reversed.
    pub(super) sums: LedgerRow,
    /// The part of that which operators have refunded, and which is therefore taken off the settled sum first.
    refunded: u128,
    epoch: Epoch,
}

canonical!(Row { sums, epoch; V5: refunded });
canonical!(LedgerRow {
    tenant,
    value,
    calls,
    settled,
    estimated; V5: refund, label
});

impl Record for Row {
    fn epoch(&mut self) -> &mut Epoch {
        &mut self.epoch
    }
}

impl Row {
    pub(super) fn new(names: Names<'_>) -> Row {
        Row {
            sums: LedgerRow {
                tenant: names.tenant.cloned(),
                value: names.value.cloned(),
                label: names.label.cloned(),
                ..LedgerRow::default()
            },
            refunded: 0,
            epoch: Epoch::default(),
        }
    }

    pub(super) fn add(&mut self, calls: u32, booked: Booked, replaced: Option<Replaced>) {
        let sums = &mut self.sums;
        sums.calls = sums.calls.saturating_add(calls.into());
        let sum = match booked.estimated {
            Some(_) => &mut sums.estimated,
            None => &mut sums.settled,
        };
        *sum = sum.saturating_add(booked.pico_usd.into());
        if let Some(Replaced { pico_usd, row, .. }) = replaced {
            sums.refund = sums.refund.saturating_add(pico_usd.into());
            let refunded = if row.is_none() { pico_usd } else { 0 };
            self.refunded = self.refunded.saturating_add(refunded.into());
        }
    }

    /// Adds the sums of an `other` row with the same names.
    pub(super) fn absorb(&mut self, other: &Row) {
        let (sums, more) = (&mut self.sums, &other.sums);
        sums.calls = sums.calls.saturating_add(more.calls);
        sums.settled = sums.settled.saturating_add(more.settled);
        sums.estimated = sums.estimated.saturating_add(more.estimated);
        sums.refund = sums.refund.saturating_add(more.refund);
        self.refunded = self.refunded.saturating_add(other.refunded);
    }

    /// The row as reads show it.
    pub(super) fn net(&self) -> LedgerRow {
        self.sums.net(self.refunded)
    }

    /// What is left, net, once this was `taken`; `None` if that has more of anything.
    pub(super) fn without(&self, taken: &LedgerRow) -> Option<LedgerRow> {
        let rest = LedgerRow {
            calls: self.sums.calls.checked_sub(taken.calls)?,
            settled: self.sums.settled.checked_sub(taken.settled)?,
            estimated: self.sums.estimated.checked_sub(taken.estimated)?,
            refund: self.sums.refund.checked_sub(taken.refund)?,
            ..self.sums.clone()
        };
        Some(rest.net(self.refunded))
    }

    /// Goes on with what a take has left.
    pub(super) fn replace(&mut self, rest: LedgerRow) {
        (self.refunded, self.sums) = (self.refunded.min(rest.refund), rest);
    }
}

impl LedgerRow {
    pub(super) fn total(&self) -> u128 {
        self.settled.saturating_add(self.estimated)
    }

    /// This row with its reversals taken off its sums: those that were `refunded` off the settled one first, and the others off
    /// the estimates first.
    fn net(&self, refunded: u128) -> LedgerRow {
        let of_settled = refunded.min(self.refund).min(self.settled);
        let (settled, reversed) = (
            self.settled.saturating_sub(of_settled),
            self.refund.saturating_sub(of_settled),
        );
        let excess = reversed.saturating_sub(self.estimated);
        LedgerRow {
            estimated: self.estimated.saturating_sub(reversed),
            settled: settled.saturating_sub(excess),
            refund: excess.saturating_sub(settled),
            ..self.clone()
        }
    }
}
