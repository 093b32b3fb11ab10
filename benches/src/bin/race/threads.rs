//! The CPU time of each of a leader's threads.
//!
//! A machine with few cores cannot show how a node grows with more. It can show how much of a call's work stays on one thread,
//! which no number of cores shortens.

use crate::cluster::Cluster;
use crate::load::{self, Load, TENANTS, Trial, Work, up_to};
use crate::report::table;
use crate::tools;
use crate::weir::Path;
use anyhow::{Context, ensure};
use clap::ValueEnum;
use futures::future::try_join_all;
use std::collections::BTreeMap;

/// The unit of CPU time in `/proc`.
const TICK_US: f64 = 10_000.0;

#[derive(clap::Args)]
pub(crate) struct Plan {
    /// Threads of each node (threads.count)
    #[arg(long, value_delimiter = ',', default_value = "1,5", value_parser = up_to(64))]
    threads: Vec<u32>,
    /// Shards, all of which one node leads
    #[arg(long, default_value = "1", value_parser = up_to(256))]
    shards: u32,
    /// Ways to Weir, other than a branch
    #[arg(long, value_delimiter = ',', default_value = "session,unary,http")]
    paths: Vec<Path>,
    /// Processes of callers. Each has its own connections, and a connection stays on one thread
    #[arg(long, default_value = "4", value_parser = up_to(64))]
    processes: u32,
    /// Calls in flight in each process
    #[arg(long, default_value = "64", value_parser = up_to(512))]
    outstanding: u32,
    /// Length of a trial. CPU time is counted in steps of 10 ms
    #[arg(long, default_value = "5", value_parser = load::seconds)]
    seconds: f64,
}

/// The name and the ticks of CPU time of each thread, by its id.
type Times = BTreeMap<String, (String, u64)>;

pub(crate) async fn run(plan: &Plan) -> anyhow::Result<()> {
    ensure!(
        !plan.paths.contains(&Path::Branch),
        "--paths: this cluster has no branch; `race --paths branch` measures one"
    );
    let weir = tools::weir()?;
    println!(
        "CPU time of the leader per call. The main thread is the one without a suffix. With a core for each thread, the \
         busiest one sets the ceiling."
    );
    table(
        "threads | path | calls/s | all, us | busiest, us | its share | ceiling, calls/s | each thread, us",
    );
    for threads in &plan.threads {
        let sections = format!("[threads]\ncount = {threads}\n");
        let mut cluster = Cluster::start(&weir, plan.shards, &sections).await?;
        for path in &plan.paths {
            cluster.lead_from_first().await?;
            let (calls_s, spent_us) = trial(&cluster, plan, *path).await?;
            let name = path.to_possible_value().context("a path without a name")?;
            let figures = figures(&spent_us);
            println!(
                "| {threads} | {} | {calls_s:.0} | {figures} |",
                name.get_name()
            );
            cluster.rest().await?;
        }
    }
    Ok(())
}

/// Calls per second, and the microseconds that each thread of node 1 has spent on one, the busiest first.
async fn trial(
    cluster: &Cluster,
    plan: &Plan,
    path: Path,
) -> anyhow::Result<(f64, Vec<(String, f64)>)> {
    let load = Load {
        gate: cluster.gate(path),
        work: Work::Admit,
        outstanding: plan.outstanding,
        tenants: TENANTS,
        seconds: plan.seconds,
        rounds: 1,
    };
    let (client, leader) = (tools::own("load")?, cluster.nodes.node(1)?.pid());
    let trials = try_join_all((0..plan.processes).map(|_| Trial::warm_up(&client, &load))).await?;
    let before = times(leader)?;
    let samples = try_join_all(trials.into_iter().map(|trial| trial.run(&[]))).await?;
    let calls: f64 = samples.iter().map(|it| it.tally.operations).sum();
    let spent = times(leader)?
        .into_iter()
        .filter_map(|(id, (name, ticks))| {
            let ticks = ticks.saturating_sub(before.get(&id).map_or(0, |it| it.1));
            (ticks > 0).then(|| (name, ticks as f64 * TICK_US / calls))
        });
    let mut spent = Vec::from_iter(spent);
    spent.sort_by(|one, other| other.1.total_cmp(&one.1));
    Ok((samples.iter().map(|it| it.ops_s()).sum(), spent))
}

fn figures(spent_us: &[(String, f64)]) -> String {
    let all: f64 = spent_us.iter().map(|it| it.1).sum();
    let busiest = spent_us.first().map_or(f64::NAN, |it| it.1);
    let each = Vec::from_iter(spent_us.iter().map(|(name, us)| format!("{name} {us:.1}")));
    let (percent, ceiling) = (100.0 * busiest / all, 1e6 / busiest);
    format!(
        "{all:.1} | {busiest:.1} | {percent:.0} % | {ceiling:.0} | {}",
        each.join(", ")
    )
}

fn times(pid: u32) -> anyhow::Result<Times> {
    let mut times = Times::new();
    for entry in std::fs::read_dir(format!("/proc/{pid}/task"))? {
        let entry = entry?;
        // A thread for blocking work may have ended meanwhile.
        let Ok(stat) = std::fs::read_to_string(entry.path().join("stat")) else {
            continue;
        };
        let time = parse(&stat).with_context(|| format!("not the status of a thread: {stat:?}"))?;
        times.insert(entry.file_name().to_string_lossy().into_owned(), time);
    }
    Ok(times)
}

/// The name may contain anything; user and system time are the 12th and 13th field after it.
fn parse(stat: &str) -> Option<(String, u64)> {
    let (name, fields) = stat.split_once('(')?.1.rsplit_once(')')?;
    let ticks = fields.split_whitespace().skip(11).take(2);
    let ticks: Option<u64> = ticks.map(|it| it.parse::<u64>().ok()).sum();
    Some((name.to_owned(), ticks?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_busiest_thread_sets_the_ceiling() {
        let stat = "7 (a (b) c) S 1 7 7 0 -1 4194368 90 0 0 0 31 11 5 5 20 0 9 0";
        assert_eq!(parse(stat), Some(("a (b) c".into(), 42)));
        let spent = [("one".into(), 8.0), ("other".into(), 2.0)];
        let expected = "10.0 | 8.0 | 80 % | 125000 | one 8.0, other 2.0";
        assert_eq!(figures(&spent), expected);
    }
}
