//! The target whose calls are prepaid, judged by what arrived at the provider.
//!
//! The cluster knows these calls only as sums, so they have no rows in a register. Their arrivals must keep every cap, the
//! `grants` in the log must account for each of them, and in the end the ledger must have them all, once.

mod grants;

use self::grants::Grants;
use super::logs::Log;
use super::{Check, Findings, Run};
use crate::workload::record::Prepaid;
use crate::workload::scoped_policies::{
    PREPAID_PERIOD_US, PREPAID_PRICE, PREPAID_QUOTA, PREPAID_REQUESTS, PREPAID_TOKENS,
};
use crate::workload::targets::TENANTS;
use std::collections::BTreeSet;
use weir_admission::{AdmitOutcome, Operation, Outcome, WorkerOperation, WorkerOutcome};
use weir_kit::stats::worst_window;

pub(super) fn check(run: &Run<'_>, found: &mut Findings) {
    let target = &run.targets.prepaid;
    let Some(log) = run.shards.get(&run.targets.shard_of(target)) else {
        return;
    };
    let mut add = |check, what: Option<String>| {
        what.into_iter()
            .for_each(|what| found.add(check, format!("{target}: {what}")));
    };
    let all = Vec::from_iter(&run.record.prepaid);
    add(
        Check::CapByArrivals,
        excess(&all, "requests", PREPAID_REQUESTS, |_| 1),
    );
    add(
        Check::CapByArrivals,
        excess(&all, "tokens", PREPAID_TOKENS, |it| it.tokens),
    );
    let (grants, undercounted) = Grants::of(run, log);
    add(Check::UseAddsUp, undercounted);
    for tenant in TENANTS.map(|it| it.name) {
        let own = Vec::from_iter(all.iter().copied().filter(|it| it.tenant == tenant));
        add(Check::AccountCaps, over_quota(&grants, tenant, &own));
        add(Check::SentInTime, grants.uncovered(tenant, &own));
        add(
            Check::LedgerAddsUp,
            unbooked(run, log, &grants, tenant, &own),
        );
    }
}

/// The records that the target may have: itself, each tenant with its account, queue and row, and its admissions and grants.
pub(super) fn records_max(run: &Run<'_>, log: &Log) -> usize {
    let outcomes = log
        .batches()
        .flat_map(|(index, entry)| entry.decided(index));
    let (mut admissions, mut grants) = (BTreeSet::new(), 0);
    for (_, operation, outcome) in outcomes {
        if let Operation::Worker(WorkerOperation::Admit(ask)) = operation
            && ask.target.as_str() == run.targets.prepaid
        {
            admissions.insert(&ask.admission_id);
            grants += usize::from(matches!(
                outcome,
                Outcome::Worker(WorkerOutcome::Admit(AdmitOutcome::Admitted(_)))
            ));
        }
    }
    usize::from(run.setting.prepays) * (1 + 4 * TENANTS.len()) + admissions.len() + grants
}

fn excess(
    calls: &[&Prepaid],
    what: &str,
    cap: u64,
    units: impl Fn(&Prepaid) -> u64,
) -> Option<String> {
    let worst = worst_window(
        calls.iter().map(|it| (it.at_us, units(it))),
        PREPAID_PERIOD_US,
    );
    let (units, from_us) = (worst.units, worst.from);
    (units > cap)
        .then(|| format!("{units} {what} in the period from {from_us} us, of {cap} allowed"))
}

/// A quota counts a grant's calls at its start, so it holds for their sends in a period that is shorter by a reply window.
fn over_quota(grants: &Grants<'_>, tenant: &str, calls: &[&Prepaid]) -> Option<String> {
    let longest_us = grants.longest_us(tenant)?;
    let sends = calls.iter().map(|it| (it.sent_us, 1));
    let worst = worst_window(sends, PREPAID_PERIOD_US.checked_sub(longest_us)?);
    let (units, from_us) = (worst.units, worst.from);
    (units > PREPAID_QUOTA).then(|| {
        format!("{tenant} sent {units} calls from {from_us} us, of {PREPAID_QUOTA} allowed")
    })
}

/// The bursts end long before the run, so the ledger is exact unless the library has given up a release in a long outage.
/// Even then it may lack only calls whose grants are still open.
fn unbooked(
    run: &Run<'_>,
    log: &Log,
    grants: &Grants<'_>,
    tenant: &str,
    calls: &[&Prepaid],
) -> Option<String> {
    let mut shown = log.batches().rev().flat_map(|(_, entry)| &entry.accounts);
    let last = shown.find(|it| it.target.as_str() == run.targets.prepaid);
    let rows = last.into_iter().flat_map(|it| &it.ledger.rows);
    let own = rows.filter(|row| row.tenant.as_ref().is_some_and(|it| it.as_str() == tenant));
    let booked = own.fold((0, 0), |(calls, price), row| {
        (calls + row.calls, price + row.settled + row.estimated)
    });
    let tokens: u64 = calls.iter().map(|it| it.tokens).sum();
    let due = (calls.len() as u64, u128::from(tokens * PREPAID_PRICE));
    let missing = due.0.saturating_sub(booked.0);
    let largest = calls.iter().map(|it| it.tokens).max().unwrap_or(0);
    let missing_price_max = u128::from(missing * largest * PREPAID_PRICE);
    let awaits_expiry = run.record.prepaid_releases_lost > 0
        && missing <= grants.unsettled(tenant)
        && (booked.1 + 1..=booked.1 + missing_price_max).contains(&due.1);
    (booked != due && !awaits_expiry).then(|| {
        format!("the ledger has {booked:?} calls and pico-USD of {tenant}, but {due:?} arrived")
    })
}
