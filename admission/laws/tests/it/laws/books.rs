//! Each call has one booking, and balances add up.

use super::{NEWEST, Verdict, check, ensure};
use crate::log::{Entry, Log};
use crate::observer::{Caller, Observer, Range};
use crate::units::{PICO_PER_MICRO, TENANTS, USERS, labels, name, target};
use std::collections::BTreeMap;
use weir_admission::{
    AdminOperation, AdminOutcome, LabelName, LabelValue, LedgerRow, Operation, Outcome, ScopedKind,
    State, TakeOutcome, TenantName, TenantOutcome, Transfer,
};

/// What one tenant has spent on one model, in pico-USD.
#[derive(Debug, Default)]
struct Spend {
    calls: u64,
    settled: i64,
    estimated: Range,
}

type Bill = BTreeMap<(TenantName, Option<LabelValue>), Spend>;

/// The bill that follows from what callers have said, and from the operators' charges and refunds.
fn invoice(log: &Log) -> Bill {
    let (mut observer, mut bill) = (Observer::default(), Bill::new());
    for entry in &log.entries {
        observer.observe_entry(entry);
        for answered in entry.answered() {
            if let (Operation::Admin(AdminOperation::AdjustTenant(adjust)), Outcome::Admin(outcome)) =
                answered
                && *outcome == AdminOutcome::Tenant(TenantOutcome::Adjusted { is_new: true })
                && let Some(transfer) = adjust.transfer
            {
                let model = adjust.labels.named(LabelName::MODEL).cloned();
                let model = model.filter(|_| observer.policy.has_prices());
                let spend = bill.entry((adjust.tenant.clone(), model)).or_default();
                spend.settled += match transfer {
                    Transfer::Charge(units) => (units * PICO_PER_MICRO) as i64,
                    Transfer::Refund(units) => -((units * PICO_PER_MICRO) as i64),
                };
            }
        }
    }
    for charge in observer.charges.values().filter(|it| it.calls > 0) {
        let Some(price) = charge.price else { continue };
        let model = charge.caller.labels.named(LabelName::MODEL).cloned();
        let spend = bill
            .entry((charge.caller.tenant.clone(), model))
            .or_default();
        spend.calls += u64::from(charge.calls);
        if charge.is_settled {
            spend.settled += price.low;
        } else {
            spend.estimated = [spend.estimated, price].into_iter().sum();
        }
    }
    bill
}

/// The bill that follows from the bookings, with each estimate at the amount that stands in the end.
fn booked(log: &Log) -> Bill {
    let mut bill = Bill::new();
    for entry in &log.entries {
        let refunds = entry.batch.iter().filter_map(|operation| match operation {
            Operation::Admin(AdminOperation::AdjustTenant(adjust)) => adjust.transfer,
            _ => None,
        });
        let refunds = Vec::from_iter(refunds);
        for booking in &entry.bookings {
            let spend = bill
                .entry((booking.tenant.clone(), booking.value.clone()))
                .or_default();
            let (booked, reversed) = (booking.booked as i64, booking.reversed as i64);
            let is_refund = booking.reversed.is_multiple_of(PICO_PER_MICRO)
                && refunds.contains(&Transfer::Refund(booking.reversed / PICO_PER_MICRO));
            spend.calls += u64::from(booking.calls);
            let estimated = &mut spend.estimated.low;
            *(if booking.estimated.is_some() {
                &mut *estimated
            } else {
                &mut spend.settled
            }) += booked;
            *(if is_refund {
                &mut spend.settled
            } else {
                estimated
            }) -= reversed;
        }
    }
    bill
}

/// All that an operator has taken from the ledger, and can still take, by tenant and model.
fn exported(log: &Log) -> BTreeMap<(TenantName, Option<LabelValue>), (u64, i64)> {
    let (mut state, mut rows) = (State::with_rules(log.rules), Vec::<LedgerRow>::new());
    for entry in &log.entries {
        entry.apply_to(&mut state);
        for answered in entry.answered() {
            if let (Operation::Admin(AdminOperation::TakeLedger(take)), Outcome::Admin(outcome)) =
                answered
                && *outcome == AdminOutcome::Taken(TakeOutcome::Taken)
            {
                rows.extend_from_slice(&take.rows);
            }
        }
    }
    let rest = state.ledger(&target(), 0, 1_000);
    let mut sums = BTreeMap::<_, (u64, i64)>::new();
    for row in rows
        .into_iter()
        .chain(rest.into_iter().flat_map(|it| it.rows))
    {
        let (calls, amount) = sums.entry((row.tenant.unwrap(), row.value)).or_default();
        *calls += row.calls;
        *amount += (row.settled + row.estimated) as i64 - row.refund as i64;
    }
    sums
}

