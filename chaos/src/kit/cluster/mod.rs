//! Real nodes on loopback, each with its own directory.

mod members;

use crate::kit::process::{Process, tail};
use crate::trap::Trap;
use anyhow::{Context, bail, ensure};
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;
use tempfile::TempDir;
use tokio::time::{Instant, sleep};
use weir_admission::{TargetName, shard_of};
use weir_client::wire::{GroupRole, GroupStatus, StatusResponse};
use weir_client::{Client, Mode, Options};

/// The usual number of founders.
const NODES: u64 = 3;
/// Pause between two polls.
const LOOK_EVERY: Duration = Duration::from_millis(50);
/// Entries by which a node may lag and still count as caught up: they arrive while it is asked.
const BEHIND_MAX: u64 = 16;
/// Lines of each node's log that are printed when a test fails.
const LINES_SHOWN: usize = 40;
/// Timeout for starting, electing and catching up; generous, for busy machines.
const SETTLE_MAX: Duration = Duration::from_secs(30);

/// What a node listens on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Port {
    /// Calls of clients.
    Client,
    /// Other nodes.
    Peer,
    /// Metrics and probes.
    Admin,
}

/// A cluster of [`Process`]es. Dropping it kills them and removes their directories.
#[derive(Debug)]
pub struct Cluster {
    root: TempDir,
    program: PathBuf,
    name: String,
    shards: u32,
    network: (u8, u8),
    /// Every node, with the last byte of its IP address.
    hosts: BTreeMap<u64, u64>,
    files_max: Option<u32>,
    variables: Vec<(&'static str, String)>,
    trap: Option<Trap>,
    running: BTreeMap<u64, Process>,
}

/// The server for benches: the release build, or `$WEIR_BIN`.
pub fn release_program() -> PathBuf {
    let built = Path::new(env!("CARGO_MANIFEST_DIR")).join("../target/release/weir");
    std::env::var_os("WEIR_BIN").map_or(built, PathBuf::from)
}

impl Cluster {
    /// Three nodes with `shards` shards, not started yet.
    pub fn new(program: &Path, shards: u32) -> anyhow::Result<Cluster> {
        Cluster::founded_by(NODES, program, shards)
    }

    /// Like [`Cluster::new`], with 1, 3 or 5 nodes.
    pub fn founded_by(nodes: u64, program: &Path, shards: u32) -> anyhow::Result<Cluster> {
        let network = network();
        let cluster = Cluster {
            root: tempfile::Builder::new().prefix("weir-chaos-").tempdir()?,
            program: program.to_owned(),
            name: format!("chaos-{}-{}", network.0, network.1),
            shards,
            network,
            hosts: (1..=nodes).map(|id| (id, id)).collect(),
            files_max: None,
            variables: Vec::new(),
            trap: None,
            running: BTreeMap::new(),
        };
        for id in cluster.ids() {
            cluster.configure(id)?;
        }
        Ok(cluster)
    }

    /// Three nodes of `weir-under-test` with one shard, not started yet, and the trap that they heed.
    pub fn trapped(program: &Path) -> anyhow::Result<(Cluster, Trap)> {
        let mut cluster = Cluster::new(program, 1)?;
        let trap = Trap::new(cluster.root.path());
        cluster.trap = Some(trap.clone());
        Ok((cluster, trap))
    }

    /// Sets an environment variable of nodes that are started from now on.
    pub fn set_variable(&mut self, name: &'static str, value: &str) {
        self.variables.push((name, value.to_owned()));
    }

    /// Nodes that are started from now on run this program, without the variables set so far.
    pub fn install(&mut self, program: &Path) {
        program.clone_into(&mut self.program);
        self.variables.clear();
    }

    /// Limits the file descriptors of nodes that are started from now on.
    pub fn limit_files(&mut self, files: u32) {
        self.files_max = Some(files);
    }

    /// Starts all nodes that are not running and waits until the cluster is healthy.
    pub async fn start(&mut self) -> anyhow::Result<()> {
        for id in self.ids() {
            if !self.running.contains_key(&id) {
                self.start_node(id)?;
            }
        }
        self.wait_until_whole().await
    }

