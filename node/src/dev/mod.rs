//! A whole cluster in one process, on loopback, for trying things out, demos and tests.
//!
//! Nothing in it is a mock. Each node of a [`Cluster`] is the same server as in production, with real sockets and a real data
//! directory. It runs on a thread and a runtime of its own (`node`), so that a busy node delays nobody else, and so that it can
//! be killed as a process can. Nodes can be stopped, restarted on their `ports`, added and removed (`members`). A cluster can also span
//! `regions`, between which a [`Network`] delays or cuts the connections.
//!
//! Time is real here. Faults that have to strike at an exact moment belong in the simulation of the crate `chaos`.

mod members;
mod network;
mod node;
mod ports;
mod regions;

pub use self::members::ChangeError;
pub use self::network::Network;
pub use self::ports::base_port_max;

use self::node::{NodeError, Running, Sockets};
use crate::access::TokenHash;
use crate::limits::STOP_WITHIN;
use crate::request::Handler;
use crate::server::Ended;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tempfile::TempDir;
use tokio::net::TcpListener;
use tokio::time::{Instant, timeout};
use weir_admission::lean::IntoTree as _;
use weir_admission::{ShardId, TargetName, shard_of};
use weir_config::{Config, HistoryConfig, LogConfig, LogFormat, MembershipConfig, TraceConfig};
use weir_net::listen::BindError;
use weir_raft::{NodeId, StartError, Timing};

/// Pause between two looks at what is waited for.
const LOOK_EVERY: Duration = Duration::from_millis(5);

/// Size and placement of a cluster.
#[derive(Clone, Debug)]
pub struct ClusterOptions {
    /// Number of founders: 1, 3 or 5.
    pub nodes: usize,
    /// Number of shards.
    pub shards: u32,
    /// Data directory, with one subdirectory per node. `None`: a temporary directory, removed at the end.
    pub data_dir: Option<PathBuf>,
    /// Client port of the first node; its peer and admin ports follow, and the next node's are ten higher.
    /// `None`: any free ports.
    pub base_port: Option<u16>,
    /// Heartbeats and election timeouts.
    pub timing: Timing,
}

impl Default for ClusterOptions {
    /// Three nodes, three shards, temporary data, any free ports.
    fn default() -> ClusterOptions {
        ClusterOptions {
            nodes: 3,
            shards: 3,
            data_dir: None,
            base_port: None,
            timing: Timing::default(),
        }
    }
}

