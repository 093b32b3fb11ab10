//! The usage history as a table, or as a `plot`.
//!
//! Both end with notes on what is missing: the nodes that did not answer, and the time before the oldest row.

pub(super) mod plot;

use super::{json, json_text, lines, table, units};
use crate::ctl::Form;
use crate::ctl::when;
use clap::ValueEnum;
use weir_admission::DimensionName;
use weir_client::History;
use weir_node::admin::history::{spent_usd, used};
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
    /// The range as the nodes are asked for it.
    pub(in crate::ctl) fn query(&self) -> wire::ReadHistoryRequest {
        let by = match self.by {
            None => wire::HistoryBy::Unspecified,
            Some(By::Tenant) => wire::HistoryBy::Tenant,
            Some(By::Priority) => wire::HistoryBy::Priority,
        };
        wire::ReadHistoryRequest {
            target: self.target.clone(),
            tenant: self.tenant.clone(),
            priority: self.priority.clone(),
            from_unix_s: self.from_s,
            to_unix_s: self.to_s,
            step_s: self.step_s,
            by: by.into(),
        }
    }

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
        Form::Json => json_text(&json::history(&range.query(), history)),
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
    let would_hold = history.points.iter().any(|point| point.would_hold > 0);
    head.extend(would_hold.then_some("WOULD HOLD"));
    let has_money = history.points.iter().any(|it| spent_usd(it).is_some());
    head.extend(has_money.then_some("SPENT"));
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
        row.extend(would_hold.then(|| point.would_hold.to_string()));
        let dollars = |usd| format!("${usd}").replace("$-", "-$");
        row.extend(has_money.then(|| spent_usd(point).map_or("-".into(), dollars)));
        let mut used = used(point);
        used.remove(DimensionName::MICRO_USD);
        row.push(units(used));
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
