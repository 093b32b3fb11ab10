//! Real nodes on loopback, each with its own directory.
//!
//! A cluster is first only a plan: its founders and their addresses. A node's configuration is written each time that
//! the node starts, from the program, sections and variables that are set at that moment. So a rolling upgrade or a
//! change of settings is a call of a setter, and then a restart of one node after the other. `members` adds and moves
//! nodes, `tls` gives them certificates, and `status` waits until they have settled.

mod members;
mod status;
mod tls;

pub use tls::Credentials;

use crate::process::{LINES_SHOWN, tail};
use crate::{Addresses, Network, Port, Process, Program};
use anyhow::Context;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tempfile::TempDir;
use tokio::process::Command;
use weir_client::{Client, Mode, Options};

/// Timeout for starting, electing and catching up; generous, for busy machines.
const SETTLE_MAX: Duration = Duration::from_secs(30);
/// A log that a person can read when a test fails.
const READABLE_LOG: &str = "[log]\nformat = 'text'\nfilter = 'info,openraft=error'\n";

/// A cluster of [`Process`]es. Dropping it kills them and removes their directories.
#[derive(Debug)]
pub struct Cluster {
    /// Comes before `root`, so that no node still writes to the directory when that is removed.
    running: BTreeMap<u64, Process>,
    root: TempDir,
    program: Program,
    founders: u64,
    shards: u32,
    network: Network,
    /// Every node, with the number of its host in the network.
    hosts: BTreeMap<u64, u64>,
    /// The end of `[node]` and the section `[cluster]`, for nodes that are not configured as founders.
    joiners: BTreeMap<u64, String>,
    sections: String,
    /// For one node, or for all.
    variables: Vec<(Option<u64>, &'static str, String)>,
    /// What clients show, if nodes require TLS.
    credentials: Option<Credentials>,
    token: Option<String>,
}

/// Settings. They apply to nodes that are started from now on.
impl Cluster {
    /// Three nodes with `shards` shards, not started yet.
    pub fn new(program: impl Into<Program>, shards: u32) -> anyhow::Result<Cluster> {
        Cluster::founded_by(3, program, shards)
    }

    /// Like [`Cluster::new`], with 1, 3 or 5 nodes.
    pub fn founded_by(
        founders: u64,
        program: impl Into<Program>,
        shards: u32,
    ) -> anyhow::Result<Cluster> {
        Ok(Cluster {
            running: BTreeMap::new(),
            root: TempDir::with_prefix("weir-cluster-")?,
            program: program.into(),
            founders,
            shards,
            network: Network::unused(),
            hosts: (1..=founders).map(|id| (id, id)).collect(),
            joiners: BTreeMap::new(),
            sections: READABLE_LOG.into(),
            variables: Vec::new(),
            credentials: None,
            token: None,
        })
    }

    /// Replaces the TOML sections that follow `[node]` and `[cluster]`. At first they only ask for a log in plain text.
    pub fn configure(&mut self, sections: &str) {
        sections.clone_into(&mut self.sections);
    }

    /// Sets an environment variable of all nodes.
    pub fn set_variable(&mut self, name: &'static str, value: &str) {
        self.variables.push((None, name, value.to_owned()));
    }

    /// Sets an environment variable of one node.
    pub fn set_variable_of(&mut self, id: u64, name: &'static str, value: &str) {
        self.variables.push((Some(id), name, value.to_owned()));
    }

    /// Replaces the program, and forgets the variables.
    pub fn install(&mut self, program: impl Into<Program>) {
        self.program = program.into();
        self.variables.clear();
    }

    /// Limits the file descriptors of each node.
    pub fn limit_files(&mut self, files: u32) {
        self.program = self.program.clone().with_file_limit(files);
    }
}

/// Processes.
impl Cluster {
    /// Starts all nodes that are not running, and [waits until the cluster is whole](Cluster::wait_until_whole).
    pub async fn start(&mut self) -> anyhow::Result<()> {
        for id in self.ids() {
            if !self.running.contains_key(&id) {
                self.start_node(id)?;
            }
        }
        self.wait_until_whole().await
    }

    /// Starts one node, and does not wait for it.
    pub fn start_node(&mut self, id: u64) -> anyhow::Result<()> {
        let tls = self.prepare_tls(id)?;
        self.launch(id, &mut self.command(id, &tls)?)
    }