    /// Starts one node.
    pub fn start_node(&mut self, id: u64) -> anyhow::Result<()> {
        let (program, config, log) = (&self.program, self.config(id), self.log(id));
        let trap = self.trap.as_ref().map(|trap| trap.variables(id));
        let variables = self.variables.iter().chain(trap.iter().flatten());
        let variables: Vec<_> = variables.map(|(name, value)| (*name, &value[..])).collect();
        let process = match self.files_max {
            Some(files) => Process::start_limited(program, &config, &log, &variables, files)?,
            None => Process::start_with(program, &config, &log, &variables)?,
        };
        self.running.insert(id, process);
        Ok(())
    }

    /// The numbers of all nodes, running or not.
    pub fn ids(&self) -> Vec<u64> {
        self.hosts.keys().copied().collect()
    }

    /// A running node.
    pub fn node(&self, id: u64) -> anyhow::Result<&Process> {
        self.running
            .get(&id)
            .with_context(|| format!("node {id} does not run"))
    }

    /// Removes a running node from the cluster, to kill or stop it.
    pub fn take(&mut self, id: u64) -> anyhow::Result<Process> {
        self.running
            .remove(&id)
            .with_context(|| format!("node {id} does not run"))
    }

    /// The client address of a node.
    pub fn address(&self, id: u64) -> String {
        self.address_of(id, Port::Client)
    }

    /// The address of one of a node's ports.
    pub fn address_of(&self, id: u64, port: Port) -> String {
        let (a, b) = self.network;
        let port = match port {
            Port::Client => 7400,
            Port::Peer => 7401,
            Port::Admin => 7402,
        };
        let host = self.hosts.get(&id).unwrap_or(&id);
        format!("127.{a}.{b}.{host}:{port}")
    }

    /// The client addresses of all nodes.
    pub fn addresses(&self) -> Vec<String> {
        self.ids().iter().map(|id| self.address(*id)).collect()
    }

    /// The data directory of a node.
    pub fn data(&self, id: u64) -> PathBuf {
        self.root.path().join(format!("node{id}"))
    }

    /// The configuration file of a node.
    pub fn config(&self, id: u64) -> PathBuf {
        self.root.path().join(format!("node{id}.toml"))
    }

    /// The log output of a node, over all its starts.
    pub fn log(&self, id: u64) -> PathBuf {
        self.root.path().join(format!("node{id}.log"))
    }

    /// A client that never sends a call ungated, however long an outage lasts.
    pub fn client(&self) -> anyhow::Result<Client> {
        let options = Options::new(self.addresses())
            .mode(Mode::Closed)
            .ungated_after(Duration::from_secs(120));
        Ok(Client::new(options)?)
    }

    /// The node that leads a target's shard.
    pub async fn leader(&self, target: &str) -> anyhow::Result<u64> {
        let shard = shard_of(&TargetName::new(target)?, self.shards).0;
        let status = self.client()?.status().await?;
        let leads = |group: &GroupStatus| group.shard == shard && group.role() == GroupRole::Leader;
        let mut leaders = status
            .nodes
            .iter()
            .filter(|node| node.groups.iter().any(leads));
        match (leaders.next(), leaders.next()) {
            (Some(leader), None) => Ok(leader.node_id),
            (None, _) => bail!("shard {shard} has no leader"),
            (Some(_), Some(_)) => bail!("shard {shard} has two leaders"),
        }
    }

    /// Waits until all nodes answer, agree on a leader for every shard, and have caught up. Only then can the
    /// cluster lose one more node.
    pub async fn wait_until_whole(&mut self) -> anyhow::Result<()> {
        let (members, shards) = (self.hosts.len(), self.shards);
        self.wait("whole", |status| is_whole(status, members, shards))
            .await
    }

    /// Waits until all nodes have applied the same entries, and checks that their states are equal. The cluster
    /// must be idle.
    pub async fn wait_until_equal(&mut self) -> anyhow::Result<()> {
        self.wait("equal", is_level).await?;
        let status = self.client()?.status().await?;
        let mut digests: BTreeMap<(u32, u64), BTreeSet<&str>> = BTreeMap::new();
        for group in status.nodes.iter().flat_map(|node| &node.groups) {
            ensure!(
                !group.digest.is_empty(),
                "the state is too large to compare"
            );
            let at = (group.shard, group.applied_index);
            digests.entry(at).or_default().insert(&group.digest);
        }
        let differ: Vec<_> = digests
            .iter()
            .filter(|(_, digests)| digests.len() > 1)
            .collect();
        ensure!(
            differ.is_empty(),
            "states differ at (shard, index): {differ:?}"
        );
        Ok(())
    }

