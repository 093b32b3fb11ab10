//! How CPU time depends on shards and leaders, and what follows for larger clusters.
//!
//! One machine cannot show that N machines decide more. It can show that an operation costs no more in a larger cluster,
//! and that the nodes share the cost evenly.

use crate::cluster::{Cluster, REPLICAS};
use crate::load::{self, Load, Sample, TENANTS, Work, up_to};
use crate::process::Program;
use crate::report::{percentile, table};
use crate::tools;
use crate::weir::Path;
use anyhow::{Context, ensure};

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

/// What the nodes do for one operation, on average: itself, its part of an entry, its part of their syncs.
type Terms = [f64; 3];

/// The CPU time of all nodes for each of the [`Terms`].
#[derive(Clone, Copy, Debug, PartialEq)]
struct Model {
    costs_us: Terms,
}

impl Model {
    /// Least squares through pairs of terms and microseconds per operation: Cramer's rule on the normal equations.
    fn fit(points: &[(Terms, f64)]) -> Option<Model> {
        let moments = |factor: &dyn Fn(&(Terms, f64)) -> f64| -> Terms {
            [0, 1, 2].map(|term| points.iter().map(|it| it.0[term] * factor(it)).sum())
        };
        let columns = [0, 1, 2].map(|term| moments(&|it| it.0[term]));
        let costs_us = [0, 1, 2].map(|term| {
            let mut replaced = columns;
            replaced[term] = moments(&|it| it.1);
            determinant(replaced) / determinant(columns)
        });
        costs_us
            .iter()
            .all(|us| us.is_finite())
            .then_some(Model { costs_us })
    }

    /// Per operation.
    fn us(self, terms: Terms) -> f64 {
        terms
            .iter()
            .zip(self.costs_us)
            .map(|(count, us)| count * us)
            .sum()
    }
}

fn determinant([[a, b, c], [d, e, f], [g, h, i]]: [Terms; 3]) -> f64 {
    a * (e * i - f * h) - b * (d * i - f * g) + c * (d * h - e * g)
}

/// With `batch` operations in an entry, and so many syncs on all nodes for each entry.
fn terms(batch: f64, syncs: f64) -> Terms {
    [1.0, 1.0 / batch, syncs / batch]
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
    let program = tools::weir()?.into();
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
        samples.push(cluster.trial(&Program::own("load")?, &load).await?);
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
    fn point(&self) -> (Terms, f64) {
        (terms(self.batch, self.syncs), self.nodes_us.iter().sum())
    }
}

/// The last run is left out of the model, to check it.
fn print(runs: &[Run]) -> Option<()> {
    let (_, fitted) = runs.split_last()?;
    let model = Model::fit(&Vec::from_iter(fitted.iter().map(Run::point)))?;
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
        let (nodes, (terms, all)) = (nodes_us.len(), run.point());
        let predicted = model.us(terms);
        println!(
            "| {nodes} | {shards} | {leaders} | {outstanding} | {ops_s:.0} | {batch:.0} | {syncs:.1} | {least:.1}, {most:.1} | {all:.1} | \
             {predicted:.1} | {:.2} |",
            all / predicted
        );
    }
    let [operation, entry, sync] = model.costs_us;
    table("CPU us of all nodes: per operation | per entry | per sync");
    println!("| {operation:.1} | {entry:.0} | {sync:.0} |");
    table("operations per entry | predicted operations/s of N nodes with one core each");
    for batch in [16.0, 64.0, 256.0] {
        let us = model.us(terms(batch, REPLICAS.into()));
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
            costs_us: [3.0, 320.0, 96.0],
        };
        let fit = |runs: &[(f64, f64)]| {
            let terms = runs.iter().map(|(batch, syncs)| terms(*batch, *syncs));
            Model::fit(&Vec::from_iter(terms.map(|terms| (terms, model.us(terms)))))
        };
        assert_eq!(
            fit(&[(16.0, 1.0), (16.0, 3.0), (64.0, 2.0), (256.0, 3.0)]),
            Some(model)
        );
        assert_eq!(fit(&[(16.0, 2.0), (64.0, 2.0), (256.0, 2.0)]), None);
    }
}
