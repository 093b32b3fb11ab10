//! The result of a case, as JSON and as Markdown.

use super::case::{Case, System, name};
use crate::cluster::REPLICAS;
use crate::load::Sample;
use crate::report::table;
use serde::Serialize;
use std::collections::BTreeMap;
use weir_kit::stats::{mean, median, percentile};

/// Medians over the trials. What does not apply to a system is null.
#[derive(Default, Serialize)]
pub(super) struct Row {
    system: &'static str,
    durability: String,
    script: Option<String>,
    path: Option<String>,
    client: String,
    work: String,
    busy: bool,
    tls: bool,
    outstanding: u32,
    tenants: u32,
    pub(super) ops_s: f64,
    ops_s_min: f64,
    ops_s_max: f64,
    pub(super) p50_us: f64,
    p99_us: f64,
    /// Per operation: of all processes, the leader or primary, each follower or the replica, the branch, and the client.
    cpu_us: f64,
    leader_cpu_us: Option<f64>,
    follower_cpu_us: Option<f64>,
    branch_cpu_us: Option<f64>,
    client_cpu_us: f64,
    entries_s: Option<f64>,
    ops_per_entry: Option<f64>,
    /// Per replica.
    fdatasyncs_s: Option<f64>,
}

impl Row {
    pub(super) fn of(case: &Case, samples: &[Sample]) -> Row {
        let typical = |figure: fn(&Sample) -> f64| median(samples.iter().map(figure));
        let if_any = |figure: fn(&Sample) -> Option<f64>| {
            Some(median(samples.iter().filter_map(figure))).filter(|it| it.is_finite())
        };
        let (system, durability, script, path) = match &case.system {
            System::Weir(path) => ("weir", "fdatasync".to_owned(), None, Some(name(path))),
            System::ThrottleCrab => (
                "throttlecrab",
                "none".to_owned(),
                None,
                Some("http".to_owned()),
            ),
            System::Valkey(durability, script) => {
                ("valkey", name(durability), Some(name(script)), None)
            }
        };
        Row {
            system,
            durability,
            script,
            path,
            client: name(&case.client),
            work: name(&case.work),
            busy: case.busy,
            tls: case.tls,
            outstanding: case.outstanding,
            tenants: case.tenants,
            ops_s: typical(Sample::ops_s),
            ops_s_min: percentile(samples.iter().map(Sample::ops_s), 0),
            ops_s_max: percentile(samples.iter().map(Sample::ops_s), 100),
            p50_us: typical(|it| it.tally.p50_us),
            p99_us: typical(|it| it.tally.p99_us),
            cpu_us: typical(|it| it.client_us + it.servers_us.iter().sum::<f64>()),
            leader_cpu_us: if_any(|it| it.servers_us.first().copied()),
            follower_cpu_us: if_any(|it| {
                mean(
                    it.servers_us
                        .get(1..it.servers_us.len().min(REPLICAS as usize))?,
                )
            }),
            branch_cpu_us: if_any(|it| it.servers_us.get(REPLICAS as usize).copied()),
            client_cpu_us: typical(|it| it.client_us),
            entries_s: if_any(|it| Some(it.log?.entries / it.tally.seconds)),
            ops_per_entry: if_any(|it| Some(it.tally.operations / it.log?.entries)),
            fdatasyncs_s: if_any(|it| Some(it.log?.syncs / f64::from(REPLICAS) / it.tally.seconds)),
        }
    }
}

/// Prints a table for each kind of load.
pub(super) fn print(rows: &BTreeMap<Case, Row>) {
    let mut kind = None;
    for (case, row) in rows {
        let its = (case.busy, case.client, case.work);
        if kind.replace(its) != Some(its) {
            let busy = if case.busy { ", on a busy machine" } else { "" };
            println!("\n{:?} client, `{}`{busy}:", case.client, row.work);
            table(
                "tenants | outstanding | system | operations/s (range) | p50 / p99, ms | \
                 CPU us: leader, follower, client | operations per entry, entries/s, fdatasyncs/s",
            );
        }
        let tls = if case.tls { ", TLS" } else { "" };
        let branch = row
            .branch_cpu_us
            .map(|us| format!("; branch {us:.1}"))
            .unwrap_or_default();
        // A prepaid call takes less than a microsecond.
        let (ms, us) = if row.p50_us < 50.0 { (4, 3) } else { (2, 1) };
        println!(
            "| {} | {} | {}{tls} | {:.0} ({:.0}-{:.0}) | {:.ms$} / {:.ms$} | {}{branch} | {} |",
            case.tenants,
            case.outstanding,
            case.system,
            row.ops_s,
            row.ops_s_min,
            row.ops_s_max,
            row.p50_us / 1e3,
            row.p99_us / 1e3,
            list(
                [
                    row.leader_cpu_us,
                    row.follower_cpu_us,
                    Some(row.client_cpu_us)
                ],
                us
            ),
            list([row.ops_per_entry, row.entries_s, row.fdatasyncs_s], 0),
        );
    }
}

fn list(figures: [Option<f64>; 3], decimals: usize) -> String {
    if figures == [None; 3] {
        return String::new();
    }
    figures
        .map(|figure| figure.map_or("-".into(), |it| format!("{it:.decimals$}")))
        .join(", ")
}
