//! What a cluster gains when nodes join it.
//!
//! One machine cannot run each node at full speed. But a cluster whose nodes have a core each is full when its busiest node is,
//! so that node's CPU time per call tells how many calls the cluster could decide. But nodes that are not full get fewer calls into
//! a log entry, which makes each dearer. So the table also has what the placement allows if all calls cost the same.

use crate::cluster::Cluster;
use crate::load::{self, Gate, Load, Sample, TENANTS, Work, up_to};
use crate::report::table;
use crate::tools;
use crate::weir::Path;
use clap::ValueEnum;
use std::collections::BTreeMap;
use weir_admission::{TargetName, shard_of};
use weir_kit::stats::percentile;

const TARGETS: usize = 64;
/// Calls in flight for each shard, so that they share log entries as in a full cluster.
const OUTSTANDING_PER_SHARD: u32 = 32;
/// Calls in flight while the cluster weighs its shards. Nodes remember calls, and more would only fill their memory.
const OUTSTANDING_FEW: u32 = 32;
/// What a call costs a follower, if it costs the leader 1.
const FOLLOWER_COST: f64 = 0.55;
/// Of so many trials, the one with the median CPU time of the busiest node counts.
const TRIALS: usize = 3;

#[derive(clap::Args)]
pub(crate) struct Plan {
    /// How the calls are divided among 64 targets
    #[arg(long, value_delimiter = ',', default_value = "even,zipf,one-pool")]
    loads: Vec<Shape>,
    /// Nodes to which the cluster grows from three
    #[arg(long, default_value = "9", value_parser = clap::value_parser!(u32).range(4..=32))]
    nodes: u32,
    /// Shards of the cluster
    #[arg(long, default_value = "16", value_parser = up_to(256))]
    shards: u32,
    /// Length of a trial. CPU time is counted in steps of 10 ms
    #[arg(long, default_value = "5", value_parser = load::seconds)]
    seconds: f64,
    /// Seconds of load before the last row. The cluster places its shards by load after about 160
    #[arg(long, default_value = "180", value_parser = load::seconds)]
    lasting: f64,
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Shape {
    /// Each target is a pool, and all get the same
    Even,
    /// Each target is a pool, and the n-th gets 1/n of what the first gets
    Zipf,
    /// All targets are in one pool
    OnePool,
}

impl Shape {
    fn name(self) -> &'static str {
        match self {
            Shape::Even => "even",
            Shape::Zipf => "Zipf",
            Shape::OnePool => "one pool",
        }
    }

    fn targets(self) -> Vec<String> {
        let name = |number| match self {
            Shape::Even | Shape::Zipf => format!("pool-{number}/chat"),
            Shape::OnePool => format!("pool/model-{number}"),
        };
        (0..TARGETS).map(name).collect()
    }

    /// The targets of successive calls, each as often as its part of the load.
    fn calls(self) -> Vec<String> {
        let targets = self.targets();
        if self != Shape::Zipf {
            return targets;
        }
        // The n-th target is in every n-th pass.
        let pass = |pass: usize| {
            let ranked = (1..).zip(&targets);
            ranked.filter(move |(rank, _)| pass.is_multiple_of(*rank))
        };
        let passes = (1..=8 * TARGETS).flat_map(pass);
        passes.map(|(_, target)| target.clone()).collect()
    }
}

