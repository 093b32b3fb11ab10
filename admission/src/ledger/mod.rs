//! What each tenant has spent, to the last pico-dollar.
//!
//! Under a policy with prices, a grant gets a [`Bill`] with the prices of that moment (`bill.rs`). When the grant ends,
//! its price is *booked* to the row of its tenant and priced value: as settled if the call has reported all that is
//! priced, and otherwise as estimated. A prepaid grant books in each step the calls that have ended since the one before.
//!
//! A call that is booked before its end is known stays *open* for a while (`open.rs`). When the truth comes, its estimate
//! is *reversed* and its price is booked, so each call has one net booking.
//!
//! An operator reads the rows, bills them, and then *takes* them: they are subtracted, so that what was booked in between
//! stays. Between takes the stored sums only grow, reversals too, so no correction can fail a take. Reads show the sums
//! net, and a take nets what it leaves. Takes are numbered, which makes a repeated one harmless and lets only one of two concurrent ones succeed.
//!
//! # Invariant
//!
//! All rows and all takes together are what was booked and not reversed. Nothing else removes money: not a full ledger, which books
//! in less detail (`row.rs`), and not the deletion of its target, which is remembered until the ledger is empty.

mod adjustments;
mod bill;
mod books;
mod open;
mod row;

use crate::collections::by_tenant::{ByTenant, Capacity};
use crate::collections::digest_map::DigestMap;
use crate::collections::hash::sip128;
use crate::encoding::codec::{Canonical, canonical, encoded, stored_fields};
use crate::invariant::{Checked, ensure};
use crate::limits::{
    LEDGER_PAGE_MAX, LEDGER_ROWS_MAX, LEDGER_TENANT_ROWS_MAX, PICO_PER_MICRO, TAKE_MEMORY,
};
use crate::planted::Bug;
use crate::types::time::Time;
use crate::{
    Booked, Booking, LedgerPage, LedgerRow, LedgerTotals, Micros, Page, TakeLedger, TakeOutcome,
    TenantName, Transfer,
};
use row::{Names, OVERFLOW, Row};
use std::collections::BTreeSet;

pub(crate) use adjustments::{Adjustments, Fields as AdjustmentFields, Keying};
pub(crate) use bill::Bill;
pub(crate) use books::Books;
pub(crate) use open::{BookingKey, Fields as BookingFields, OpenBooking, OpenBookings};
pub(crate) use row::Detail;

/// The ledger of one target.
#[derive(Debug, Default)]
pub(crate) struct Ledger {
    rows: DigestMap<Row>,
    totals: Totals,
    /// The keys of the rows, for reading them in pages, and those of each tenant. Not stored.
    keys: BTreeSet<u128>,
    by_tenant: ByTenant,
    /// The bookings that the shard has not collected yet, which it does within each log entry. Not stored.
    recent: Vec<Booking>,
}

/// An amount to book.
#[derive(Clone, Copy)]
pub(crate) struct Entry<'a> {
    pub(crate) tenant: &'a TenantName,
    pub(crate) bill: &'a Bill,
    pub(crate) booked: Booked,
    /// The calls that were not booked before.
    pub(crate) calls: u32,
    /// The calls that `booked` is for.
    pub(crate) of_calls: u32,
    pub(crate) replaces: Option<Replaced>,
}

/// The estimate that a correction reverses, or the settled amount that a refund does.
#[derive(Clone, Copy)]
pub(crate) struct Replaced {
    pub(crate) pico_usd: u64,
    /// The row of the estimate; `None` for a refund, which is booked like a new amount.
    pub(crate) row: Option<Detail>,
    /// The time since its call was first booked.
    pub(crate) age: Micros,
}

impl<'a> Entry<'a> {
    /// The first booking of one call.
    pub(crate) fn of_call(tenant: &'a TenantName, bill: &'a Bill, booked: Booked) -> Entry<'a> {
        Entry {
            tenant,
            bill,
            booked,
            calls: 1,
            of_calls: 1,
            replaces: None,
        }
    }

    /// An operator's charge or refund.
    pub(crate) fn of_transfer(
        tenant: &'a TenantName,
        bill: &'a Bill,
        transfer: Transfer,
    ) -> Entry<'a> {
        let (charged, refunded) = match transfer {
            Transfer::Charge(units) => (units, None),
            Transfer::Refund(units) => (0, Some(units)),
        };
        Entry {
            tenant,
            bill,
            booked: Booked {
                pico_usd: charged.saturating_mul(PICO_PER_MICRO),
                estimated: None,
            },
            calls: 0,
            of_calls: 0,
            replaces: refunded.map(|units| Replaced {
                pico_usd: units.saturating_mul(PICO_PER_MICRO),
                row: None,
                age: 0,
            }),
        }
    }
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
    /// All refunds that operators have taken, in pico-USD.
    refunded: u128,
    published: LedgerTotals,
}

