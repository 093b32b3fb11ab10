//! A cluster of Weir in real processes.

use crate::load::{Gate, Load, LogWrites, Sample, Trial};
use crate::process::{Program, Server, cpu_us, eventually, free_address};
use crate::weir::{self, Path};
use anyhow::{Context, ensure};
use rustix::process::Signal;
use std::net::SocketAddr;
use std::time::Duration;
use tempfile::TempDir;
use weir_admission::{TargetName, shard_of};
use weir_client::wire::{GroupRole, StatusResponse};
use weir_client::{Client, Options};

/// Nodes that found a cluster, and replicas of each shard.
pub(crate) const REPLICAS: u32 = 3;
/// The region of the branch and its callers. Other nodes have none.
const REGION: &str = "near";
/// Nodes are at rest if in this time they use at most so much CPU time, which is the least that can be read.
const REST: Duration = Duration::from_millis(200);
const RESTING_CPU_US: f64 = 10_000.0;

struct Member {
    id: u64,
    client: SocketAddr,
    peer: SocketAddr,
    admin: SocketAddr,
}

impl Member {
    fn new(id: u32) -> std::io::Result<Member> {
        Ok(Member {
            id: id.into(),
            client: free_address()?,
            peer: free_address()?,
            admin: free_address()?,
        })
    }

    fn toml(&self) -> String {
        let Member {
            id,
            client,
            peer,
            admin,
        } = self;
        format!("id = {id}\nclient = '{client}'\npeer = '{peer}'\nadmin = '{admin}'\n")
    }
}

/// Dropping it kills the nodes and removes their data.
pub(crate) struct Cluster {
    pub(crate) client: Client,
    /// One in each shard.
    pub(crate) targets: Vec<String>,
    program: Program,
    /// Both by id, from 1.
    members: Vec<Member>,
    nodes: Vec<Server>,
    root: TempDir,
}

impl Cluster {
    /// Starts three nodes, with `settings` at the end of their configuration, and creates the targets.
    pub(crate) async fn start(
        program: &Program,
        shards: u32,
        settings: &str,
    ) -> anyhow::Result<Cluster> {
        let members: Vec<_> = (1..=REPLICAS).map(Member::new).collect::<Result<_, _>>()?;
        let founders = String::from_iter(
            members
                .iter()
                .map(|it| format!("[[cluster.member]]\n{}", it.toml())),
        );
        let mut cluster = Cluster {
            client: Client::new(Options::new(members.iter().map(|it| it.client.to_string())))?,
            targets: (0..shards)
                .filter_map(|shard| target_in(shard, shards))
                .collect(),
            program: program.clone(),
            members,
            nodes: Vec::new(),
            root: TempDir::with_prefix("weir-race-")?,
        };
        for id in 1..=REPLICAS.into() {
            cluster.add(
                id,
                &format!("id = {id}\n[cluster]\nshards = {shards}\n{founders}{settings}"),
            )?;
        }
        cluster.settle().await?;
        cluster.put_targets().await?;
        Ok(cluster)
    }

    /// Lets nodes join until there are `nodes`, and waits until they have their share of the replicas.
    pub(crate) async fn grow(&mut self, nodes: u32) -> anyhow::Result<()> {
        for id in REPLICAS + 1..=nodes {
            self.join(id, "")?;
        }
        self.settle().await
    }

    /// Adds the node for [`Path::Branch`] to a cluster of three.
    pub(crate) async fn add_branch(&mut self) -> anyhow::Result<()> {
        self.join(REPLICAS + 1, &format!("region = '{REGION}'\nedge = true\n"))?;
        self.settle().await
    }

    /// `settings` belong to the section `node`.
    fn join(&mut self, id: u32, settings: &str) -> anyhow::Result<()> {
        let seed = self.members.first().context("no founder")?.peer;
        let member = Member::new(id)?;
        let text = format!("{}{settings}[cluster]\njoin = ['{seed}']\n", member.toml());
        self.add(member.id, &text)?;
        self.members.push(member);
        Ok(())
    }

    /// Starts a node whose configuration goes on with `text` in the section `node`.
    fn add(&mut self, id: u64, text: &str) -> anyhow::Result<()> {
        let data = self.root.path().join(id.to_string());
        let quoted = serde_json::to_string(&data)?;
        std::fs::write(
            data.with_extension("toml"),
            format!("[node]\ndata_dir = {quoted}\n{text}"),
        )?;
        self.nodes.push(self.spawn(id)?);
        Ok(())
    }

