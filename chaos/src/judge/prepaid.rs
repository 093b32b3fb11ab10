//! The target whose calls are prepaid, judged by what arrived at the provider.
//!
//! The cluster knows these calls only as sums, so they have no rows in a register. Their arrivals must keep every cap, each
//! must lie in the window of one of its tenant's grants, and in the end the ledger must have them all, once.

use super::logs::{Entry, Log};
use super::{Check, Findings, Run};
use crate::workload::record::{Prepaid, micros};
use crate::workload::scoped_policies::{
    PREPAID_PERIOD_US, PREPAID_PRICE, PREPAID_QUOTA, PREPAID_REQUESTS, PREPAID_TOKENS,
};
use crate::workload::targets::TENANTS;
use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use weir_admission::{Admit, AdmitOutcome, Operation, Outcome, WorkerOperation, WorkerOutcome};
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
    for tenant in TENANTS.map(|it| it.name) {
        let own = Vec::from_iter(all.iter().copied().filter(|it| it.tenant == tenant));
        add(Check::AccountCaps, over_quota(run, log, tenant, &own));
        add(Check::SentInTime, outside_windows(run, log, tenant, &own));
        add(Check::LedgerAddsUp, unbooked(run, log, tenant, &own));
    }
}

/// The records that the target may have: itself, each tenant with its account, queue and row, and its admissions and grants.
pub(super) fn records_max(run: &Run<'_>, log: &Log) -> usize {
    let admissions = BTreeSet::from_iter(asks(run, log).map(|(_, ask, _)| &ask.admission_id));
    let grants = asks(run, log).filter(|(.., it)| matches!(it, AdmitOutcome::Admitted(_)));
    usize::from(run.setting.prepays) * (1 + 4 * TENANTS.len()) + admissions.len() + grants.count()
}

fn asks<'a>(
    run: &'a Run<'_>,
    log: &'a Log,
) -> impl Iterator<Item = (&'a Entry, &'a Admit, &'a AdmitOutcome)> {
    let decided = log
        .batches()
        .flat_map(|(index, entry)| entry.decided(index).map(move |it| (entry, it)));
    decided.filter_map(
        |(entry, (_, operation, outcome))| match (operation, outcome) {
            (
                Operation::Worker(WorkerOperation::Admit(ask)),
                Outcome::Worker(WorkerOutcome::Admit(outcome)),
            ) if ask.target.as_str() == run.targets.prepaid => Some((entry, &**ask, outcome)),
            _ => None,
        },
    )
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
fn over_quota(run: &Run<'_>, log: &Log, tenant: &str, calls: &[&Prepaid]) -> Option<String> {
    let longest_us = windows(run, log, tenant)
        .iter()
        .map(|it| it.end() - it.start())
        .max()?;
    let sends = calls.iter().map(|it| (it.sent_us, 1));
    let worst = worst_window(sends, PREPAID_PERIOD_US.checked_sub(longest_us)?);
    let (units, from_us) = (worst.units, worst.from);
    (units > PREPAID_QUOTA).then(|| {
        format!("{tenant} sent {units} calls from {from_us} us, of {PREPAID_QUOTA} allowed")
    })
}

/// When each grant of a tenant allowed sending.
fn windows(run: &Run<'_>, log: &Log, tenant: &str) -> Vec<RangeInclusive<u64>> {
    // A tick between caller and leader, and one between that and the replica that applied first.
    let slack_us = 2 * micros(run.setting.tick);
    let own = asks(run, log).filter(|(_, ask, _)| ask.tenant.as_str() == tenant);
    Vec::from_iter(own.filter_map(|(entry, _, outcome)| {
        let AdmitOutcome::Admitted(admitted) = outcome else {
            return None;
        };
        let start_us = entry.at_us + admitted.start_in;
        Some(start_us.saturating_sub(slack_us)..=start_us + admitted.reply_window + slack_us)
    }))
}

fn outside_windows(run: &Run<'_>, log: &Log, tenant: &str, calls: &[&Prepaid]) -> Option<String> {
    let windows = windows(run, log, tenant);
    let is_outside = |call: &&&Prepaid| !windows.iter().any(|it| it.contains(&call.sent_us));
    let sent_us = calls.iter().find(is_outside)?.sent_us;
    Some(format!(
        "a call of {tenant} was sent at {sent_us} us, when no grant allowed it"
    ))
}

/// The bursts end long before the run, and the library delivers every release that is not refused.
fn unbooked(run: &Run<'_>, log: &Log, tenant: &str, calls: &[&Prepaid]) -> Option<String> {
    let mut shown = log.batches().rev().flat_map(|(_, entry)| &entry.accounts);
    let last = shown.find(|it| it.target.as_str() == run.targets.prepaid);
    let rows = last.into_iter().flat_map(|it| &it.ledger.rows);
    let own = rows.filter(|row| row.tenant.as_ref().is_some_and(|it| it.as_str() == tenant));
    let booked = own.fold((0, 0), |(calls, price), row| {
        (calls + row.calls, price + row.settled + row.estimated)
    });
    let tokens: u64 = calls.iter().map(|it| it.tokens).sum();
    let due = (calls.len() as u64, u128::from(tokens * PREPAID_PRICE));
    (booked != due).then(|| {
        format!("the ledger has {booked:?} calls and pico-USD of {tenant}, but {due:?} arrived")
    })
}
