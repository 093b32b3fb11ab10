//! The kit's cluster, with the targets of a race and what a trial asks of it.

use crate::load::http;
use crate::load::{Gate, Load, LogWrites, PATIENCE, Sample, Trial};
use crate::weir::{self, Path};
use anyhow::ensure;
use std::time::Duration;
use weir_admission::{TargetName, shard_of};
use weir_client::Client;
use weir_client::wire::{GroupRole, StatusResponse};
use weir_kit::{Credentials, Program, cpu_time};

/// Nodes that found a cluster, and replicas of each shard.
pub(crate) const REPLICAS: u32 = 3;
/// The region of the branch and its callers. Other nodes have none.
const REGION: &str = "near";
/// Nodes are at rest if in this time they use at most so much CPU time, which is the least that can be read.
const REST: Duration = Duration::from_millis(200);
const RESTING_CPU: Duration = Duration::from_millis(10);

/// Dropping it kills the nodes and removes their data.
pub(crate) struct Cluster {
    pub(crate) nodes: weir_kit::Cluster,
    pub(crate) client: Client,
    /// At first one in each shard.
    pub(crate) targets: Vec<String>,
    /// What callers show, if the nodes require TLS.
    tls: Option<Credentials>,
}

impl Cluster {
    /// Starts three nodes in plain text, with `sections` at the end of their configuration, and creates the targets.
    pub(crate) async fn start(
        program: &Program,
        shards: u32,
        sections: &str,
    ) -> anyhow::Result<Cluster> {
        Cluster::start_with(program, shards, sections, false).await
    }

    /// Like [`Cluster::start`], with or without mutual TLS on all connections.
    pub(crate) async fn start_with(
        program: &Program,
        shards: u32,
        sections: &str,
        tls: bool,
    ) -> anyhow::Result<Cluster> {
        let mut nodes = weir_kit::Cluster::founded_by(REPLICAS.into(), program.clone(), shards)?;
        // Even if there are none: a race has the default settings, also for its log.
        nodes.configure(sections);
        let tls = tls.then(|| nodes.require_tls()).transpose()?;
        for id in nodes.ids() {
            nodes.start_node(id)?;
        }
        let mut cluster = Cluster {
            client: Client::new(nodes.options())?,
            targets: Vec::new(),
            nodes,
            tls,
        };
        cluster.settle().await?;
        let targets = (0..shards).filter_map(|shard| target_in(shard, shards));
        cluster.put_targets(targets.collect()).await?;
        Ok(cluster)
    }

    /// Creates these targets, which callers use from then on.
    pub(crate) async fn put_targets(&mut self, targets: Vec<String>) -> anyhow::Result<()> {
        for target in &targets {
            let put = async || Ok(self.client.put_target(target, weir::policy(), None).await?);
            self.nodes.retry(PATIENCE, put).await?;
        }
        self.targets = targets;
        Ok(())
    }

    /// Waits until all replicas and leaders are where the cluster wants them, evenly or not.
    pub(crate) async fn await_plan(&mut self) -> anyhow::Result<()> {
        let check = async || {
            let now = self.client.members().await?;
            let is_led = now.shards.iter().all(|it| it.leader == it.wanted_leader);
            ensure!(now.settled && is_led, "shards still move");
            Ok(())
        };
        self.nodes.retry(PATIENCE, check).await
    }

    /// Lets nodes join until there are `nodes`, and waits until they have their share of the replicas.
    pub(crate) async fn grow(&mut self, nodes: u32) -> anyhow::Result<()> {
        for id in REPLICAS + 1..=nodes {
            self.nodes.join(id.into())?;
        }
        self.settle().await
    }

    /// Adds the node for [`Path::Branch`] to a cluster of three.
    pub(crate) async fn add_branch(&mut self) -> anyhow::Result<()> {
        let keys = format!("region = '{REGION}'\nedge = true\n");
        self.nodes.join_with((REPLICAS + 1).into(), &keys)?;
        self.settle().await
    }

    pub(crate) async fn restart(&mut self, id: u64) -> anyhow::Result<()> {
        self.nodes.start_node(id)?;
        self.settle().await
    }