    fn spawn(&self, id: u64) -> anyhow::Result<Server> {
        let file = |extension| self.root.path().join(format!("{id}.{extension}"));
        Server::start(
            self.program
                .command()
                .args(["server", "--config"])
                .arg(file("toml")),
            &file("log"),
        )
    }

    fn node(&mut self, id: u64) -> anyhow::Result<&mut Server> {
        let found = (1..).zip(&mut self.nodes).find(|(its, _)| *its == id);
        Ok(found.with_context(|| format!("no node {id}"))?.1)
    }

    pub(crate) fn end(&mut self, id: u64, signal: Signal) -> anyhow::Result<()> {
        Ok(self.node(id)?.end(signal)?)
    }

    pub(crate) async fn restart(&mut self, id: u64) -> anyhow::Result<()> {
        *self.node(id)? = self.spawn(id)?;
        self.settle().await
    }

    async fn settle(&mut self) -> anyhow::Result<()> {
        let nodes = self.nodes.len();
        eventually(&mut self.nodes, async || {
            check_settled(&self.client.status().await?, nodes)
        })
        .await
    }

    /// Makes node 1 the leader of every shard.
    pub(crate) async fn lead_from_first(&mut self) -> anyhow::Result<()> {
        eventually(&mut self.nodes, async || {
            let mut elsewhere = self.client.routes().await?.routes;
            elsewhere.retain(|route| route.leader != 1);
            for route in &elsewhere {
                self.client.transfer(route.shard, 1).await?;
            }
            ensure!(elsewhere.is_empty(), "other nodes still lead");
            Ok(())
        })
        .await
    }

    async fn put_targets(&mut self) -> anyhow::Result<()> {
        for target in &self.targets {
            let put = async || Ok(self.client.put_target(target, weir::policy(), None).await?);
            eventually(&mut self.nodes, put).await?;
        }
        Ok(())
    }

    /// Waits for what the nodes still do after a trial, such as a snapshot, which would slow the next system's.
    pub(crate) async fn rest(&mut self) -> anyhow::Result<()> {
        let pids = self.pids();
        let spent_us = || {
            pids.iter()
                .copied()
                .map(cpu_us)
                .sum::<anyhow::Result<f64>>()
        };
        eventually(&mut self.nodes, async || {
            let before = spent_us()?;
            tokio::time::sleep(REST).await;
            ensure!(
                spent_us()? - before <= RESTING_CPU_US,
                "the nodes stay busy"
            );
            Ok(())
        })
        .await
    }

    pub(crate) fn gate(&self, path: Path) -> Gate {
        Gate::Weir(weir::Gate {
            seeds: self
                .members
                .iter()
                .map(|it| it.client.to_string())
                .collect(),
            targets: self.targets.clone(),
            path,
            region: (path == Path::Branch).then(|| REGION.to_owned()),
        })
    }

    pub(crate) fn pids(&self) -> Vec<u32> {
        self.nodes.iter().map(Server::pid).collect()
    }

    pub(crate) async fn trial(&self, client: &Program, load: &Load) -> anyhow::Result<Sample> {
        let trial = Trial::warm_up(client, load).await?;
        let before = self.log_writes().await?;
        let sample = trial.run(&self.pids()).await?;
        let after = self.log_writes().await?;
        let log = Some(LogWrites {
            entries: after.entries - before.entries,
            syncs: after.syncs - before.syncs,
        });
        Ok(Sample { log, ..sample })
    }

    async fn log_writes(&self) -> anyhow::Result<LogWrites> {
        let http = reqwest::Client::builder().no_proxy().build()?;
        let mut writes = LogWrites::default();
        for Member { admin, .. } in &self.members {
            let metrics = http
                .get(format!("http://{admin}/metrics"))
                .send()
                .await?
                .text()
                .await?;
            let sum = |name| {
                let series = metrics.lines().filter(|line| line.starts_with(name));
                series
                    .filter_map(|line| line.rsplit(' ').next()?.parse::<f64>().ok())
                    .reduce(|a, b| a + b)
            };
            writes.entries += sum("weir_batch_operations_count").unwrap_or(0.0);
            // The first versions do not count them.
            writes.syncs += sum("weir_log_syncs_total").unwrap_or(f64::NAN);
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
