//! What each tenant has spent, to the last pico-dollar.
//!
//! Under a policy with prices, a grant gets a [`Bill`] with the prices of that moment (`bill.rs`). When the grant ends,
//! its price is *booked* to the row of its tenant and priced value: as settled if the call has reported all that is
//! priced, and otherwise as estimated. A grant ends once, so each call is booked once. A prepaid grant books
//! in each step the calls that have ended since the one before.
//!
//! An operator reads the rows, bills them, and then *takes* them: they are subtracted, so that what was booked in between
//! stays. Takes are numbered, which makes a repeated one harmless and lets only one of two concurrent ones succeed.
//!
//! # Invariant
//!
//! All rows and all takes together are what was booked. Nothing else removes money: not a full ledger, whose overflow
//! row takes the rest, and not the deletion of its target, which is remembered until the ledger is empty.

mod bill;

use crate::collections::digest_map::{DigestMap, Epoch, Record};
use crate::collections::hash::{keyed, sip128};
use crate::encoding::codec::{Canonical, canonical, encoded, stored_fields};
use crate::invariant::{Checked, ensure};
use crate::limits::{LEDGER_PAGE_MAX, LEDGER_ROWS_MAX, TAKE_MEMORY};
use crate::planted::Bug;
use crate::types::time::Time;
use crate::{LabelValue, LedgerPage, LedgerRow, Rules, TakeLedger, TakeOutcome, TenantName};
use std::collections::BTreeSet;

pub(crate) use bill::{Bill, Price};

/// The key of the overflow row.
const OVERFLOW: u128 = 0;

/// The ledger of one target.
#[derive(Debug, Default)]
pub(crate) struct Ledger {
    rows: DigestMap<Row>,
    totals: Totals,
    /// The keys of the rows, for reading them in pages. Not stored.
    keys: BTreeSet<u128>,
}

#[derive(Debug)]
struct Row {
    sums: LedgerRow,
    epoch: Epoch,
}

#[derive(Debug, Default)]
struct Totals {
    /// All money that was ever booked, in pico-USD.
    booked: u128,
    /// All money that operators have taken, in pico-USD.
    taken: u128,
    /// Number of takes.
    takes: u64,
    /// Digest of the rows of the last one.
    last_take: u128,
    /// When that was.
    last_taken_at: Time,
}

stored_fields!(Ledger { rows, totals });
canonical!(Row { sums, epoch });
canonical!(Totals {
    booked,
    taken,
    takes,
    last_take,
    last_taken_at
});
canonical!(LedgerRow {
    tenant,
    value,
    calls,
    settled,
    estimated
});

impl Record for Row {
    fn epoch(&mut self) -> &mut Epoch {
        &mut self.epoch
    }
}

fn key_of(secret: u128, tenant: Option<&TenantName>, value: Option<&LabelValue>) -> u128 {
    let value = value.map_or("", LabelValue::as_str);
    tenant.map_or(OVERFLOW, |tenant| {
        keyed(secret, b'l', [tenant.as_str().as_bytes(), value.as_bytes()])
    })
}

impl LedgerRow {
    fn total(&self) -> u128 {
        self.settled.saturating_add(self.estimated)
    }

    /// This row less `other`; `None` if `other` has more of anything.
    fn minus(&self, other: &LedgerRow) -> Option<LedgerRow> {
        Some(LedgerRow {
            calls: self.calls.checked_sub(other.calls)?,
            settled: self.settled.checked_sub(other.settled)?,
            estimated: self.estimated.checked_sub(other.estimated)?,
            ..self.clone()
        })
    }
}

impl Ledger {
    pub(crate) fn len(&self) -> usize {
        self.rows.len()
    }

    /// True while the ledger has rows, or an operator may still ask whether the last take was applied.
    pub(crate) fn is_needed(&self, now: Time) -> bool {
        self.rows.len() > 0
            || (self.totals.takes > 0 && now.since(self.totals.last_taken_at) < TAKE_MEMORY)
    }

    /// All that was ever booked, in pico-USD.
    pub(crate) fn booked(&self) -> u128 {
        self.totals.booked
    }

    pub(crate) fn overflow_calls(&self) -> u64 {
        self.rows.get(OVERFLOW).map_or(0, |row| row.sums.calls)
    }