    async fn settle(&mut self) -> anyhow::Result<()> {
        let nodes = self.nodes.ids().len();
        let check = async || check_settled(&self.client.status().await?, nodes);
        self.nodes.retry(PATIENCE, check).await
    }

    /// Makes node 1 the leader of every shard.
    pub(crate) async fn lead_from_first(&mut self) -> anyhow::Result<()> {
        let transfer = async || {
            let mut elsewhere = self.client.routes().await?.routes;
            elsewhere.retain(|route| route.leader != 1);
            for route in &elsewhere {
                self.client.transfer(route.shard, 1).await?;
            }
            ensure!(elsewhere.is_empty(), "other nodes still lead");
            Ok(())
        };
        self.nodes.retry(PATIENCE, transfer).await
    }

    /// Waits for what the nodes still do after a trial, such as a snapshot, which would slow the next system's.
    pub(crate) async fn rest(&mut self) -> anyhow::Result<()> {
        let pids = self.nodes.pids();
        let spent = || -> anyhow::Result<Duration> { pids.iter().copied().map(cpu_time).sum() };
        let watch = async || {
            let before = spent()?;
            tokio::time::sleep(REST).await;
            ensure!(spent()? <= before + RESTING_CPU, "the nodes stay busy");
            Ok(())
        };
        self.nodes.retry(PATIENCE, watch).await
    }

    pub(crate) fn gate(&self, path: Path) -> Gate {
        if let Some(node) = path.http_node() {
            return Gate::Http(http::Gate {
                address: self.nodes.address(node),
                targets: self.targets.clone(),
            });
        }
        Gate::Weir(weir::Gate {
            seeds: self.nodes.addresses(),
            targets: self.targets.clone(),
            is_in_step: false,
            path,
            region: (path == Path::Branch).then(|| REGION.to_owned()),
            tls: self.tls.clone().map(|it| [it.ca, it.cert, it.key]),
        })
    }

    pub(crate) async fn trial(&self, client: &Program, load: &Load) -> anyhow::Result<Sample> {
        let trial = Trial::warm_up(client, load).await?;
        let before = self.log_writes().await?;
        let sample = trial.run(&self.nodes.pids()).await?;
        let after = self.log_writes().await?;
        let log = Some(LogWrites {
            entries: after.entries - before.entries,
            syncs: after.syncs - before.syncs,
        });
        Ok(Sample { log, ..sample })
    }

    async fn log_writes(&self) -> anyhow::Result<LogWrites> {
        let mut writes = LogWrites::default();
        for id in self.nodes.ids() {
            let metrics = self.nodes.host(id).metrics().await?;
            writes.entries += metrics
                .sum("weir_batch_operations_count", "")
                .unwrap_or(0.0);
            // The first versions do not count them.
            writes.syncs += metrics.sum("weir_log_syncs_total", "").unwrap_or(f64::NAN);
        }
        Ok(writes)
    }
}

fn target_in(shard: u32, shards: u32) -> Option<String> {
    let mut names = (0..u32::MAX).map(|pool| format!("race{pool}/call"));
    names.find(|name| TargetName::new(name).is_ok_and(|name| shard_of(&name, shards).0 == shard))
}

/// Checks that all nodes answer, and that leaders and replicas are complete and spread evenly.
fn check_settled(status: &StatusResponse, nodes: usize) -> anyhow::Result<()> {
    let reachable = status.nodes.iter().filter(|node| node.reachable).count();
    ensure!(reachable == nodes, "{reachable} of {nodes} nodes answer");
    let kinds: [(&[GroupRole], u32); 2] = [
        (&[GroupRole::Leader], 1),
        (&[GroupRole::Leader, GroupRole::Follower], REPLICAS),
    ];
    for (roles, per_shard) in kinds {
        let counts = Vec::from_iter(status.nodes.iter().map(|node| {
            let led = node.groups.iter().filter(|group| group.leader != 0);
            led.filter(|group| roles.contains(&group.role())).count()
        }));
        let total = (status.shards * per_shard) as usize;
        let is_even = counts.iter().all(|count| *count <= total.div_ceil(nodes));
        ensure!(
            is_even && counts.iter().sum::<usize>() == total,
            "{roles:?} by node: {counts:?}"
        );
    }
    Ok(())
}