stored_fields!(Ledger { rows, totals });
canonical!(Totals {
    booked,
    taken,
    takes,
    last_take,
    last_taken_at; V5: refunded, published
});
canonical!(LedgerTotals {
    began,
    bookings,
    calls,
    booked,
    reversed
});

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

    pub(crate) fn totals(&self) -> LedgerTotals {
        self.totals.published
    }

    /// The bookings since the last call of this method.
    pub(crate) fn take_recent(&mut self) -> Vec<Booking> {
        std::mem::take(&mut self.recent)
    }

    /// The most detailed row for an entry that exists or has room.
    fn detail_for(&self, secret: u128, has_reserve: bool, entry: &Entry<'_>) -> Detail {
        let exists = |detail| {
            self.rows
                .get(Names::of(entry, detail).key(secret))
                .is_some()
        };
        let held = |most| {
            if has_reserve {
                self.by_tenant.count(entry.tenant, most)
            } else {
                most
            }
        };
        let rows = Capacity(LEDGER_ROWS_MAX);
        if self.len() < LEDGER_ROWS_MAX || exists(Detail::Label) || rows.has_room(self.len(), held)
        {
            return Detail::Label;
        }
        let with_tenants = rows.with_reserve().saturating_add(LEDGER_TENANT_ROWS_MAX);
        match has_reserve {
            true if exists(Detail::Value) => Detail::Value,
            true if exists(Detail::Tenant) || self.len() < with_tenants => Detail::Tenant,
            true | false => Detail::Overflow,
        }
    }

    /// Books an amount, and returns to which row. The spend has counted the charge of a call from older rules already, so
    /// only that of another `is_published`.
    pub(crate) fn book(
        &mut self,
        now: Time,
        (secret, is_published): (u128, bool),
        entry: Entry<'_>,
    ) -> Detail {
        if entry.booked.estimated.is_some() && Bug::EstimateNotBooked.is_planted() {
            return Detail::Label;
        }
        // A correction belongs in the row of its estimate. The open bookings bound the rows that this adds to a full ledger.
        let detail = entry.replaces.and_then(|it| it.row);
        let detail = detail.unwrap_or_else(|| self.detail_for(secret, is_published, &entry));
        let names = Names::of(&entry, detail);
        let row = self.open_row(names.key(secret), names);
        let replaced = (entry.replaces).filter(|_| !Bug::CorrectionNotReversed.is_planted());
        row.add(entry.calls, entry.booked, replaced);
        self.totals.booked = self
            .totals
            .booked
            .saturating_add(entry.booked.pico_usd.into());
        if is_published {
            self.publish(now, &entry, replaced.map_or(0, |it| it.pico_usd));
        }
        detail
    }

    fn open_row(&mut self, key: u128, names: Names<'_>) -> &mut Row {
        self.rows.get_or_insert_with(key, || {
            self.keys.insert(key);
            (names.tenant).map(|tenant| self.by_tenant.insert(tenant, key));
            Row::new(names)
        })
    }

    fn remove_row(&mut self, key: u128, tenant: Option<&TenantName>) {
        self.rows.remove(key);
        self.keys.remove(&key);
        if let Some(tenant) = tenant {
            self.by_tenant.remove(tenant, key);
        }
    }

    /// Adds each row that was booked under another secret to the one at its key under this `secret`.
    pub(crate) fn rekey(&mut self, secret: u128) {
        let rows = self.rows.sorted();
        let misplaced = rows.filter(|(key, row)| *key != Names::of_row(&row.sums).key(secret));
        for (key, row) in Vec::from_iter(misplaced.map(|(key, row)| (key, row.clone()))) {
            let names = Names::of_row(&row.sums);
            self.remove_row(key, names.tenant);
            self.open_row(names.key(secret), names).absorb(&row);
        }
    }

    /// Notes a booking for those who record the spend.
    fn publish(&mut self, now: Time, entry: &Entry<'_>, reversed: u64) {
        let (totals, booked) = (&mut self.totals.published, entry.booked);
        if totals.bookings == 0 {
            totals.began = now.since(Time::ZERO);
        }
        totals.bookings = totals.bookings.saturating_add(1);
        totals.calls = totals.calls.saturating_add(entry.calls.into());
        totals.booked = totals.booked.saturating_add(booked.pico_usd.into());
        totals.reversed = totals.reversed.saturating_add(reversed.into());
        self.recent.push(Booking {
            tenant: entry.tenant.clone(),
            value: entry.bill.value.clone(),
            label: entry.bill.label.clone(),
            calls: entry.calls,
            booked: booked.pico_usd,
            reversed,
            estimated: booked.estimated.map(|cause| (cause, entry.of_calls)),
            age: entry.replaces.map_or(0, |it| it.age),
            totals: *totals,
        });
    }

    /// Up to `most` rows, whose keys are `from` this one on.
    pub(crate) fn page(&self, from: u128, most: usize) -> LedgerPage {
        let mut keys = self.keys.range(from..).copied();
        let rows = keys.by_ref().take(most.clamp(1, LEDGER_PAGE_MAX));
        let rows = rows
            .filter_map(|key| Some(self.rows.get(key)?.net()))
            .collect();
        LedgerPage {
            rows,
            next: keys.next(),
            takes: self.totals.takes,
        }
    }

    /// Up to `most` of a tenant's rows, whose keys are `from` this one on.
    pub(crate) fn rows_of(&self, tenant: &TenantName, from: u128, most: usize) -> Page<LedgerRow> {
        let mut keys = self.by_tenant.of(tenant, from);
        let rows = keys.by_ref().take(most.clamp(1, LEDGER_PAGE_MAX));
        let items = rows
            .filter_map(|key| Some(self.rows.get(key)?.net()))
            .collect();
        let next = keys.next();
        Page { items, next }
    }

    /// Subtracts all rows of a take or none, and drops those that are then empty.
    pub(crate) fn take(&mut self, now: Time, secret: u128, take: &TakeLedger) -> TakeOutcome {
        let digest = sip128(
            secret,
            &encoded(take.rules_needed(), |out| take.rows.put(out)),
        );
        let takes = self.totals.takes;
        if takes > 0 && (take.number, digest) == (takes, self.totals.last_take) {
            return TakeOutcome::Already;
        }
        let mut seen = BTreeSet::new();
        let rests = take.rows.iter().map(|row| {
            let key = Names::of_row(row).key(secret);
            let known = self.rows.get(key).filter(|_| seen.insert(key))?;
            Some((key, known.without(row)?))
        });
        let rests: Option<Vec<_>> = rests.collect();
        let Some(rests) = rests.filter(|_| Some(take.number) == takes.checked_add(1)) else {
            return TakeOutcome::Conflict { takes };
        };
        for (key, rest) in rests {
            if rest.calls == 0 && rest.total() == 0 && rest.refund == 0 {
                self.remove_row(key, rest.tenant.as_ref());
            } else if let Some(row) = self.rows.get_mut(key) {
                row.replace(rest);
            }
        }
        let taken = take
            .rows
            .iter()
            .map(LedgerRow::total)
            .fold(self.totals.taken, u128::saturating_add);
        let refunds = take.rows.iter().map(|row| row.refund);
        self.totals = Totals {
            taken,
            refunded: refunds.fold(self.totals.refunded, u128::saturating_add),
            takes: take.number,
            last_take: digest,
            last_taken_at: now,
            ..self.totals
        };
        TakeOutcome::Taken
    }

    /// Rebuilds what is not stored.
    pub(crate) fn restore(&mut self) {
        for (key, row) in self.rows.sorted() {
            self.keys.insert(key);
            (row.sums.tenant.as_ref()).map(|tenant| self.by_tenant.insert(tenant, key));
        }
    }

    pub(crate) fn check(&self, secrets: &[u128]) -> Checked {
        let mut total = (self.totals.taken).saturating_add(self.totals.published.reversed);
        let mut expected = self.totals.booked.saturating_add(self.totals.refunded);
        let is_sound = self.rows.all(|key, Row { sums, .. }| {
            total = total.saturating_add(sums.total());
            expected = expected.saturating_add(sums.refund);
            secrets.iter().any(|it| key == Names::of_row(sums).key(*it))
                && (sums.tenant.as_ref()).is_none_or(|it| self.by_tenant.contains(it, key))
                && self.keys.contains(&key)
        });
        ensure(
            is_sound && self.keys.len() == self.rows.len(),
            "rows of the ledger stand at their keys",
        )?;
        ensure(
            total == expected,
            "the ledger and its takes are all that was booked",
        )
    }
}