    /// Writes a node's configuration with `more` sections at its end, and returns the `weir server` that reads it.
    pub fn command(&self, id: u64, more: &str) -> anyhow::Result<Command> {
        let role = self.joiners.get(&id).cloned();
        let role = role.unwrap_or_else(|| self.founding_section());
        let (data, sections) = (self.data(id), &self.sections);
        let text = format!("[node]\nid = {id}\ndata_dir = {data:?}\n{role}{sections}{more}");
        std::fs::write(self.config(id), text)?;
        let mut command = self.program.command();
        command.args(["server", "--config"]).arg(self.config(id));
        for (node, name, value) in &self.variables {
            if node.is_none_or(|node| node == id) {
                command.env(name, value);
            }
        }
        Ok(command)
    }

    /// Starts a node with a [`Cluster::command`] that the caller has changed. A process that it still has is killed first.
    pub fn launch(&mut self, id: u64, command: &mut Command) -> anyhow::Result<()> {
        self.running.remove(&id);
        let process = Process::start(command, &self.log(id))?;
        self.running.insert(id, process);
        Ok(())
    }

    /// The process of a running node.
    pub fn node(&self, id: u64) -> anyhow::Result<&Process> {
        let process = self.running.get(&id);
        process.with_context(|| format!("node {id} does not run"))
    }

    /// Takes the process of a running node, to end it. The cluster no longer expects that node to run.
    pub fn take(&mut self, id: u64) -> anyhow::Result<Process> {
        let process = self.running.remove(&id);
        process.with_context(|| format!("node {id} does not run"))
    }

    /// The process ids of the running nodes, in the order of the nodes' own ids.
    pub fn pids(&self) -> Vec<u32> {
        self.running.values().map(Process::pid).collect()
    }

    /// Repeats an attempt until it succeeds, a node ends, or the time is over; see [`retry`](crate::retry).
    pub async fn retry<T>(
        &mut self,
        within: Duration,
        attempt: impl AsyncFnMut() -> anyhow::Result<T>,
    ) -> anyhow::Result<T> {
        crate::retry(self.running.values_mut(), within, attempt).await
    }

    fn founding_section(&self) -> String {
        let member = |id| {
            let addresses = self.network.host(id).toml();
            format!("[[cluster.member]]\nid = {id}\n{addresses}")
        };
        let members: String = (1..=self.founders).map(member).collect();
        format!("[cluster]\nshards = {}\n{members}", self.shards)
    }
}

/// Addresses, files and clients.
impl Cluster {
    /// The ids of all nodes, running or not.
    pub fn ids(&self) -> Vec<u64> {
        self.hosts.keys().copied().collect()
    }

    /// Where a node listens, or would.
    pub fn host(&self, id: u64) -> Addresses {
        self.network.host(*self.hosts.get(&id).unwrap_or(&id))
    }

    /// The address of one of a node's ports.
    pub fn address_of(&self, id: u64, port: Port) -> String {
        self.host(id).of(port)
    }

    /// The client address of a node.
    pub fn address(&self, id: u64) -> String {
        self.address_of(id, Port::Client)
    }

    /// The client addresses of all nodes.
    pub fn addresses(&self) -> Vec<String> {
        self.hosts.keys().map(|id| self.address(*id)).collect()
    }

    /// The temporary directory that has all files of the cluster.
    pub fn root(&self) -> &Path {
        self.root.path()
    }

    /// The data directory of a node.
    pub fn data(&self, id: u64) -> PathBuf {
        self.root().join(format!("node{id}"))
    }

    /// The configuration file with which a node was last started.
    pub fn config(&self, id: u64) -> PathBuf {
        self.data(id).with_extension("toml")
    }

    /// The log of a node, over all its starts.
    pub fn log(&self, id: u64) -> PathBuf {
        self.data(id).with_extension("log")
    }

    /// Makes clients show this token from now on, also those with which the cluster reads its own status.
    pub fn set_token(&mut self, token: &str) {
        self.token = Some(token.to_owned());
    }

    /// That token.
    pub fn token(&self) -> Option<&str> {
        self.token.as_deref()
    }

    /// The options of a client that knows all nodes and has the credentials that they require.
    pub fn options(&self) -> Options {
        let mut options = Options::new(self.addresses());
        if let Some(Credentials { ca, cert, key }) = &self.credentials {
            options = options.ca(ca).cert(cert).key(key);
        }
        self.token().into_iter().fold(options, Options::token)
    }

    /// A client that never sends a call ungated, however long an outage lasts.
    pub fn client(&self) -> anyhow::Result<Client> {
        let options = self.options().mode(Mode::Closed);
        let options = options.ungated_after(Duration::from_secs(120));
        Ok(Client::new(options)?)
    }
}

impl Drop for Cluster {
    /// Prints the end of the nodes' logs if a test fails, because their directory is removed.
    fn drop(&mut self) {
        if std::thread::panicking() {
            for id in self.ids() {
                let end = tail(&self.log(id), LINES_SHOWN);
                eprintln!("--- node {id} wrote last:\n{end}");
            }
        }
    }
}
