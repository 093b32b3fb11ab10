//! The usage history as a table and as JSON.

pub(super) mod plot;

use super::{json_text, lines, table, units};
use crate::ctl::Form;
use crate::ctl::when;
use clap::ValueEnum;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use weir_client::History;
use weir_proto::v1 as wire;

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(in crate::ctl) enum By {
    /// One row per tenant.
    Tenant,
    /// One row per priority.
    Priority,
}

/// The requested range, in seconds.
#[derive(Clone, Debug, PartialEq)]
pub(in crate::ctl) struct Range {
    pub(in crate::ctl) target: String,
    /// The only tenant and priority included; empty for all.
    pub(in crate::ctl) tenant: String,
    pub(in crate::ctl) priority: String,
    pub(in crate::ctl) from_s: u64,
    pub(in crate::ctl) to_s: u64,
    pub(in crate::ctl) step_s: u64,
    pub(in crate::ctl) by: Option<By>,
}

impl Range {
    /// What the history is about: the target, and the tenant and priority if there are others.
    pub(in crate::ctl) fn subject(&self) -> String {
        let mut subject = self.target.clone();
        for (kind, name) in [("tenant", &self.tenant), ("priority", &self.priority)] {
            if !name.is_empty() {
                subject += &format!(", {kind} {name}");
            }
        }
        subject
    }
}

pub(in crate::ctl) fn history(range: &Range, history: &History, form: Form) -> String {
    match form {
        Form::Table => text(range, history),
        Form::Json => json_text(&json_of(range, history)),
    }
}

fn text(range: &Range, history: &History) -> String {
    let mut head = vec!["TIME (UTC)"];
    head.extend(match range.by {
        None => None,
        Some(By::Tenant) => Some("TENANT"),
        Some(By::Priority) => Some("PRIORITY"),
    });
    head.extend(["ADMITTED", "DEFERRED", "REJECTED", "429", "UNGATED"]);
    let has_branches = history.points.iter().any(|point| point.starts.is_some());
    if has_branches {
        head.extend(["BLOCK", "HOME", "ALONE"]);
    }
    head.push("USED");
    let mut table = table(&head);
    for point in &history.points {
        let mut row = vec![when::minute(point.start_unix_s)];
        row.extend(match range.by {
            None => None,
            Some(By::Tenant) => Some(point.tenant.clone()),
            Some(By::Priority) => Some(point.priority.clone()),
        });
        let counts = [
            point.admitted,
            point.deferred,
            point.rejected,
            point.throttled,
            point.ungated,
        ];
        row.extend(counts.map(|count| count.to_string()));
        if has_branches {
            let wire::Starts { block, home, alone } = point.starts.unwrap_or_default();
            row.extend([block, home, alone].map(|count| count.to_string()));
        }
        row.push(units(used(point)));
        table.add_row(row);
    }
    let mut text = lines(&table);
    if history.points.is_empty() {
        text = format!("no activity of {} in this period\n", range.subject());
    }
    text + &notes(range, history)
}

/// Notes on missing nodes, and on how far the history goes back.
pub(super) fn notes(range: &Range, history: &History) -> String {
    let mut notes: Vec<String> = complaints(history);
    if history.oldest_unix_s > range.from_s {
        let oldest = when::minute(history.oldest_unix_s);
        notes.push(format!("no history before {oldest}"));
    }
    notes.iter().map(|note| format!("{note}\n")).collect()
}

/// Units used per dimension: charges, adjusted by releases. Negative if a step refunds more than it charges.
pub(super) fn used(point: &wire::HistoryPoint) -> BTreeMap<&str, i64> {
    let mut used: BTreeMap<&str, i64> = BTreeMap::new();
    for (dimension, units) in &point.charged {
        let units = i64::try_from(*units).unwrap_or(i64::MAX);
        let sum = used.entry(dimension).or_default();
        *sum = sum.saturating_add(units);
    }
    for (dimension, units) in &point.corrected {
        let sum = used.entry(dimension).or_default();
        *sum = sum.saturating_add(*units);
    }
    used
}

fn json_of(range: &Range, history: &History) -> Value {
    let points = history.points.iter().map(|point| {
        let mut value = json!({
            "start_unix_s": point.start_unix_s,
            "admitted": point.admitted,
            "deferred": point.deferred,
            "rejected": point.rejected,
            "throttled": point.throttled,
            "ungated": point.ungated,
            "charged": point.charged,
            "corrected": point.corrected,
            "used": used(point),
        });
        if let Some(wire::Starts { block, home, alone }) = point.starts {
            value["starts"] = json!({ "block": block, "home": home, "alone": alone });
        }
        match range.by {
            None => {}
            Some(By::Tenant) => value["tenant"] = json!(point.tenant),
            Some(By::Priority) => value["priority"] = json!(point.priority),
        }
        value
    });
    let troubled = history.troubled_nodes.iter();
    let troubled = troubled.map(|(node, trouble)| json!({ "node": node, "trouble": trouble }));
    json!({
        "target": range.target,
        "from_unix_s": range.from_s,
        "to_unix_s": range.to_s,
        "step_s": range.step_s,
        "oldest_unix_s": (history.oldest_unix_s > 0).then_some(history.oldest_unix_s),
        "points": points.collect::<Vec<_>>(),
        "missing_nodes": history.missing_nodes,
        "troubled_nodes": troubled.collect::<Vec<_>>(),
    })
}

/// Why the history is incomplete.
fn complaints(history: &History) -> Vec<String> {
    let missing = history.missing_nodes.iter();
    let missing = missing.map(|node| {
        format!("incomplete: node {node} does not answer; its decisions as leader are missing")
    });
    let troubled = history.troubled_nodes.iter();
    let troubled = troubled.map(|(node, trouble)| {
        format!("incomplete: the history store of node {node} is unavailable, only its last minutes are shown: {trouble}")
    });
    missing.chain(troubled).collect()
}
