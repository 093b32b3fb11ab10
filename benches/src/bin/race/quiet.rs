//! What a cluster costs while nobody calls it, and how long it takes to give it many targets.

use crate::cluster::Cluster;
use crate::load::{self, up_to};
use crate::report::{Bound, Verdict, table, verdicts};
use crate::tools;
use anyhow::{Context, ensure};
use std::fmt::Write as _;
use std::time::{Duration, Instant};
use weir_kit::{Program, cpu_time};

/// Percent of a core that an idle node may use.
const IDLE_PERCENT_MAX: f64 = 3.0;
/// Seconds that `weir ctl apply` may take for 10,000 targets.
const APPLY_SECONDS_MAX: f64 = 10.0;

#[derive(clap::Args)]
pub(crate) struct Plan {
    /// Shards of the clusters of three that are measured, one after the other
    #[arg(long, value_delimiter = ',', default_value = "16,256", value_parser = up_to(256))]
    shards: Vec<u32>,
    /// Targets in the policy file, each in a pool of its own
    #[arg(long, default_value = "10000", value_parser = up_to(20_000))]
    targets: u32,
    /// Length of the idle time that is measured. As much goes before it, for groups to come to rest
    #[arg(long, default_value = "10", value_parser = load::seconds)]
    seconds: f64,
}

pub(crate) async fn run(plan: &Plan) -> anyhow::Result<()> {
    let (program, mut figures) = (tools::weir()?, Vec::new());
    table(
        "shards | idle: % of a core, busiest node | its wake-ups/s | apply: s | apply again: s | \
         idle with the targets: % of a core",
    );
    for shards in &plan.shards {
        let cluster = Cluster::start(&program, *shards, "").await?;
        let (percent, wake_ups) = idle(&cluster, plan.seconds).await?;
        let first = apply(&program, &cluster, plan.targets).await?;
        let again = apply(&program, &cluster, plan.targets).await?;
        let (after, _) = idle(&cluster, plan.seconds).await?;
        println!(
            "| {shards} | {percent:.1} | {wake_ups:.0} | {first:.1} | {again:.1} | {after:.1} |"
        );
        let what = format!("% of a core of an idle node, {shards} shards");
        figures.push(Verdict::new(what, percent, Bound::AtMost(IDLE_PERCENT_MAX)));
        let what = format!("seconds to apply {} targets, {shards} shards", plan.targets);
        figures.push(Verdict::new(what, first, Bound::AtMost(APPLY_SECONDS_MAX)));
    }
    verdicts(&figures);
    Ok(())
}

/// Percent of a core and wake-ups per second of the busiest node.
async fn idle(cluster: &Cluster, seconds: f64) -> anyhow::Result<(f64, f64)> {
    let look = || -> anyhow::Result<Vec<(Duration, u64)>> {
        let pids = cluster.nodes.pids().into_iter();
        pids.map(|pid| Ok((cpu_time(pid)?, wake_ups(pid)?)))
            .collect()
    };
    tokio::time::sleep(Duration::from_secs_f64(seconds)).await;
    let (began, before) = (Instant::now(), look()?);
    tokio::time::sleep(Duration::from_secs_f64(seconds)).await;
    let used = look()?.into_iter().zip(before);
    let used = used.map(|(now, then)| (now.0 - then.0, now.1.saturating_sub(then.1)));
    let (cpu, wake_ups) = used.max().context("no node runs")?;
    let took = began.elapsed().as_secs_f64();
    Ok((100.0 * cpu.as_secs_f64() / took, wake_ups as f64 / took))
}

/// How often the threads that a process has now have gone to sleep.
fn wake_ups(pid: u32) -> anyhow::Result<u64> {
    let mut sum = 0;
    for thread in std::fs::read_dir(format!("/proc/{pid}/task"))? {
        // It may have ended meanwhile.
        let status = std::fs::read_to_string(thread?.path().join("status")).unwrap_or_default();
        let mut lines = status.lines();
        let count = lines.find_map(|line| line.strip_prefix("voluntary_ctxt_switches:"));
        sum += count.map_or(Ok(0), |count| count.trim().parse::<u64>())?;
    }
    Ok(sum)
}

/// Seconds that `weir ctl apply` takes.
async fn apply(program: &Program, cluster: &Cluster, targets: u32) -> anyhow::Result<f64> {
    let mut policies = String::new();
    for number in 0..targets {
        writeln!(
            policies,
            "[[target]]\nname = 'pool{number}/model'\npriority = [{{ name = 'all', weight = 1 }}]\n\
             limit = [{{ dimension = 'tokens', cap = 400_000, per = '60s' }}]"
        )?;
    }
    let file = cluster.nodes.root().join("policies.toml");
    std::fs::write(&file, policies)?;
    let mut command = program.command();
    let server = cluster.nodes.address(1);
    command.args(["ctl", "--server", &server, "apply", "--yes", "--file"]);
    command.arg(file);
    let began = Instant::now();
    let output = command.output().await?;
    let said = String::from_utf8_lossy(&output.stderr);
    let last = said.lines().last().unwrap_or_default();
    ensure!(output.status.success(), "apply: {}: {last}", output.status);
    Ok(began.elapsed().as_secs_f64())
}
