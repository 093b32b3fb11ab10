//! Plays a plan in turmoil.

use super::figures::Starts;
use super::fleet::Fleet;
use super::plan::{Fault, Layout, Plan, Region, TARGET};
use super::prepayers::{Arrivals, Prepayers, change_policies};
use crate::sim::{Cluster, ClusterOptions, NodeId};
use futures::future::try_join;
use std::time::Duration;
use turmoil::Sim;
use weir_admission::ShardId;
use weir_client::Client;
use weir_node::config::Config;
use weir_proto::region::branch_rank;

const SHARD: ShardId = ShardId(0);
/// Each node's clock is fast or slow by all that Weir tolerates, in parts per million.
const DRIFT_PPM: i32 = 200;
/// A step of the simulation, and so the way of a message within a region.
const TICK: Duration = Duration::from_millis(2);
/// How long an operator waits between two tries.
const OPERATOR_PAUSE: Duration = Duration::from_secs(2);

/// What a simulation showed.
#[derive(Clone, Debug, Default)]
pub struct Simulated {
    /// The calls.
    pub starts: Starts,
    /// The calls of the second target, if the plan has one.
    pub prepayers: Arrivals,
    /// The regions in which the shard was led, in order.
    pub leaders: Vec<Region>,
}

/// Plays a plan in simulated time, on this thread.
///
/// # Errors
/// A node ends by itself, a worker gets an error, or an operator's command never succeeds.
pub fn in_simulation(plan: &Plan) -> turmoil::Result<Simulated> {
    let mut world = World::new(plan);
    let policy = plan.policy();
    world.operate(async move |client| {
        client
            .put_target(TARGET, policy.clone(), None)
            .await
            .is_ok()
    });
    for (during, fault) in &plan.faults {
        world.run_until(during.start)?;
        world.strike(*fault);
        world.run_until(during.end)?;
        world.mend(*fault);
    }
    world.run_until(plan.end)?;
    if !world.sim.step()? {
        return Err("an operator's command never succeeded".into());
    }
    Ok(world.seen)
}

struct World {
    sim: Sim<'static>,
    cluster: Cluster,
    seen: Simulated,
}

impl World {
    fn new(plan: &Plan) -> World {
        let mut sim = turmoil::Builder::new()
            .rng_seed(plan.seed)
            .simulation_duration(2 * plan.end)
            .tick_duration(TICK)
            .max_message_latency(Duration::ZERO)
            .tcp_capacity(65_536)
            .build();
        let (founders, nodes) = match plan.layout {
            Layout::Central => (1, 3),
            Layout::Spread => (3, 4),
        };
        let options = ClusterOptions {
            nodes,
            shards: 1,
            seed: plan.seed,
            ..ClusterOptions::default()
        };
        let cluster = Cluster::with_options(&mut sim, options);
        for node in cluster.nodes() {
            cluster.configure(node, |config| {
                place(config, founders);
                config.http.prepaid = plan.prepays;
            });
            let sign = if plan.seed >> node.0 & 1 == 0 { 1 } else { -1 };
            cluster
                .hardware(node)
                .change(|clock| clock.drift_ppm = sign * DRIFT_PPM);
        }
        let seen = Simulated::default();
        for region in Region::ALL {
            let (plan, seen, cluster) = (plan.clone(), seen.clone(), cluster.clone());
            sim.host(region.name(), move || {
                work(plan.clone(), region, seen.clone(), cluster.clone())
            });
        }
        if plan.prepays {
            let (plan, cluster) = (plan.clone(), cluster.clone());
            sim.host("policies", move || {
                change_policies(plan.clone(), cluster.client_options())
            });
        }
        let world = World { sim, cluster, seen };
        for region in Region::ALL {
            world.across(region, |near, far, other| {
                world.sim.set_link_latency(near, far, region.one_way(other))
            });
        }
        world
    }

    fn run_until(&mut self, end: Duration) -> turmoil::Result {
        while self.sim.elapsed() < end {
            self.sim.step()?;
            let leader = self.cluster.leader(SHARD);
            self.seen
                .leaders
                .extend(leader.map(|node| Region::of_node(node.0)));
            self.seen.leaders.dedup();
        }
        match self
            .cluster
            .nodes()
            .find_map(|node| self.cluster.exit(node))
        {
            Some(exit) => Err(format!("a node ended: {exit:?}").into()),
            None => Ok(()),
        }
    }

