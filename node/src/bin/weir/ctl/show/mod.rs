//! Formats answers for people, as tables and sentences.
//!
//! Each function takes the [`Form`] that the operator asked for, and passes JSON on to [`json`], where other frontends can
//! use it too. The tests compare both forms with the golden files in `node/tests/golden`.

mod access;
mod accounts;
mod blocked;
mod decision;
mod explain;
mod history;
mod hold;
mod keys;
mod members;
mod policy;
mod providers;
mod replay;
mod status;
mod target;
#[cfg(test)]
mod tests;
mod upstreams;
mod watch;

pub(super) use self::access::*;
pub(super) use self::accounts::{
    adjusted, adjustments, gateway_refusals, ledger, ledger_csv, limit_reset, quota, spend, taken,
    tenant_deleted, tenants, terms,
};
pub(super) use self::decision::*;
pub(super) use self::explain::*;
pub(super) use self::history::plot::{Paper, plot};
pub(super) use self::history::{By, Range, history};
pub(super) use self::hold::*;
pub(super) use self::keys::*;
pub(super) use self::members::*;
pub(super) use self::policy::*;
pub(super) use self::replay::what_if;
pub(super) use self::status::*;
pub(super) use self::target::*;
pub(super) use self::watch::*;

use super::Form;
use comfy_table::{ContentArrangement, Table, presets};
use serde_json::Value;
use std::fmt::Display;
use std::time::Duration;
use weir_node::admin::json;
use weir_node::admin::names::word;
use weir_node::plural::{counted, named};

/// A table without borders: easy to read, and to process with `awk`.
fn table(head: &[&str]) -> Table {
    let mut table = Table::new();
    table
        .load_preset(presets::NOTHING)
        .set_content_arrangement(ContentArrangement::Disabled);
    table.set_header(head.to_vec());
    table
}

/// The table's text, without trailing spaces.
fn lines(table: &Table) -> String {
    table
        .lines()
        .map(|line| format!("{}\n", line.trim().to_owned()))
        .collect()
}

/// The note below a list that lacks the targets of some shards.
fn incomplete(missing_shards: &[u32]) -> String {
    let shards = named("shard", missing_shards);
    format!("incomplete: no leader answers for {shards}\n")
}

fn json_text(value: &Value) -> String {
    format!("{value:#}\n")
}

/// The answer to `backup`.
pub(super) fn saved(file: &str, cluster_id: &str, shards: u32, bytes: usize, form: Form) -> String {
    match form {
        Form::Table => {
            let shards = counted(shards, "shard");
            format!("saved {shards} of cluster {cluster_id} to {file}: {bytes} bytes\n")
        }
        Form::Json => json_text(&json::saved(file, cluster_id, shards, bytes)),
    }
}

/// Reports a completed action.
pub(super) fn done(form: Form, sentence: &str) -> String {
    match form {
        Form::Table => format!("{sentence}\n"),
        Form::Json => json_text(&json::done(sentence)),
    }
}

/// A duration for humans: exact where a whole unit fits, otherwise rounded to a tenth.
pub(super) fn span(us: u64) -> String {
    const UNITS: [(u64, &str); 5] = [
        (86_400_000_000, "d"),
        (3_600_000_000, "h"),
        (60_000_000, "m"),
        (1_000_000, "s"),
        (1_000, "ms"),
    ];
    // Prefer the longest unit that divides it, but not beyond 999 of that unit.
    let exact = UNITS
        .iter()
        .find(|(unit, _)| us > 0 && us < unit * 1_000 && us.is_multiple_of(*unit));
    if let Some((unit, name)) = exact {
        return format!("{}{name}", us / unit);
    }
    let duration = Duration::from_micros(us);
    let tenths = |number: f64| {
        let text = format!("{number:.1}");
        text.strip_suffix(".0").map_or(text.clone(), str::to_owned)
    };
    match us {
        0 => "0s".into(),
        1..1_000 => format!("{us}us"),
        1_000..1_000_000 => format!("{}ms", tenths(duration.as_secs_f64() * 1e3)),
        1_000_000..120_000_000 => format!("{}s", tenths(duration.as_secs_f64())),
        _ => {
            let minutes = duration.as_secs() / 60;
            let (hours, days) = (minutes / 60, minutes / 60 / 24);
            match (days, hours) {
                (0, 0) => format!("{minutes}m"),
                (0, _) => format!("{hours}h{:02}m", minutes % 60),
                (_, _) => format!("{days}d{:02}h", hours % 24),
            }
        }
    }
}

/// Units per dimension, ordered by name.
fn units(map: impl IntoIterator<Item = (impl Display, impl Display)>) -> String {
    let list: Vec<String> = map
        .into_iter()
        .map(|(dimension, units)| format!("{dimension}={units}"))
        .collect();
    if list.is_empty() {
        "-".into()
    } else {
        list.join(",")
    }
}
