//! The balances and the notices of the [customers](crate::credit), against the service's own books.
//!
//! Nothing here reads the log. An `account` is added up from the steps that the cluster has acknowledged and from what the
//! provider has billed. `notices` compares what the receiver got with the thresholds that these accounts have passed.

mod account;
mod notices;

use super::logs::Log;
use super::{Check, Findings};
use crate::credit::record::{Event, History, Received, Statement};
use crate::credit::{BUDGETS, CREDIT, END, MEMBERS, PLAN, Sales, Setting, TARGET, TENANTS};
use crate::mix::SLOTS;
use crate::sim::EPOCH_S;
use account::{Account, Balance};

const DAY_S: u64 = 86_400;
/// 1 January 2027, in seconds since 1970. Every run takes place on Friday, the 15th.
const NEW_YEAR_S: u64 = (EPOCH_S / DAY_S - 14) * DAY_S;
/// The beginning of Monday, the 18th, in Berlin.
const NEXT_WEEK_S: u64 = NEW_YEAR_S + 17 * DAY_S - 3_600;

pub(super) fn check(setting: Setting, sales: &Sales, found: &mut Findings) {
    for (id, times) in sales.applied.iter().filter(|(_, times)| **times > 1) {
        found.add(
            Check::OneEffect,
            format!("the adjustment {id} was answered as applied {times} times"),
        );
    }
    let mut accounts = Vec::new();
    for tenant in TENANTS {
        let history = sales.customers.get(tenant);
        let Some(history) = history.filter(|it| !it.statements.is_empty()) else {
            // Its last step may or may not have happened.
            return found.add(
                Check::AllServed,
                format!("{tenant} still waits for an answer"),
            );
        };
        let own = Account::all_of(tenant, &history.steps);
        if setting.clocks_are_right {
            check_rejections(history, &own, found);
        }
        for account in &own {
            if setting.clocks_are_right || account.budget == CREDIT {
                check_admissions(account, found);
                check_statements(history, account, found);
                notices::check(account, &sales.notices, found);
            }
        }
        check_ledger(tenant, history, found);
        if setting.mix.slots {
            check_slots(tenant, history, found);
        }
        accounts.extend(own);
    }
    let is_explained = |notice: &&Received| accounts.iter().any(|it| notices::is_about(notice, it));
    for notice in sales.notices.iter().filter(|it| !is_explained(it)) {
        found.add(Check::NoticesTrue, format!("no account gives {notice:?}"));
    }
}

/// The records that the target may have: itself, each tenant with its terms, accounts, queues and rows, and at most two for
/// each operation.
pub(super) fn records_max(log: &Log) -> usize {
    let operations = log.entries.values().flat_map(|it| &it.operations);
    let targets = operations.filter_map(|it| it.target());
    match targets.filter(|it| it.as_str() == TARGET).count() {
        0 => 0,
        count => 1 + TENANTS.len() * (2 + 3 * BUDGETS.len() * MEMBERS.len()) + 2 * count,
    }
}

fn check_admissions(account: &Account<'_>, found: &mut Findings) {
    for (index, call, before) in account.calls() {
        if call.billed.is_some() && !before.has_room_for(call.reserved) {
            found.add(
                Check::WithinBudgets,
                format!("{account} admits {call:?} in step {index}, at {before:?}"),
            );
        }
    }
}

/// A straggler's reservation can keep a call out for which there is room, but does not make a limit spent.
fn check_rejections(history: &History, accounts: &[Account<'_>], found: &mut Findings) {
    let mut may_be_reserved = false;
    for (index, step) in history.steps.iter().enumerate() {
        let Event::Call(call) = step.event else {
            continue;
        };
        may_be_reserved |= call.may_straggle;
        let lacks_room = |account: &Account<'_>| {
            let before = account.balances.get(index);
            account.counts(step) && before.is_some_and(|it| !it.has_room_for(call.reserved))
        };
        let is_excused = may_be_reserved && !call.is_spent;
        if call.billed.is_none() && !is_excused && !accounts.iter().any(lacks_room) {
            found.add(
                Check::Expected,
                format!("all budgets have room for {step:?}"),
            );
        }
    }
}

fn check_statements(history: &History, account: &Account<'_>, found: &mut Findings) {
    let statements = history.statements.iter();
    for (_, statement) in
        statements.filter(|(member, _)| account.member.is_none_or(|it| it == **member))
    {
        let line = statement.limits.get(account.budget.name);
        let shown = line.map(|it| Balance {
            cap: it.cap,
            used: it.used,
        });
        let due = account.balances.last().copied();
        if shown != due {
            found.add(
                Check::BalancesExact,
                format!("{account} shows {shown:?}, but its steps add up to {due:?}"),
            );
        }
        let (shown_s, due_s) = (shown_end_s(statement, account), end_s(history, account));
        // The cluster's wall time lags by as long as it was down, until a majority of its clocks has answered.
        let is_near = shown_s
            .zip(due_s)
            .is_some_and(|(one, other)| one.abs_diff(other) <= END.as_secs());
        if shown_s != due_s && !is_near {
            found.add(
                Check::CalendarTrue,
                format!("{account} resets at {shown_s:?} s since 1970, not at {due_s:?}"),
            );
        }
    }
}

fn shown_end_s(statement: &Statement, account: &Account<'_>) -> Option<u64> {
    let resets_in_us = statement.limits.get(account.budget.name)?.resets_in_us?;
    Some(EPOCH_S + (statement.read_us + resets_in_us) / 1_000_000)
}

/// When an account's window ends, in seconds since 1970; `None` for credit.
fn end_s(history: &History, account: &Account<'_>) -> Option<u64> {
    if account.budget != PLAN {
        return (account.budget != CREDIT).then_some(NEXT_WEEK_S);
    }
    let mut billing_day = 1;
    for step in &history.steps {
        if let Event::BillingDay(day) = step.event {
            billing_day = day;
        }
    }
    let in_january_s = NEW_YEAR_S + (billing_day - 1) * DAY_S;
    Some(in_january_s + 31 * DAY_S * u64::from(in_january_s <= EPOCH_S))
}

/// A customer has released or cancelled all its calls before it reads its statements.
fn check_slots(tenant: &str, history: &History, found: &mut Findings) {
    for statement in history.statements.values() {
        let held = statement.limits.get(SLOTS).map(|it| it.used);
        if held != Some(0) {
            found.add(
                Check::BalancesExact,
                format!("{tenant} holds {held:?} slots after its last call"),
            );
        }
    }
}

/// Top-ups and chargebacks leave the ledger alone.
fn check_ledger(tenant: &str, history: &History, found: &mut Findings) {
    for (member, statement) in &history.statements {
        let own = history.steps.iter().filter(|it| it.member == *member);
        let micro_usd: i64 = own.map(|it| account::use_of(it.event)).sum();
        let booked = statement.booked_pico_usd;
        if booked != i128::from(micro_usd) * 1_000_000 {
            found.add(Check::LedgerAddsUp, format!("{member} of {tenant} has {booked} pico-USD, but was billed {micro_usd} micro-USD"));
        }
    }
}