    /// Repeats a command until it succeeds, from a host that reaches every node.
    fn operate(&mut self, command: impl AsyncFn(&Client) -> bool + 'static) {
        let options = self.cluster.client_options();
        let host = format!("operator-{}", self.sim.elapsed().as_millis());
        self.sim.client(host, async move {
            let client = Client::new(options)?;
            while !command(&client).await {
                tokio::time::sleep(OPERATOR_PAUSE).await;
            }
            Ok(())
        });
    }

    fn strike(&mut self, fault: Fault) {
        match fault {
            Fault::Cut(region) => self.across(region, |near, far, _| self.sim.partition(near, far)),
            Fault::Deaf(region) => {
                self.across(region, |near, far, _| self.sim.partition_oneway(far, near))
            }
            Fault::Held(region) => self.across(region, |near, far, _| self.sim.hold(near, far)),
            Fault::DeadRegion(region) => {
                // turmoil drops what it ends, and no goodbye must get out.
                self.strike(Fault::Cut(region));
                for node in self.nodes_in(region) {
                    self.cluster.crash(&mut self.sim, node);
                }
                self.sim.crash(region.name());
            }
            Fault::DeadBranch(region) => {
                let nodes = self.nodes_in(region).into_iter();
                if let Some(branch) = nodes.max_by_key(|node| branch_rank(node.0, SHARD)) {
                    self.cluster.kill(&mut self.sim, branch);
                }
            }
            Fault::Leader(region) => {
                self.operate(async move |client| {
                    client.transfer(SHARD.0, region as u64 + 1).await.is_ok()
                });
            }
        }
    }

    fn mend(&mut self, fault: Fault) {
        match fault {
            Fault::Cut(region) | Fault::Deaf(region) => {
                self.across(region, |near, far, _| self.sim.repair(near, far))
            }
            Fault::Held(region) => self.across(region, |near, far, _| self.sim.release(near, far)),
            Fault::DeadRegion(region) => {
                self.mend(Fault::Cut(region));
                self.sim.bounce(region.name());
            }
            Fault::DeadBranch(_) | Fault::Leader(_) => {}
        }
        for node in self
            .cluster
            .nodes()
            .filter(|node| self.cluster.is_down(*node))
        {
            self.cluster.restart(&mut self.sim, node);
        }
    }

    fn nodes_in(&self, region: Region) -> Vec<NodeId> {
        let nodes = self.cluster.nodes();
        nodes
            .filter(|node| Region::of_node(node.0) == region)
            .collect()
    }

    /// Visits each link that leaves a region: the host in it, the host outside, and the region of that.
    fn across(&self, region: Region, visit: impl Fn(&str, &str, Region)) {
        let hosts = |region: Region| {
            self.nodes_in(region)
                .into_iter()
                .map(Cluster::host)
                .chain([region.name().to_owned()])
        };
        for other in Region::ALL.into_iter().filter(|other| *other != region) {
            for near in hosts(region) {
                hosts(other).for_each(|far| visit(&near, &far, other));
            }
        }
    }
}

/// Gives a node its region. Those after the founders join as edge nodes.
fn place(config: &mut Config, founders: u64) {
    config.membership.region = Region::of_node(config.node.0).name().to_owned();
    config.members.retain(|node, _| node.0 <= founders);
    if config.node.0 > founders {
        let founders = std::mem::replace(
            &mut config.members,
            [(config.node, config.listen.clone())].into(),
        );
        config.membership.join = founders.into_values().map(|member| member.peer).collect();
        config.membership.edge = true;
    }
}

/// Runs the callers of a region, who add their calls to `seen`.
async fn work(plan: Plan, region: Region, seen: Simulated, cluster: Cluster) -> turmoil::Result {
    let now = || turmoil::sim_elapsed().unwrap_or_default();
    let fleet = Fleet {
        plan: &plan,
        region,
        starts: &seen.starts,
        now: &now,
    };
    let fleet = fleet.run(cluster.client_options());
    if !plan.prepays {
        return Ok(fleet.await?);
    }
    // The last node of a region is an edge node, if it has one.
    let nodes = cluster.nodes().zip(cluster.endpoints());
    let near = nodes.filter(|(node, _)| Region::of_node(node.0) == region);
    let (_, node) = near.last().ok_or("a region has no node")?;
    let prepayers = Prepayers::new(&plan, region, node, seen.prepayers.clone());
    try_join(fleet, prepayers.run(cluster.client_options())).await?;
    Ok(())
}