fn each_call_has_one_booking(log: &Log) -> Verdict {
    let (invoice, booked, exported) = (invoice(log), booked(log), exported(log));
    let (end, nothing) = (log.entries.last().unwrap().now, Spend::default());
    for key in invoice.keys().chain(booked.keys()).chain(exported.keys()) {
        let [owed, spend] = [&invoice, &booked].map(|it| it.get(key).unwrap_or(&nothing));
        let is_right = (spend.calls, spend.settled) == (owed.calls, owed.settled)
            && owed.estimated.contains(spend.estimated.low);
        ensure(is_right, end, || {
            format!("{key:?} owes {owed:?}, but has the bookings {spend:?}")
        })?;
        let rows = exported.get(key).copied().unwrap_or_default();
        let adds_up = rows == (spend.calls, spend.settled + spend.estimated.low);
        ensure(adds_up, end, || {
            format!("{key:?} has the bookings {spend:?}, but the rows {rows:?}")
        })?;
    }
    Ok(())
}

/// One caller for each account that a scenario can have.
pub(super) fn all_callers() -> Vec<Caller> {
    let users = [Some(USERS[0]), Some(USERS[1]), None];
    let callers = TENANTS.into_iter().flat_map(|tenant| {
        users.map(|user| Caller {
            tenant: name!(TenantName, tenant),
            priority: name!(PriorityName, "high"),
            labels: labels(&[("user", user)]),
        })
    });
    callers.collect()
}

fn balances_add_up(log: &Log) -> Verdict {
    /// Entries that only defer calls or tick are many, so only one in this many is followed by a check.
    const CHECK_EVERY: usize = 16;
    let (mut state, mut observer) = (State::with_rules(log.rules), Observer::default());
    let callers = all_callers();
    for (nth, entry) in log.entries.iter().enumerate() {
        entry.apply_to(&mut state);
        observer.observe_entry(entry);
        let is_of_operator = entry
            .batch
            .iter()
            .any(|it| matches!(it, Operation::Admin(_)));
        if is_of_operator || nth % CHECK_EVERY == 0 || nth + 2 >= log.entries.len() {
            (callers.iter()).try_for_each(|caller| compare(&state, &observer, entry, caller))?;
        }
    }
    Ok(())
}

/// Compares the quota that the rules show to a `caller` with what the observer knows.
fn compare(state: &State, observer: &Observer, entry: &Entry, caller: &Caller) -> Verdict {
    let Caller { tenant, labels, .. } = caller;
    let quota = state.quota(&target(), tenant, None, labels, entry.stamp());
    let limits = quota.map(|it| it.limits).unwrap_or_default();
    let mut counting = observer.limits.iter().filter(|it| it.counts(caller));
    let missing = counting.find(|it| limits.iter().all(|shown| shown.name != it.keys.name));
    let missing = missing.map(|it| &it.keys.name);
    ensure(missing.is_none(), entry.now, || {
        format!("{tenant} {labels:?} is not shown {missing:?}")
    })?;
    for shown in limits {
        let limit = observer
            .limits
            .iter()
            .find(|it| it.keys.name == shown.name)
            .unwrap();
        let is_first_of_account = (limit.keys.each.is_some() || tenant.as_str() == TENANTS[0])
            && (limit.keys.member_label().is_some() || labels.is_empty());
        if !is_first_of_account {
            continue;
        }
        let account = observer.account(limit, caller);
        let (expected, amount) = match shown.kind {
            ScopedKind::Bucket => (account.used(), shown.used as i64),
            _ => (account.balance(), shown.cap as i64 - shown.used as i64),
        };
        let what = || format!("{tenant} {labels:?} should have {expected:?}, but has {shown:?}");
        ensure(expected.contains(amount), entry.now, what)?;
    }
    Ok(())
}

#[test]
fn each_call_is_booked_once_at_its_price() {
    check(300, NEWEST, each_call_has_one_booking);
}

#[test]
fn each_account_counts_what_its_calls_have_used() {
    check(300, NEWEST, balances_add_up);
}
