//! How CPU time depends on shards and leaders, and what follows for larger clusters.
//!
//! One machine cannot show that N machines decide more. It can show that an operation costs no more in a larger cluster,
//! and that the nodes share the cost evenly.

use crate::cluster::{Cluster, REPLICAS};
use crate::load::{self, Load, Sample, TENANTS, Work, up_to};
use crate::process::Program;
use crate::report::{mean, percentile, table};
use crate::tools;
use crate::weir::Path;
use anyhow::{Context, ensure};

const OUTSTANDING: u32 = 256;
/// Of so many trials, the one with the median CPU time counts.
const TRIALS: usize = 3;
const FOLLOWERS: f64 = (REPLICAS - 1) as f64;

#[derive(clap::Args)]
pub(crate) struct Plan {
    /// Shards of the clusters of three to which the model is fitted; at least two different numbers
    #[arg(long, value_delimiter = ',', default_value = "1,4,16", value_parser = up_to(256))]
    shards: Vec<u32>,
    /// Nodes, and shards, of the cluster on which it is checked
    #[arg(long, default_value = "9", value_parser = clap::value_parser!(u32).range(3..=32))]
    nodes: u32,
    /// Length of a trial
    #[arg(long, default_value = "1", value_parser = load::seconds)]
    seconds: f64,
}

/// A replica's CPU time.
#[derive(Clone, Copy, Debug, PartialEq)]
struct Cost {
    operation_us: f64,
    entry_us: f64,
}

impl Cost {
    /// Least squares through pairs of operations per entry and microseconds per operation.
    fn fit(points: impl Iterator<Item = (f64, f64)>) -> Option<Cost> {
        let (xs, ys): (Vec<_>, Vec<_>) = points.map(|(batch, us)| (batch.recip(), us)).unzip();
        let (x_mean, y_mean) = (mean(&xs)?, mean(&ys)?);
        let covariance: f64 = xs
            .iter()
            .zip(ys)
            .map(|(x, y)| (x - x_mean) * (y - y_mean))
            .sum();
        let entry_us = covariance / xs.iter().map(|x| (x - x_mean).powi(2)).sum::<f64>();
        entry_us.is_finite().then_some(Cost {
            operation_us: y_mean - entry_us * x_mean,
            entry_us,
        })
    }

    /// Per operation, with `batch` of them in an entry.
    fn us(self, batch: f64) -> f64 {
        self.operation_us + self.entry_us / batch
    }
}

struct Run {
    shards: usize,
    is_spread: bool,
    ops_s: f64,
    /// Operations per entry.
    batch: f64,
    /// CPU time of each node per operation of the cluster.
    nodes_us: Vec<f64>,
}

pub(crate) async fn run(plan: &Plan) -> anyhow::Result<()> {
    ensure!(
        plan.shards.iter().min() < plan.shards.iter().max(),
        "--shards needs two different numbers"
    );
    let program = tools::weir()?.into();
    let mut runs = Vec::new();
    for shards in &plan.shards {
        let mut cluster = Cluster::start(&program, *shards, "").await?;
        if *shards > 1 {
            runs.push(measure(&cluster, true, plan.seconds).await?);
            cluster.clear().await?;
        }
        cluster.lead_from_first().await?;
        runs.push(measure(&cluster, false, plan.seconds).await?);
    }
    let mut cluster = Cluster::start(&program, plan.nodes, "").await?;
    cluster.grow(plan.nodes).await?;
    runs.push(measure(&cluster, true, plan.seconds).await?);
    print(&runs).context("the trials do not determine a model")
}

async fn measure(cluster: &Cluster, is_spread: bool, seconds: f64) -> anyhow::Result<Run> {
    let load = Load {
        gate: cluster.gate(Path::Session),
        work: Work::Admit,
        outstanding: OUTSTANDING,
        tenants: TENANTS,
        seconds,
        rounds: 1,
    };
    let mut samples = Vec::new();
    for _ in 0..TRIALS {
        samples.push(cluster.trial(&Program::own("load")?, &load).await?);
    }
    let cpu_us = |sample: &Sample| sample.servers_us.iter().sum::<f64>();
    samples.sort_by(|a, b| cpu_us(a).total_cmp(&cpu_us(b)));
    let sample = samples.swap_remove(TRIALS / 2);
    Ok(Run {
        shards: cluster.targets.len(),
        is_spread,
        ops_s: sample.ops_s(),
        batch: sample.tally.operations / sample.log.context("no entries")?.entries,
        nodes_us: sample.servers_us,
    })
}

fn print(runs: &[Run]) -> Option<()> {
    // Only where one node leads all shards can the two roles be told apart.
    let fitted = || runs.iter().filter(|run| !run.is_spread);
    let leader = Cost::fit(fitted().filter_map(|run| Some((run.batch, *run.nodes_us.first()?))))?;
    let follower =
        Cost::fit(fitted().filter_map(|run| Some((run.batch, mean(run.nodes_us.get(1..)?)?))))?;
    let model_us = |batch| leader.us(batch) + FOLLOWERS * follower.us(batch);
    table(
        "nodes | shards | leaders | operations/s | per entry | CPU us per operation: idlest, busiest node | \
         all nodes | model | measured / model",
    );
    for Run {
        shards,
        is_spread,
        ops_s,
        batch,
        nodes_us,
    } in runs
    {
        let leaders = if *is_spread { "spread" } else { "on one node" };
        let [least, most] = [0, 100].map(|percent| percentile(nodes_us.iter().copied(), percent));
        let (nodes, all, model) = (
            nodes_us.len(),
            nodes_us.iter().sum::<f64>(),
            model_us(*batch),
        );
        println!(
            "| {nodes} | {shards} | {leaders} | {ops_s:.0} | {batch:.0} | {least:.1}, {most:.1} | {all:.1} | {model:.1} | {:.2} |",
            all / model
        );
    }
    table("model | us per operation | us per entry");
    for (role, cost) in [("leader", leader), ("each follower", follower)] {
        println!(
            "| {role} | {:.1} | {:.0} |",
            cost.operation_us, cost.entry_us
        );
    }
    table("operations per entry | predicted operations/s of N nodes with one core each");
    for batch in [16.0, 64.0, 256.0] {
        println!("| {batch} | N x {:.0} |", 1e6 / model_us(batch));
    }
    Some(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_fit_finds_the_costs_behind_its_points() {
        let cost = Cost {
            operation_us: 3.0,
            entry_us: 320.0,
        };
        let fit =
            |batches: &[f64]| Cost::fit(batches.iter().map(|batch| (*batch, cost.us(*batch))));
        assert_eq!(fit(&[16.0, 64.0, 256.0]), Some(cost));
        assert_eq!(fit(&[64.0, 64.0]), None);
    }
}