pub(crate) async fn run(plan: &Plan) -> anyhow::Result<()> {
    let program = tools::weir()?;
    table(
        "load | nodes | placed by | CPU us per call: idlest, busiest node | all nodes | calls/s with a core each | \
         times three nodes | the same by the placement",
    );
    for shape in &plan.loads {
        let mut cluster = Cluster::start(&program, plan.shards, "[threads]\ncount = 1\n").await?;
        cluster.put_targets(shape.targets()).await?;
        let three = measure(&cluster, plan, *shape).await?;
        let three_part = busiest_part(&cluster, *shape).await?;
        let print = async |cluster: &Cluster, by: &str, nodes_us: &[f64]| {
            let (nodes, figures) = (nodes_us.len(), figures(nodes_us, &three));
            let allowed = three_part / busiest_part(cluster, *shape).await?;
            println!(
                "| {} | {nodes} | {by} | {figures} | {allowed:.2} |",
                shape.name()
            );
            anyhow::Ok(())
        };
        print(&cluster, "count", &three).await?;
        cluster.grow(plan.nodes).await?;
        print(&cluster, "count", &measure(&cluster, plan, *shape).await?).await?;
        // No placement divides a pool.
        if *shape != Shape::OnePool {
            trial(&cluster, *shape, OUTSTANDING_FEW, plan.lasting).await?;
            cluster.await_plan().await?;
            print(&cluster, "load", &measure(&cluster, plan, *shape).await?).await?;
        }
    }
    Ok(())
}

/// What a call of the cluster costs its busiest node, where the replicas and leaders are now.
async fn busiest_part(cluster: &Cluster, shape: Shape) -> anyhow::Result<f64> {
    let (shards, calls) = (cluster.client.members().await?.shards, shape.calls());
    let mut costs = BTreeMap::<u64, f64>::new();
    for target in &calls {
        let shard = shard_of(&TargetName::new(target)?, u32::try_from(shards.len())?);
        let shard = &shards[shard.0 as usize];
        for node in &shard.voters {
            let cost = if *node == shard.leader {
                1.0
            } else {
                FOLLOWER_COST
            };
            *costs.entry(*node).or_default() += cost / calls.len() as f64;
        }
    }
    Ok(percentile(costs.into_values(), 100))
}

/// Each node's microseconds for a call of the cluster, which is asked and released.
async fn measure(cluster: &Cluster, plan: &Plan, shape: Shape) -> anyhow::Result<Vec<f64>> {
    let mut trials = Vec::new();
    for _ in 0..TRIALS {
        let outstanding = OUTSTANDING_PER_SHARD * plan.shards;
        let sample = trial(cluster, shape, outstanding, plan.seconds).await?;
        trials.push(Vec::from_iter(sample.servers_us.iter().map(|us| 2.0 * us)));
    }
    trials.sort_by(|one, other| busiest(one).total_cmp(&busiest(other)));
    Ok(trials.swap_remove(TRIALS / 2))
}

async fn trial(
    cluster: &Cluster,
    shape: Shape,
    outstanding: u32,
    seconds: f64,
) -> anyhow::Result<Sample> {
    let mut gate = cluster.gate(Path::Session);
    if let Gate::Weir(gate) = &mut gate {
        (gate.targets, gate.is_in_step) = (shape.calls(), true);
    }
    let load = Load {
        gate,
        work: Work::AdmitRelease,
        outstanding,
        tenants: TENANTS,
        seconds,
        rounds: 1,
    };
    cluster.trial(&tools::own("load")?, &load).await
}

fn busiest(nodes_us: &[f64]) -> f64 {
    percentile(nodes_us.iter().copied(), 100)
}

fn figures(nodes_us: &[f64], three_us: &[f64]) -> String {
    let (least, most) = (percentile(nodes_us.iter().copied(), 0), busiest(nodes_us));
    let all: f64 = nodes_us.iter().sum();
    let (calls_s, ratio) = (1e6 / most, busiest(three_us) / most);
    format!("{least:.1}, {most:.1} | {all:.1} | {calls_s:.0} | {ratio:.2}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_busiest_node_sets_the_calls() {
        let expected = "1.0, 4.0 | 10.0 | 250000 | 2.50";
        assert_eq!(figures(&[2.0, 4.0, 1.0, 3.0], &[9.0, 10.0, 8.0]), expected);
    }

    #[test]
    fn calls_follow_zipfs_law() {
        let calls = Shape::Zipf.calls();
        let count = |target: &String| calls.iter().filter(|it| *it == target).count();
        let counts = Vec::from_iter(Shape::Zipf.targets().iter().map(count));
        for (rank, count) in (1..).zip(&counts) {
            assert_eq!(*count, counts[0] / rank);
        }
    }
}
