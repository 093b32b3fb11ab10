//! The output of `watch`.

use super::{incomplete, json, lines, providers, table};
use crate::ctl::Form;
use std::time::Duration;
use weir_node::admin::targets::summary::Activity;

/// The difference between two samples.
#[derive(Clone, Debug, PartialEq)]
pub(in crate::ctl) struct Seen {
    pub(in crate::ctl) elapsed: Duration,
    pub(in crate::ctl) rows: Vec<Activity>,
    pub(in crate::ctl) missing_shards: Vec<u32>,
}

/// One interval; as JSON on a single line.
pub(in crate::ctl) fn watched(seen: &Seen, form: Form) -> String {
    match form {
        Form::Table => text(seen),
        Form::Json => {
            let line = json::watched(seen.elapsed, &seen.rows, &seen.missing_shards);
            format!("{line}\n")
        }
    }
}

fn text(seen: &Seen) -> String {
    if seen.rows.is_empty() && seen.missing_shards.is_empty() {
        return "no such targets\n".into();
    }
    let mut table = table(&[
        "TARGET",
        "LEADER",
        "ADMITTED/s",
        "DEFERRED/s",
        "429/s",
        "WAITING",
        "USED",
    ]);
    for row in &seen.rows {
        let leader = row.leader.map_or("-".into(), |leader| leader.to_string());
        table.add_row([
            row.target.name.clone(),
            leader,
            per_second(row.admitted, seen.elapsed),
            per_second(row.deferred, seen.elapsed),
            per_second(row.throttled, seen.elapsed),
            waiting(row),
            used(row),
        ]);
    }
    let mut text = lines(&table);
    if !seen.missing_shards.is_empty() {
        text += &incomplete(&seen.missing_shards);
    }
    text
}

/// A rate per second with one decimal: a few seconds of samples are no more precise.
fn per_second(count: u64, elapsed: Duration) -> String {
    format!("{:.1}", rate(count, elapsed))
}

fn rate(count: u64, elapsed: Duration) -> f64 {
    let seconds = elapsed.as_secs_f64();
    if seconds > 0.0 {
        count as f64 / seconds
    } else {
        0.0
    }
}

fn waiting(row: &Activity) -> String {
    let priorities = row.target.priorities.iter();
    let queues = priorities.map(|priority| format!("{}: {}", priority.name, priority.waiting));
    let blocked = row.target.accounts.iter().filter(|all| all.blocked > 0);
    let blocked = blocked.map(|all| format!("{} blocked", all.blocked));
    let list: Vec<String> = queues.chain(blocked).collect();
    list.join(", ")
}

fn percent(used: u64, cap: u64) -> String {
    match cap {
        0 => "closed".into(),
        cap => format!("{} %", u128::from(used) * 100 / u128::from(cap)),
    }
}

fn used(row: &Activity) -> String {
    let plain = row.target.limits.iter();
    let plain = plain.map(|limit| (&limit.name, limit.used, limit.cap));
    let scoped = row.target.accounts.iter().flat_map(|all| &all.limits);
    let shared = scoped.filter_map(|limit| Some((&limit.name, limit.used?, limit.cap)));
    let list: Vec<String> = (plain.chain(shared))
        .map(|(name, used, cap)| format!("{name}: {}", percent(used, cap)))
        .chain(providers::briefly(&row.target, percent))
        .collect();
    let held = if row.target.held_for_us > 0 {
        ", held"
    } else {
        ""
    };
    list.join(", ") + held
}
