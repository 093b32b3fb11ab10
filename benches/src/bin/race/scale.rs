//! How CPU time depends on shards and leaders, and what follows for larger clusters.
//!
//! One machine cannot show that N machines decide more. It can show that an operation costs no more in a larger cluster,
//! and that the nodes share the cost evenly.

pub(crate) mod grow;

use crate::cluster::{Cluster, REPLICAS};
use crate::load::{self, Load, Sample, TENANTS, Work, up_to};
use crate::report::table;
use crate::tools;
use crate::weir::Path;
use anyhow::{Context, ensure};
use weir_kit::stats::{mean, percentile};

const OUTSTANDING: u32 = 256;
/// One more run has so few, and one shard: then small entries share no message or sync, as among many nodes.
const OUTSTANDING_FEW: u32 = 16;
/// Of so many trials, the one with the median CPU time counts.
const TRIALS: usize = 3;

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

/// The CPU time of all nodes. A sync also stands for the messages and wake-ups around it.
#[derive(Clone, Copy, Debug, PartialEq)]
struct Model {
    operation_us: f64,
    sync_us: f64,
}

impl Model {
    /// Least squares through pairs of syncs and microseconds, both per operation.
    fn fit(points: impl Iterator<Item = (f64, f64)>) -> Option<Model> {
        let (xs, ys): (Vec<_>, Vec<_>) = points.unzip();
        let (x_mean, y_mean) = (mean(&xs)?, mean(&ys)?);
        let covariance: f64 = xs
            .iter()
            .zip(ys)
            .map(|(x, y)| (x - x_mean) * (y - y_mean))
            .sum();
        let sync_us = covariance / xs.iter().map(|x| (x - x_mean).powi(2)).sum::<f64>();
        sync_us.is_finite().then_some(Model {
            operation_us: y_mean - sync_us * x_mean,
            sync_us,
        })
    }

    /// Of an operation that has this part of a sync.
    fn us(self, syncs: f64) -> f64 {
        self.operation_us + self.sync_us * syncs
    }
}

struct Run {
    shards: usize,
    is_spread: bool,
    outstanding: u32,
    ops_s: f64,
    /// Operations per entry.
    batch: f64,
    /// Of all nodes, per entry. Entries that reach a node together share one.
    syncs: f64,
    /// CPU time of each node per operation of the cluster.
    nodes_us: Vec<f64>,
}

pub(crate) async fn run(plan: &Plan) -> anyhow::Result<()> {
    ensure!(
        plan.shards.iter().min() < plan.shards.iter().max(),
        "--shards needs two different numbers"
    );
    let program = tools::weir()?;
    let mut runs = Vec::new();
    for shards in &plan.shards {
        let mut cluster = Cluster::start(&program, *shards, "").await?;
        if *shards > 1 {
            runs.push(measure(&cluster, true, OUTSTANDING, plan.seconds).await?);
        }
        cluster.lead_from_first().await?;
        runs.push(measure(&cluster, false, OUTSTANDING, plan.seconds).await?);
        if *shards == 1 {
            runs.push(measure(&cluster, false, OUTSTANDING_FEW, plan.seconds).await?);
        }
    }
    let mut cluster = Cluster::start(&program, plan.nodes, "").await?;
    cluster.grow(plan.nodes).await?;
    runs.push(measure(&cluster, true, OUTSTANDING, plan.seconds).await?);
    print(&runs).context("the trials do not determine a model")
}

async fn measure(
    cluster: &Cluster,
    is_spread: bool,
    outstanding: u32,
    seconds: f64,
) -> anyhow::Result<Run> {
    let load = Load {
        gate: cluster.gate(Path::Session),
        work: Work::Admit,
        outstanding,
        tenants: TENANTS,
        seconds,
        rounds: 1,
    };
    let mut samples = Vec::new();
    for _ in 0..TRIALS {
        samples.push(cluster.trial(&tools::own("load")?, &load).await?);
    }
    let cpu_us = |sample: &Sample| sample.servers_us.iter().sum::<f64>();
    samples.sort_by(|a, b| cpu_us(a).total_cmp(&cpu_us(b)));
    let sample = samples.swap_remove(TRIALS / 2);
    let log = sample.log.context("no entries")?;
    Ok(Run {
        shards: cluster.targets.len(),
        is_spread,
        outstanding,
        ops_s: sample.ops_s(),
        batch: sample.tally.operations / log.entries,
        syncs: log.syncs / log.entries,
        nodes_us: sample.servers_us,
    })
}

impl Run {
    /// Syncs and microseconds of all nodes, per operation.
    fn point(&self) -> (f64, f64) {
        (self.syncs / self.batch, self.nodes_us.iter().sum())
    }
}

/// The last run is left out of the model, to check it.
fn print(runs: &[Run]) -> Option<()> {
    let (_, fitted) = runs.split_last()?;
    let model = Model::fit(fitted.iter().map(Run::point))?;
    table(
        "nodes | shards | leaders | outstanding | operations/s | per entry | syncs per entry | \
         CPU us per operation: idlest, busiest node | all nodes | model | measured / model",
    );
    for run in runs {
        let Run {
            shards,
            is_spread,
            outstanding,
            ops_s,
            batch,
            syncs,
            nodes_us,
        } = run;
        let leaders = if *is_spread { "spread" } else { "on one node" };
        let [least, most] = [0, 100].map(|percent| percentile(nodes_us.iter().copied(), percent));
        let (nodes, (its_syncs, all)) = (nodes_us.len(), run.point());
        let predicted = model.us(its_syncs);
        println!(
            "| {nodes} | {shards} | {leaders} | {outstanding} | {ops_s:.0} | {batch:.0} | {syncs:.1} | {least:.1}, {most:.1} | {all:.1} | \
             {predicted:.1} | {:.2} |",
            all / predicted
        );
    }
    table("CPU us of all nodes: per operation | per sync");
    println!("| {:.1} | {:.0} |", model.operation_us, model.sync_us);
    table("operations per entry | predicted operations/s of N nodes with one core each");
    for batch in [16.0, 64.0, 256.0] {
        let us = model.us(f64::from(REPLICAS) / batch);
        println!("| {batch} | N x {:.0} |", 1e6 / us);
    }
    Some(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_fit_finds_the_costs_behind_its_points() {
        let model = Model {
            operation_us: 3.0,
            sync_us: 320.0,
        };
        let fit = |syncs: &[f64]| Model::fit(syncs.iter().map(|syncs| (*syncs, model.us(*syncs))));
        assert_eq!(fit(&[0.125, 0.25, 0.375]), Some(model));
        assert_eq!(fit(&[0.25, 0.25]), None);
    }
}
