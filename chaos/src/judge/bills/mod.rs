//! The bookings of the [billed callers](crate::billing) against the provider's own invoice.
//!
//! `allowed` says what may be booked for each tenant's calls, given who has learned what of them. `books` checks that the
//! ledger, the quotas and the spend all follow from the same bookings.

mod allowed;
mod books;

use super::logs::{Entry, Log, Shards};
use super::{Check, Findings};
use crate::billing::{Bills, Setting, TARGET};
use std::collections::BTreeMap;
use weir_admission::{
    AdminOperation, AdminOutcome, AdmitOutcome, Booking, DimensionName, EstimateCause, LedgerRow,
    Operation, Outcome, TakeOutcome, WorkerOperation, WorkerOutcome,
};

/// What is booked for a tenant, less what was reversed. Money is in pico-USD.
#[derive(Clone, Copy, Debug, Default)]
struct Net {
    calls: u64,
    settled: i128,
    estimated: i128,
    /// That of its last booking.
    cause: Option<EstimateCause>,
}

/// What the log says of one tenant.
#[derive(Default)]
struct Account {
    /// By its bookings.
    booked: Net,
    bookings: u64,
    has_expired: bool,
    /// The rows that were taken.
    taken: Net,
    /// The calls of all its grants.
    granted: u64,
    /// What each of those has reserved, in micro-USD.
    reserved: Vec<u64>,
}

type Accounts<'a> = BTreeMap<&'a str, Account>;

pub(super) fn check(setting: &Setting, bills: &Bills, shards: &Shards, found: &mut Findings) {
    let (mut accounts, mut closed) = (Accounts::new(), None);
    for (index, entry) in shards.values().flat_map(|log| log.batches()) {
        enter(&mut accounts, entry);
        closed = entry.books.as_ref().or(closed);
        if let Some(books) = entry.books.as_ref().filter(|_| !setting.is_at_level_4)
            && let Some(what) = books::unequal_row(&accounts, books)
        {
            found.add(Check::LedgerAddsUp, format!("after entry {index} {what}"));
        }
    }
    let Some(books) = closed else {
        return found.add(Check::AllBooked, format!("{TARGET} never got its policy"));
    };
    if setting.is_at_level_4 {
        // These rules tell of no bookings, so the ledger has to stand for them.
        accounts.values_mut().for_each(|it| it.booked = it.taken);
        for (tenant, row) in named(&books.ledger.rows) {
            accounts.entry(tenant).or_default().booked.add_row(row);
        }
    } else if let Some(what) = books::unequal_spend(setting, bills, shards) {
        found.add(Check::SpendAddsUp, what);
    }
    for name in accounts
        .keys()
        .filter(|it| !bills.tenants.contains_key(**it))
    {
        found.add(Check::NoPhantom, format!("nobody has called as {name}"));
    }
    for (name, tenant) in &bills.tenants {
        let account = accounts.remove(name.as_str()).unwrap_or_default();
        let used = books.quotas.get(name).copied().unwrap_or_default();
        let broken = allowed::broken(bills, tenant, &account, used.calls);
        let of_budget = books::unequal_budget(&account, used.micro_usd, tenant.prepayer.is_some());
        for (check, what) in broken.into_iter().chain(of_budget) {
            let calls = match tenant.calls.as_slice() {
                [call] => format!("{call:?}"),
                calls => format!("{} calls of {:?}", calls.len(), tenant.prepayer),
            };
            found.add(
                check,
                format!("{name} {what}: {:?} for {calls}", account.booked),
            );
        }
    }
}

/// The records that the target may have: itself, and each tenant with its account, queue, row, admissions and grants.
pub(super) fn records_max(log: &Log) -> usize {
    let mut accounts = Accounts::new();
    log.batches()
        .for_each(|(_, entry)| enter(&mut accounts, entry));
    let of_tenant = |it: &Account| 5 + 2 * it.reserved.len();
    usize::from(!accounts.is_empty()) + accounts.values().map(of_tenant).sum::<usize>()
}

fn enter<'a>(accounts: &mut Accounts<'a>, entry: &'a Entry) {
    for (_, booking) in entry.bookings.iter().filter(|it| it.0.as_str() == TARGET) {
        accounts
            .entry(booking.tenant.as_str())
            .or_default()
            .book(booking);
    }
    let decided = entry.operations.iter().zip(&entry.outcomes);
    for decided in decided.filter(|(it, _)| it.target().is_some_and(|it| it.as_str() == TARGET)) {
        if let (
            Operation::Worker(WorkerOperation::Admit(ask)),
            Outcome::Worker(WorkerOutcome::Admit(AdmitOutcome::Admitted(admitted))),
        ) = decided
        {
            let account = accounts.entry(ask.tenant.as_str()).or_default();
            let mut charged = admitted.charged.iter();
            let money = charged.find(|it| it.0.as_str() == DimensionName::MICRO_USD);
            account.granted += u64::from(admitted.calls.max(1));
            account.reserved.extend(money.map(|it| it.1));
        }
        if let (
            Operation::Admin(AdminOperation::TakeLedger(take)),
            Outcome::Admin(AdminOutcome::Taken(TakeOutcome::Taken)),
        ) = decided
        {
            for (tenant, row) in named(&take.rows) {
                accounts.entry(tenant).or_default().taken.add_row(row);
            }
        }
    }
}

/// Each row with its tenant's name, which is empty for the overflow row.
fn named(rows: &[LedgerRow]) -> impl Iterator<Item = (&str, &LedgerRow)> {
    (rows.iter()).map(|row| (row.tenant.as_ref().map_or("", |it| it.as_str()), row))
}

impl Account {
    fn book(&mut self, booking: &Booking) {
        let net = &mut self.booked;
        net.calls += u64::from(booking.calls);
        net.cause = booking.estimated.map(|(cause, _)| cause);
        net.estimated -= i128::from(booking.reversed);
        match net.cause {
            Some(_) => net.estimated += i128::from(booking.booked),
            None => net.settled += i128::from(booking.booked),
        }
        self.bookings += 1;
        self.has_expired |= net.cause == Some(EstimateCause::Expired);
    }
}

impl Net {
    fn total(&self) -> i128 {
        self.settled + self.estimated
    }

    fn add_row(&mut self, row: &LedgerRow) {
        self.calls += row.calls;
        self.settled += row.settled.cast_signed();
        self.estimated += row.estimated.cast_signed() - row.refund.cast_signed();
    }
}