    async fn wait(
        &mut self,
        what: &str,
        holds: impl Fn(&StatusResponse) -> bool,
    ) -> anyhow::Result<()> {
        let client = self.client()?;
        let until = Instant::now() + SETTLE_MAX;
        let mut last = String::from("no answer yet");
        while Instant::now() < until {
            for (id, process) in &mut self.running {
                process.check_runs().with_context(|| format!("node {id}"))?;
            }
            match client.status().await {
                Ok(status) if holds(&status) => return Ok(()),
                Ok(status) => last = format!("{status:#?}"),
                Err(error) => last = error.to_string(),
            }
            sleep(LOOK_EVERY).await;
        }
        let logs = self
            .ids()
            .into_iter()
            .map(|id| tail(&self.log(id), 20))
            .collect::<String>();
        bail!("the cluster did not become {what} in {SETTLE_MAX:?}\n{last}\n{logs}")
    }

    fn configure(&self, id: u64) -> anyhow::Result<()> {
        let mut text = format!(
            "[node]\nid = {id}\ndata_dir = {:?}\n\n[cluster]\nname = {:?}\nshards = {}\n",
            self.data(id),
            self.name,
            self.shards,
        );
        for id in self.ids() {
            text.push_str(&format!("\n[[cluster.member]]\nid = {id}\n"));
            text.push_str(&self.address_keys(id));
        }
        self.write_config(id, &text)
    }

    /// The addresses of a node, as lines of a configuration file.
    fn address_keys(&self, id: u64) -> String {
        let ports = [
            ("client", Port::Client),
            ("peer", Port::Peer),
            ("admin", Port::Admin),
        ];
        ports
            .map(|(kind, port)| format!("{kind} = {:?}\n", self.address_of(id, port)))
            .concat()
    }

    fn write_config(&self, id: u64, text: &str) -> anyhow::Result<()> {
        let log = "[log]\nformat = \"text\"\nfilter = \"info,openraft=error\"\n";
        Ok(std::fs::write(self.config(id), format!("{text}\n{log}"))?)
    }
}

impl Drop for Cluster {
    /// Prints the end of the nodes' logs if a test fails, because its directory is removed.
    fn drop(&mut self) {
        if std::thread::panicking() {
            for id in self.ids() {
                eprintln!(
                    "--- node {id} wrote last:\n{}",
                    tail(&self.log(id), LINES_SHOWN)
                );
            }
        }
    }
}

/// A subnet of 127.0.0.0/8 for this cluster, derived from the process id and a counter, so that clusters can use
/// fixed ports without conflicts.
fn network() -> (u8, u8) {
    static COUNT: AtomicU32 = AtomicU32::new(0);
    let count = COUNT.fetch_add(1, Ordering::Relaxed);
    let mixed = std::process::id()
        .wrapping_mul(16)
        .wrapping_add(count)
        .wrapping_mul(0x9e37_79b1);
    let [a, b, ..] = mixed.to_be_bytes();
    (a.clamp(1, 254), b)
}

fn is_whole(status: &StatusResponse, members: usize, shards: u32) -> bool {
    let nodes = &status.nodes;
    let led = |shard: u32| {
        let views: Vec<_> = nodes
            .iter()
            .flat_map(|node| &node.groups)
            .filter(|group| group.shard == shard)
            .collect();
        let agreed: BTreeSet<_> = views
            .iter()
            .map(|group| (group.term, group.leader))
            .collect();
        let leads = |group: &&&GroupStatus| group.role() == GroupRole::Leader;
        let applied = || views.iter().map(|group| group.applied_index);
        let behind = applied().max().unwrap_or(0) - applied().min().unwrap_or(0);
        agreed.len() == 1
            && behind <= BEHIND_MAX
            && agreed.iter().all(|(_, leader)| *leader != 0)
            && views.iter().filter(leads).count() == 1
            && views.iter().all(|group| group.voters.len() == views.len())
    };
    nodes.len() == members && nodes.iter().all(|node| node.reachable) && (0..shards).all(led)
}

fn is_level(status: &StatusResponse) -> bool {
    let mut applied: BTreeMap<u32, BTreeSet<u64>> = BTreeMap::new();
    for group in status.nodes.iter().flat_map(|node| &node.groups) {
        applied
            .entry(group.shard)
            .or_default()
            .insert(group.applied_index);
    }
    status.nodes.iter().all(|node| node.reachable)
        && applied.values().all(|indices| indices.len() == 1)
}