/// Why a cluster failed to start or to become ready.
#[derive(Debug, thiserror::Error)]
pub enum ClusterError {
    /// The temporary data directory cannot be created.
    #[error("data directory: {0}")]
    DataDir(#[from] std::io::Error),
    /// A port is unavailable.
    #[error(transparent)]
    Bind(#[from] BindError),
    /// A node failed to start.
    #[error("node {node}: {error}")]
    Start {
        /// The node.
        node: NodeId,
        /// Why.
        error: StartError,
    },
    /// The thread of a node cannot be created.
    #[error("cannot start the thread of node {node}: {error}")]
    Thread {
        /// The node.
        node: NodeId,
        /// Why.
        error: std::io::Error,
    },
    /// Unknown node id.
    #[error("unknown node {0}")]
    NoNode(NodeId),
    /// Leaders were not elected in time.
    #[error("the nodes agree on no leader for shard {} after {within:?}", shard.0)]
    NoLeader {
        /// One such shard.
        shard: ShardId,
        /// The timeout.
        within: Duration,
    },
}

/// A running cluster. Dropping it ends every node like a crash.
pub struct Cluster {
    configs: BTreeMap<NodeId, Config>,
    running: BTreeMap<NodeId, Running>,
    /// See [`ClusterOptions::base_port`].
    base_port: Option<u16>,
    /// Removed ones included: ids and directories are not used again.
    nodes_created: u64,
    /// The network between the cluster's regions, if they are apart.
    network: Option<Network>,
    /// Removed when dropped.
    temporary: Option<TempDir>,
}

impl Cluster {
    /// Starts every node. Returns before leaders are elected, see [`Cluster::ready`].
    pub async fn start(options: ClusterOptions) -> Result<Cluster, ClusterError> {
        Cluster::start_with(options, |_| {}).await
    }

    /// Like [`Cluster::start`]; `configure` may change the configuration of each node, such as its zone.
    pub async fn start_with(
        options: ClusterOptions,
        configure: impl FnMut(&mut Config),
    ) -> Result<Cluster, ClusterError> {
        Cluster::found(options, None, configure).await
    }

    async fn found(
        options: ClusterOptions,
        network: Option<Network>,
        mut configure: impl FnMut(&mut Config),
    ) -> Result<Cluster, ClusterError> {
        let temporary = match options.data_dir {
            Some(_) => None,
            None => Some(tempfile::Builder::new().prefix("weir-").tempdir()?),
        };
        let data = options
            .data_dir
            .or_else(|| temporary.as_ref().map(|dir| dir.path().to_owned()))
            .unwrap_or_default();
        let mut sockets = BTreeMap::new();
        let mut members = BTreeMap::new();
        for (number, id) in (0..options.nodes).zip(1..) {
            let number = u16::try_from(number).unwrap_or(u16::MAX);
            let bound = Sockets::bind_first(ports::candidates(options.base_port, number)).await?;
            members.insert(NodeId(id), bound.addresses()?);
            sockets.insert(NodeId(id), bound);
        }
        let configs = members
            .iter()
            .map(|(node, listen)| {
                let mut config = Config {
                    node: *node,
                    data_dir: data.join(format!("node-{node}")),
                    profiles_dir: None,
                    cluster: "weir-dev".into(),
                    shards: options.shards,
                    members: members.clone(),
                    membership: MembershipConfig::default(),
                    listen: listen.clone(),
                    heartbeat_ms: options.timing.heartbeat_ms,
                    election_min_ms: options.timing.election_min_ms,
                    election_max_ms: options.timing.election_max_ms,
                    threads: weir_config::ThreadsConfig::in_one_process(),
                    history: HistoryConfig::default(),
                    replay: weir_config::ReplayConfig::default(),
                    http: weir_config::HttpConfig::default(),
                    log: LogConfig {
                        format: LogFormat::Auto,
                        filter: "info".into(),
                    },
                    trace: TraceConfig::default(),
                    webhook: None,
                    tls: None,
                };
                configure(&mut config);
                (*node, config)
            })
            .into_tree();
        let mut cluster = Cluster {
            configs,
            running: BTreeMap::new(),
            base_port: options.base_port,
            nodes_created: options.nodes as u64,
            network,
            temporary,
        };
        for (node, sockets) in sockets {
            cluster.start_on(node, sockets).await?;
        }
        Ok(cluster)
    }

    async fn start_on(
        &mut self,
        node: NodeId,
        sockets: Sockets<TcpListener>,
    ) -> Result<(), ClusterError> {
        let config = self.configs.get(&node).ok_or(ClusterError::NoNode(node))?;
        let running = Running::start(node, config.clone(), self.host_of(config), sockets)
            .await
            .map_err(|error| match error {
                NodeError::Thread(error) => ClusterError::Thread { node, error },
                NodeError::Start(error) => ClusterError::Start { node, error },
            })?;
        self.running.insert(node, running);
        Ok(())
    }

    /// Waits until every shard has a leader on which all running nodes agree.
    pub async fn ready(&self, within: Duration) -> Result<(), ClusterError> {
        let deadline = Instant::now() + within;
        let shards = self
            .configs
            .values()
            .next()
            .map_or(0, |config| config.shards);
        for shard in (0..shards).map(ShardId) {
            while self.leader_of(shard).is_none() {
                if Instant::now() >= deadline {
                    return Err(ClusterError::NoLeader { shard, within });
                }
                tokio::time::sleep(LOOK_EVERY).await;
            }
        }
        Ok(())
    }

    /// The leader of a shard, if all running nodes agree on it.
    pub fn leader_of(&self, shard: ShardId) -> Option<NodeId> {
        let mut leaders = self.running.values().map(|node| {
            let group = node.shards().groups().group(shard)?;
            group.leadership().borrow().leader
        });
        let first = leaders.next()??;
        let agreed = self.running.contains_key(&first) && leaders.all(|known| known == Some(first));
        agreed.then_some(first)
    }

    /// The leader of a target's shard, see [`Cluster::leader_of`].
    pub fn leader_of_target(&self, target: &TargetName) -> Option<NodeId> {
        let config = self.configs.values().next()?;
        self.leader_of(shard_of(target, config.shards))
    }

    /// Every node with its configuration, running or not.
    pub fn nodes(&self) -> impl Iterator<Item = (NodeId, &Config)> {
        self.configs.iter().map(|(node, config)| (*node, config))
    }

    /// Client addresses of every node, running or not.
    pub fn client_addresses(&self) -> Vec<String> {
        self.configs
            .values()
            .map(|config| config.listen.client.clone())
            .collect()
    }

    /// The shards of a running node.
    pub fn shards(&self, node: NodeId) -> Option<&crate::shards::Shards> {
        self.running.get(&node).map(Running::shards)
    }

    /// The handler of a running node, see [`Server::handler`](crate::server::Server::handler).
    pub fn handler(&self, node: NodeId) -> Option<&Arc<Handler>> {
        self.running.get(&node).map(Running::handler)
    }

    /// True if the cluster has a principal for a gateway's key, as far as its first running node knows.
    pub fn has_keys(&self) -> bool {
        let first = self.running.values().next();
        first.is_some_and(|node| node.shards().access().has_keys())
    }

    /// Waits until the cluster [has keys](Cluster::has_keys), and then makes `token` that of a principal for a gateway. It needs no
    /// credential, since whoever has the cluster in its process also has its data.
    pub async fn enrol_gateway(&self, token: &str) {
        if let Some(node) = self.running.values().next() {
            let access = node.shards().access();
            access.enrol_gateway(TokenHash::of(token)).await;
        }
    }

    /// The data directory, if it is temporary.
    pub fn temporary_dir(&self) -> Option<&Path> {
        self.temporary.as_ref().map(TempDir::path)
    }

    /// Kills a node as SIGKILL would: leaderships are not handed over, connections break, unwritten data is lost.
    pub async fn kill(&mut self, node: NodeId) -> Result<(), ClusterError> {
        let running = self
            .running
            .remove(&node)
            .ok_or(ClusterError::NoNode(node))?;
        running.kill().await;
        Ok(())
    }

    /// Stops a node as SIGTERM does, and returns how it ended.
    pub async fn stop(&mut self, node: NodeId) -> Result<Ended, ClusterError> {
        let running = self
            .running
            .remove(&node)
            .ok_or(ClusterError::NoNode(node))?;
        Ok(running.stop().await)
    }

    /// Restarts a killed or stopped node at the same addresses.
    pub async fn restart(&mut self, node: NodeId) -> Result<(), ClusterError> {
        self.restart_with(node, |_| {}).await
    }

    /// Like [`Cluster::restart`], after `configure` has changed the node's configuration.
    pub async fn restart_with(
        &mut self,
        node: NodeId,
        configure: impl FnOnce(&mut Config),
    ) -> Result<(), ClusterError> {
        let config = self
            .configs
            .get_mut(&node)
            .ok_or(ClusterError::NoNode(node))?;
        configure(config);
        let sockets = Sockets::bind_again(&config.listen).await?;
        self.start_on(node, sockets).await
    }

    /// Resolves when a node fails, with its id.
    pub async fn failed(&self) -> (NodeId, weir_raft::Failure) {
        let failures = self.running.iter().map(|(node, running)| {
            Box::pin(async { (*node, running.shards().groups().failed().await) })
        });
        let failures: Vec<_> = failures.collect();
        if failures.is_empty() {
            return std::future::pending().await;
        }
        futures::future::select_all(failures).await.0
    }

    /// Stops all nodes at once as SIGTERM does, and removes temporary data.
    pub async fn shutdown(mut self) {
        let nodes = std::mem::take(&mut self.running)
            .into_values()
            .map(Running::stop);
        let _ = timeout(STOP_WITHIN, futures::future::join_all(nodes)).await;
    }
}
