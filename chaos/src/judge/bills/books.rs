//! The ledger, the budgets and the spend against the bookings.

use super::{Account, Accounts, Net, named};
use crate::billing::record::Spend;
use crate::billing::{Bills, Setting, TARGET};
use crate::judge::Check;
use crate::judge::logs::{Books, Shards};
use std::collections::{BTreeMap, BTreeSet};
use weir_admission::{EstimateCause, TargetName};

/// Pico-USD in a micro-USD.
const MICRO: i128 = 1_000_000;

/// The first tenant whose row and takes are not its bookings. A take may have moved money between the two sums, since
/// an estimate that was taken can only be reversed out of what is left.
pub(super) fn unequal_row(accounts: &Accounts<'_>, books: &Books) -> Option<String> {
    let taken = accounts.iter().map(|(name, it)| (*name, it.taken));
    let mut shown: BTreeMap<&str, Net> = taken.collect();
    for (tenant, row) in named(&books.ledger.rows) {
        shown.entry(tenant).or_default().add_row(row);
    }
    shown.into_iter().find_map(|(tenant, shown)| {
        let account = accounts.get(tenant);
        let (booked, taken) = account.map_or_else(Default::default, |it| (it.booked, it.taken));
        let is_split_right = taken.estimated != 0 || shown.settled == booked.settled;
        let is_equal = (shown.calls, shown.total()) == (booked.calls, booked.total());
        (!is_equal || !is_split_right)
            .then(|| format!("rows and takes of {tenant} are {shown:?}, but {booked:?} was booked"))
    })
}

/// An objection to the micro-USD that a tenant's budget counts. It rounds each booking up, and keeps the reservation of a
/// grant that has expired.
pub(super) fn unequal_budget(
    account: &Account,
    used: u64,
    is_burst: bool,
) -> Option<(Check, String)> {
    let booked = u64::try_from((account.booked.total() + MICRO - 1) / MICRO).unwrap_or(0);
    let due = if is_burst {
        let kept = account.reserved.iter().filter(|_| account.has_expired);
        booked..=booked + account.bookings.max(account.booked.calls) + kept.sum::<u64>()
    } else if account.booked.cause == Some(EstimateCause::Expired) {
        let reserved = account.reserved.last().copied().unwrap_or(booked);
        reserved..=reserved
    } else {
        booked..=booked
    };
    let what = || format!("counts {used} micro-USD in its budget, not {due:?}");
    (!due.contains(&used)).then(|| (Check::QuotasAddUp, what()))
}

/// An objection to the spend, which with its gaps must be what was booked at some time while it was read.
pub(super) fn unequal_spend(setting: &Setting, bills: &Bills, shards: &Shards) -> Option<String> {
    let Some(spend) = &bills.spend else {
        return Some("no node tells the spend of all".into());
    };
    // Other targets have calls from before an upgrade, of whose bookings the log does not tell.
    let of_all = || (!setting.mix.upgrade).then(|| unequal_sums(spend, shards))?;
    unequal_own_row(spend, shards).or_else(of_all)
}

/// The sums of all targets.
fn unequal_sums(spend: &Spend, shards: &Shards) -> Option<String> {
    let (totals, targets) = totals_while_read(spend, shards, |_| true);
    let shown = (i128::from(spend.micro_usd) + i128::from(spend.missing_micro_usd)) * MICRO;
    // Each target's row is rounded to the nearest unit, and so is what is missing.
    let rounding = (targets as u128 + 1) * MICRO.cast_unsigned() / 2;
    let fits = |(calls, pico_usd): &(u64, i128)| {
        spend.calls + spend.missing_calls == *calls && shown.abs_diff(*pico_usd) <= rounding
    };
    (!totals.iter().any(fits))
        .then(|| format!("{spend:?}, but the calls and pico-USD booked are one of {totals:?}"))
}

/// The row of the billed callers' target. A gap does not name its target, so with one only the calls can be bounded.
fn unequal_own_row(spend: &Spend, shards: &Shards) -> Option<String> {
    let (totals, _) = totals_while_read(spend, shards, |it| it.as_str() == TARGET);
    let has_gap = (spend.missing_calls, spend.missing_micro_usd) != (0, 0);
    let shown = i128::from(spend.own_micro_usd) * MICRO;
    let fits = |(calls, pico_usd): &(u64, i128)| {
        (spend.own_calls..=spend.own_calls + spend.missing_calls).contains(calls)
            && (has_gap || shown.abs_diff(*pico_usd) <= MICRO.cast_unsigned())
    };
    (!totals.iter().any(fits))
        .then(|| format!("{spend:?}, but the calls and pico-USD of {TARGET} are one of {totals:?}"))
}

/// The calls and pico-USD that were booked at each moment of the read, for the targets that `counts`, and how many those are.
fn totals_while_read(
    spend: &Spend,
    shards: &Shards,
    counts: impl Fn(&TargetName) -> bool,
) -> (Vec<(u64, i128)>, usize) {
    let mut entries = Vec::from_iter(shards.values().flat_map(|log| log.entries.values()));
    entries.retain(|it| !it.bookings.is_empty() && it.at_us <= *spend.read_us.end());
    entries.sort_by_key(|it| it.at_us);
    let (mut total, mut totals, mut targets) = ((0, 0), vec![(0, 0)], BTreeSet::new());
    for entry in entries {
        for (target, booking) in entry.bookings.iter().filter(|(target, _)| counts(target)) {
            total.0 += u64::from(booking.calls);
            total.1 += i128::from(booking.booked) - i128::from(booking.reversed);
            targets.insert(target);
        }
        if entry.at_us < *spend.read_us.start() {
            totals.clear();
        }
        totals.push(total);
    }
    (totals, targets.len())
}