    /// Books some calls at this price for all.
    pub(crate) fn book(
        &mut self,
        secret: u128,
        tenant: &TenantName,
        bill: &Bill,
        (calls, price): (u32, Price),
    ) {
        if price.is_estimate && Bug::EstimateNotBooked.is_planted() {
            return;
        }
        let mut names = (Some(tenant), bill.value.as_ref());
        let mut key = key_of(secret, names.0, names.1);
        if self.rows.len() >= LEDGER_ROWS_MAX && self.rows.get(key).is_none() {
            (names, key) = ((None, None), OVERFLOW);
        }
        let Row { sums, .. } = self.rows.get_or_insert_with(key, || {
            self.keys.insert(key);
            let sums = LedgerRow {
                tenant: names.0.cloned(),
                value: names.1.cloned(),
                ..LedgerRow::default()
            };
            Row {
                sums,
                epoch: Epoch::default(),
            }
        });
        sums.calls = sums.calls.saturating_add(calls.into());
        let sum = if price.is_estimate {
            &mut sums.estimated
        } else {
            &mut sums.settled
        };
        *sum = sum.saturating_add(price.pico_usd.into());
        self.totals.booked = self.totals.booked.saturating_add(price.pico_usd.into());
    }

    /// Up to `most` rows, whose keys are `from` this one on.
    pub(crate) fn page(&self, from: u128, most: usize) -> LedgerPage {
        let mut keys = self.keys.range(from..).copied();
        let rows = keys.by_ref().take(most.clamp(1, LEDGER_PAGE_MAX));
        let rows = rows
            .filter_map(|key| Some(self.rows.get(key)?.sums.clone()))
            .collect();
        LedgerPage {
            rows,
            next: keys.next(),
            takes: self.totals.takes,
        }
    }

    /// Subtracts all rows of a take or none, and drops those that are then empty.
    pub(crate) fn take(&mut self, now: Time, secret: u128, take: &TakeLedger) -> TakeOutcome {
        let digest = sip128(secret, &encoded(Rules::V4, |out| take.rows.put(out)));
        let takes = self.totals.takes;
        if takes > 0 && (take.number, digest) == (takes, self.totals.last_take) {
            return TakeOutcome::Already;
        }
        let mut seen = BTreeSet::new();
        let rests = take.rows.iter().map(|row| {
            let key = key_of(secret, row.tenant.as_ref(), row.value.as_ref());
            Some((
                key,
                self.rows
                    .get(key)
                    .filter(|_| seen.insert(key))?
                    .sums
                    .minus(row)?,
            ))
        });
        let rests: Option<Vec<_>> = rests.collect();
        let Some(rests) = rests.filter(|_| Some(take.number) == takes.checked_add(1)) else {
            return TakeOutcome::Conflict { takes };
        };
        for (key, rest) in rests {
            if rest.calls == 0 && rest.total() == 0 {
                self.rows.remove(key);
                self.keys.remove(&key);
            } else if let Some(row) = self.rows.get_mut(key) {
                row.sums = rest;
            }
        }
        let taken = take
            .rows
            .iter()
            .map(LedgerRow::total)
            .fold(self.totals.taken, u128::saturating_add);
        self.totals = Totals {
            taken,
            takes: take.number,
            last_take: digest,
            last_taken_at: now,
            ..self.totals
        };
        TakeOutcome::Taken
    }

    /// Rebuilds what is not stored.
    pub(crate) fn restore(&mut self) {
        self.keys = self.rows.sorted().map(|(key, _)| key).collect();
    }

    pub(crate) fn check(&self, secret: u128) -> Checked {
        let mut total = self.totals.taken;
        let is_sound = self.rows.all(|key, Row { sums, .. }| {
            total = total.saturating_add(sums.total());
            key == key_of(secret, sums.tenant.as_ref(), sums.value.as_ref())
                && self.keys.contains(&key)
        });
        ensure(
            is_sound && self.keys.len() == self.rows.len(),
            "rows of the ledger stand at their keys",
        )?;
        ensure(
            total == self.totals.booked,
            "the ledger and its takes are all that was booked",
        )
    }
}
