//! The two clusters that are measured: one of processes, one simulated. Both have one shard and default timeouts.

use super::{MEASURE_MAX, Nodes, Outage, Seen, measure};
use crate::sim;
use crate::sim::{ClusterOptions, NodeId};
use anyhow::anyhow;
use std::path::Path;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};
use weir_client::Options;

/// One step of the simulation, and the longest time that a message takes.
const TICK: Duration = Duration::from_millis(1);
/// Orders within one step: one for each node.
const ORDERS_MAX: usize = 3;

/// [Measures](measure) three processes of `program` on loopback.
pub async fn with_processes(program: &Path, outage: Outage) -> anyhow::Result<[Seen; 3]> {
    let mut cluster = weir_kit::Cluster::new(program, 1)?;
    cluster.start().await?;
    measure(&mut cluster, outage).await
}

impl Nodes for weir_kit::Cluster {
    fn options(&mut self) -> Options {
        Options::new(self.addresses())
    }

    async fn kill(&mut self, id: u64) -> anyhow::Result<()> {
        self.take(id)?.kill().await
    }

    fn restart(&mut self, id: u64) -> anyhow::Result<()> {
        self.start_node(id)
    }
}

/// [Measures](measure) three simulated nodes. Must be called outside a runtime.
pub fn in_simulation(seed: u64, outage: Outage) -> anyhow::Result<[Seen; 3]> {
    let mut sim = turmoil::Builder::new()
        .rng_seed(seed)
        .simulation_duration(2 * MEASURE_MAX)
        .tick_duration(TICK)
        .max_message_latency(TICK)
        .tcp_capacity(65_536)
        .build();
    let options = ClusterOptions {
        shards: 1,
        seed,
        ..ClusterOptions::default()
    };
    let cluster = sim::Cluster::with_options(&mut sim, options);
    let (orders, mut ordered) = mpsc::channel(ORDERS_MAX);
    let (done, mut seen) = oneshot::channel();
    let mut nodes = Simulated {
        cluster: cluster.clone(),
        orders,
    };
    sim.client("callers", async move {
        drop(done.send(measure(&mut nodes, outage).await));
        Ok(())
    });
    while !sim.step().map_err(|error| anyhow!("{error}"))? {
        while let Ok(order) = ordered.try_recv() {
            match order {
                Order::Kill(node) => cluster.kill(&mut sim, node),
                Order::Restart(node) => cluster.restart(&mut sim, node),
            }
        }
    }
    seen.try_recv()?
}

/// A host cannot touch its simulation, so it leaves orders for the end of the step.
struct Simulated {
    cluster: sim::Cluster,
    orders: mpsc::Sender<Order>,
}

enum Order {
    Kill(NodeId),
    Restart(NodeId),
}

impl Nodes for Simulated {
    fn options(&mut self) -> Options {
        self.cluster.client_options()
    }

    async fn kill(&mut self, id: u64) -> anyhow::Result<()> {
        self.orders.try_send(Order::Kill(NodeId(id)))?;
        tokio::time::sleep(2 * TICK).await;
        Ok(())
    }

    fn restart(&mut self, id: u64) -> anyhow::Result<()> {
        Ok(self.orders.try_send(Order::Restart(NodeId(id)))?)
    }
}
