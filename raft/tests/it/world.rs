//! A cluster in one process. Each node has its own thread, runtime, sockets and directory; dropping the runtime
//! stops it as abruptly as a crash.

use crate::faulty::{Faults, FaultyDisk};
use crate::gate::Gate;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};
use tempfile::TempDir;
use tokio::net::TcpListener;
use tokio::sync::oneshot;
use tonic::transport::server::TcpIncoming;
use tower::util::MapRequestLayer;
use weir_admission::{
    Admit, Amounts, DimensionName, Estimate, Headroom, InitialUse, Limit, LimitName, Operation,
    Policy, Principal, Priority, PriorityName, PutPolicy, ShardId, TargetName, TenantName, limits,
};
use weir_raft::Host;
use weir_raft::catalog::Profile;
use weir_raft::host::{ThreadPlan, ThreadPool, Threads, WallClock};
use weir_raft::{
    Clock, Committed, Config, FeatureLevels, Group, Groups, MonotonicClock, NodeId, ProposeError,
    StartError, peer_server,
};

/// Timeout of every wait: far longer than anything takes on a busy machine.
pub(crate) const PATIENCE: Duration = Duration::from_secs(30);

/// The nodes of a cluster, their network and their directories.
pub(crate) struct World {
    directory: TempDir,
    pub(crate) gate: Arc<Gate>,
    pub(crate) config: Config,
    pub(crate) clocks: BTreeMap<NodeId, Arc<dyn Clock>>,
    /// Wall clocks instead of the machine's, from a node's next start.
    pub(crate) walls: BTreeMap<NodeId, WallClock>,
    pub(crate) disks: BTreeMap<NodeId, Arc<Faults>>,
    /// Nodes that, from their next start, answer peers as a program does that knows only the first rules.
    pub(crate) older: BTreeSet<NodeId>,
    /// The feature levels of the program with which nodes are started from now on.
    pub(crate) levels: FeatureLevels,
    /// How many addresses of others a node that has joined is started with.
    pub(crate) seeds: usize,
    /// The threads of the nodes that are started from now on.
    pub(crate) threads: Threads,
    /// How many of them run shards.
    pub(crate) shard_threads: usize,
    /// Replication sessions that nodes have been asked to open. Each heartbeat and each pulse is one.
    pub(crate) sessions: Arc<AtomicU64>,
    /// While this is true, all gossip fails.
    pub(crate) loses_gossip: Arc<AtomicBool>,
    /// The nodes of the configuration that are no founders.
    pub(crate) joined: BTreeSet<NodeId>,
    nodes: BTreeMap<NodeId, Node>,
}

/// A running node.
struct Node {
    groups: Groups,
    kill: Option<oneshot::Sender<()>>,
    thread: Option<std::thread::JoinHandle<()>>,
}

impl World {
    /// Starts `nodes` nodes with `shards` shards.
    pub(crate) async fn new(nodes: u64, shards: u32) -> World {
        let mut world = World::unstarted(nodes, shards).await;
        world.start_all().await;
        world
    }

    /// A cluster whose nodes are not started yet.
    pub(crate) async fn unstarted(nodes: u64, shards: u32) -> World {
        let mut members = BTreeMap::new();
        // Kept open together, so that no two nodes get the same port.
        let mut listeners = Vec::new();
        for node in (1..=nodes).map(NodeId) {
            let listener = TcpListener::bind(unshared_address()).await.unwrap();
            members.insert(node, listener.local_addr().unwrap().to_string());
            listeners.push(listener);
        }
        let clocks = members.keys().map(|node| {
            let clock: Arc<dyn Clock> = Arc::new(MonotonicClock::new());
            (*node, clock)
        });
        let disks = members.keys().map(|node| (*node, Arc::default())).collect();
        World {
            directory: tempfile::tempdir().unwrap(),
            gate: Arc::new(Gate::default()),
            clocks: clocks.collect(),
            config: Config::founder("".into(), NodeId(1), members, shards),
            levels: FeatureLevels::KNOWN,
            seeds: 1,
            threads: Host::real().threads,
            shard_threads: 1,
            sessions: Arc::default(),
            loses_gossip: Arc::default(),
            joined: BTreeSet::new(),
            walls: BTreeMap::new(),
            disks,
            older: BTreeSet::new(),
            nodes: BTreeMap::new(),
        }
    }

    pub(crate) fn members(&self) -> Vec<NodeId> {
        self.config.members.keys().copied().collect()
    }

    pub(crate) fn others(&self, node: NodeId) -> Vec<NodeId> {
        self.members()
            .into_iter()
            .filter(|other| *other != node)
            .collect()
    }

    pub(crate) async fn start_all(&mut self) {
        for node in self.members() {
            self.start(node).await;
        }
    }

    /// Starts a node. After a kill, its directory may stay locked for a moment.
    pub(crate) async fn start(&mut self, node: NodeId) {
        let deadline = Instant::now() + PATIENCE;
        while let Err(error) = self.try_start(node).await {
            assert!(
                Instant::now() < deadline,
                "node {node} does not start: {error}"
            );
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }

    /// Starts a new node that joins through the first.
    pub(crate) async fn join(&mut self, node: NodeId) {
        self.add(node).await;
        self.start(node).await;
    }

    /// Sets up a new node, which joins through the first when it is started.
    pub(crate) async fn add(&mut self, node: NodeId) {
        self.joined.insert(node);
        self.clocks.insert(node, Arc::new(MonotonicClock::new()));
        self.disks.insert(node, Arc::default());
        self.give_address(node).await;
    }

    /// Gives a node a new port from its next start.
    pub(crate) async fn give_address(&mut self, node: NodeId) {
        let address = TcpListener::bind(unshared_address())
            .await
            .unwrap()
            .local_addr();
        self.config
            .members
            .insert(node, Profile::at(address.unwrap().to_string()));
    }

    fn host(&self, node: NodeId) -> Host {
        let wall = self.walls.get(&node).cloned();
        Host {
            disk: Arc::new(FaultyDisk(Arc::clone(&self.disks[&node]))),
            clock: Arc::clone(&self.clocks[&node]),
            wall: wall.unwrap_or(Host::real().wall),
            connector: self.gate.connector(node),
            levels: self.levels,
            threads: self.threads.clone(),
            ..Host::real()
        }
    }

    /// Starts a node on its directory.
    pub(crate) async fn try_start(&mut self, node: NodeId) -> Result<(), StartError> {
        let mut config = Config {
            data_dir: self.data_dir(node),
            node,
            ..self.config.clone()
        };
        if self.joined.contains(&node) {
            let others = config.members.extract_if(.., |other, _| *other != node);
            config.join = others
                .map(|(_, profile)| profile.peer)
                .take(self.seeds)
                .collect();
        } else {
            config
                .members
                .retain(|other, _| !self.joined.contains(other));
        }
        let address: SocketAddr = config.members[&node].peer.parse().unwrap();
        let (mut host, older) = (self.host(node), self.older.contains(&node));
        let (shards, clients) = (self.shard_threads, 0);
        let pool = ThreadPool::start(&mut host.threads, ThreadPlan { shards, clients }, PATIENCE)?;
        let (sessions, loses_gossip) = (Arc::clone(&self.sessions), Arc::clone(&self.loses_gossip));
        let (started, starting) = oneshot::channel();
        let (kill, killed) = oneshot::channel();
        let thread = std::thread::spawn(move || {
            let runtime = tokio::runtime::Builder::new_current_thread()
                .enable_all()
                .build()
                .unwrap();
            runtime.block_on(async {
                match Groups::start(config, host).await {
                    Ok(groups) => {
                        let serving = serve(groups.clone(), address, older, sessions, loses_gossip);
                        drop(started.send(Ok(groups)));
                        tokio::select! {
                            _ = killed => {}
                            () = serving => {}
                        }
                    }
                    Err(error) => drop(started.send(Err(error))),
                }
            });
            // Aborts whatever the node was doing.
            drop(pool);
            runtime.shutdown_background();
        });
        let groups = starting.await.unwrap();
        match groups {
            Ok(groups) => {
                let node_state = Node {
                    groups,
                    kill: Some(kill),
                    thread: Some(thread),
                };
                self.nodes.insert(node, node_state);
                Ok(())
            }
            Err(error) => {
                thread.join().unwrap();
                Err(error)
            }
        }
    }

    /// Stops a node abruptly.
    pub(crate) async fn kill(&mut self, node: NodeId) {
        let mut dead = self.nodes.remove(&node).expect("the node runs");
        let kill = dead.kill.take().unwrap();
        let _ = kill.send(());
        let thread = dead.thread.take().unwrap();
        drop(dead);
        tokio::task::spawn_blocking(move || thread.join().unwrap())
            .await
            .unwrap();
    }

    /// A node's data directory.
    pub(crate) fn data_dir(&self, node: NodeId) -> std::path::PathBuf {
        self.directory.path().join(node.to_string())
    }

    /// Deletes a node's data directory.
    pub(crate) fn wipe(&self, node: NodeId) {
        std::fs::remove_dir_all(self.directory.path().join(node.to_string())).unwrap();
    }

    /// Deletes a node's log and the mark beside it.
    pub(crate) fn lose_log(&self, node: NodeId) {
        let directory = self.directory.path().join(node.to_string());
        std::fs::remove_dir_all(directory.join("log")).unwrap();
        std::fs::remove_file(directory.join("log.mark")).unwrap();
    }

    /// Damages all snapshots of a node.
    pub(crate) fn damage_snapshots(&self, node: NodeId) {
        let directory = self.directory.path().join(node.to_string());
        for file in std::fs::read_dir(directory.join("snapshots")).unwrap() {
            std::fs::write(file.unwrap().path(), "rubbish").unwrap();
        }
    }

    /// The file in which a node records its peers.
    fn known_peers(&self, node: NodeId) -> String {
        let file = self.directory.path().join(node.to_string()).join("met");
        std::fs::read_to_string(file).unwrap()
    }

    /// True if every node knows every other.
    pub(crate) fn all_know_each_other(&self) -> bool {
        let members = self.members();
        let knows = |node: &NodeId| self.known_peers(*node).matches("\npeer ").count();
        members.iter().all(|node| knows(node) == members.len() - 1)
    }

    /// The id of a node's data directory.
    pub(crate) fn directory_of(&self, node: NodeId) -> u64 {
        let text = self.known_peers(node);
        let number = text
            .lines()
            .find_map(|line| line.strip_prefix("directory "));
        u64::from_str_radix(number.unwrap(), 16).unwrap()
    }

    pub(crate) fn running(&self) -> Vec<NodeId> {
        self.nodes.keys().copied().collect()
    }

    pub(crate) fn groups(&self, node: NodeId) -> &Groups {
        &self.nodes[&node].groups
    }

    pub(crate) fn group(&self, node: NodeId, shard: u32) -> &Group {
        self.groups(node).group(ShardId(shard)).unwrap()
    }

    /// The leader of a shard: all running nodes agree on it and it answers reads.
    pub(crate) async fn leader(&self, shard: u32) -> NodeId {
        self.leader_among(&self.running(), shard).await
    }

    pub(crate) async fn leader_among(&self, nodes: &[NodeId], shard: u32) -> NodeId {
        eventually("one leader", async || {
            let told: Vec<_> = nodes
                .iter()
                .map(|node| *self.group(*node, shard).leadership().borrow())
                .collect();
            let leader = told.first()?.leader?;
            let agreed = told.iter().all(|other| other == &told[0]) && nodes.contains(&leader);
            let answers = agreed && self.group(leader, shard).read(|_| ()).await.is_ok();
            answers.then_some(leader)
        })
        .await
    }

    /// Proposes a batch to the current leader until it is committed.
    pub(crate) async fn commit(&self, shard: u32, batch: Vec<Operation>) -> Committed {
        eventually("a committed batch", async || {
            let leader = self.leader(shard).await;
            propose(self.group(leader, shard), batch.clone()).await.ok()
        })
        .await
    }

    /// Proposes a batch to one node until it is committed.
    pub(crate) async fn commit_through(
        &self,
        node: NodeId,
        shard: u32,
        batch: Vec<Operation>,
    ) -> Committed {
        eventually("a committed batch", async || {
            propose(self.group(node, shard), batch.clone()).await.ok()
        })
        .await
    }

    /// Commits `entries` entries of `asks` asks each, many in flight at a time, through whichever of `nodes` leads;
    /// returns the last.
    pub(crate) async fn fill(
        &self,
        nodes: &[NodeId],
        shard: u32,
        entries: u64,
        asks: u64,
    ) -> Committed {
        const AT_ONCE: usize = 32;
        let mut last = eventually("a committed batch", async || {
            let group = self.group(self.leader_among(nodes, shard).await, shard);
            propose(group, vec![put("filler", 1)]).await.ok()
        })
        .await;
        let mut sent = 0;
        while sent < entries {
            let leader = self.leader_among(nodes, shard).await;
            let group = self.group(leader, shard);
            let mut pending = Vec::new();
            while pending.len() < AT_ONCE && sent < entries {
                let ids = sent * asks..(sent + 1) * asks;
                let batch = ids.map(|id| admit("filler", id)).collect();
                let Ok(one) = group.submit(batch).await else {
                    break;
                };
                pending.push(one);
                sent += 1;
            }
            for one in pending {
                if let Ok(committed) = one.await {
                    last = committed;
                }
            }
        }
        last
    }

    /// Waits until every running node has the newest rules. After that a leader writes nothing by itself, except for
    /// fixed windows and slots.
    pub(crate) async fn upgraded(&self, shard: u32) {
        let upgraded =
            |node| self.group(node, shard).rules() == self.config.feature_level_max.rules();
        eventually("the newest rules", async || {
            self.running().into_iter().all(upgraded).then_some(())
        })
        .await;
    }

    /// Waits until every running node has a recent snapshot.
    pub(crate) async fn snapshot_everywhere(&self, shard: u32) {
        eventually("snapshots", async || {
            let all = self.running().into_iter().all(|node| {
                let status = self.group(node, shard).status();
                status.snapshot_index + self.config.retention.snapshot_entries
                    > status.applied_index
                    && status.snapshot_index > 0
            });
            all.then_some(())
        })
        .await;
    }

    /// Waits until all running nodes have the same log and state; returns index and digest.
    pub(crate) async fn converge(&self, shard: u32) -> (u64, Option<u128>) {
        eventually("equal states", async || {
            let all: Vec<_> = self
                .running()
                .into_iter()
                .map(|node| self.group(node, shard).status())
                .collect();
            let first = all.first()?;
            let last = all.iter().map(|status| status.last_log_index).max()?;
            let equal = all
                .iter()
                .all(|status| status.applied_index == last && status.digest == first.digest);
            equal.then_some((first.applied_index, first.digest))
        })
        .await
    }
}

impl Drop for World {
    fn drop(&mut self) {
        for node in self.nodes.values_mut() {
            if let Some(kill) = node.kill.take() {
                let _ = kill.send(());
            }
        }
        for node in self.nodes.values_mut() {
            if let Some(thread) = node.thread.take() {
                drop(thread.join());
            }
        }
    }
}

async fn serve(
    groups: Groups,
    address: SocketAddr,
    older: bool,
    sessions: Arc<AtomicU64>,
    loses_gossip: Arc<AtomicBool>,
) {
    // A connection of the node's previous run may still hold the port.
    let listener = eventually("the peer port", async || {
        TcpListener::bind(address).await.ok()
    })
    .await;
    let hide = MapRequestLayer::new(move |mut request: http::Request<tonic::body::Body>| {
        if request.uri().path().ends_with("/Append") {
            sessions.fetch_add(1, Ordering::Relaxed);
        }
        if request.uri().path().ends_with("/Greet") && loses_gossip.load(Ordering::Relaxed) {
            // An unknown call would pass for that of an older program, which is then asked in another way.
            *request.body_mut() = tonic::body::Body::empty();
        }
        if older
            && ["/NewestRules", "/Greet"]
                .iter()
                .any(|new| request.uri().path().ends_with(new))
        {
            *request.uri_mut() = http::Uri::from_static("/weir.peer.v1.PeerService/Unknown");
        }
        request
    });
    let server = peer_server().layer(hide).add_routes(groups.peer_service());
    let incoming = TcpIncoming::from(listener).with_nodelay(Some(true));
    server.serve_with_incoming(incoming).await.unwrap();
}

/// Submits a batch and waits for its outcome.
pub(crate) async fn propose(
    group: &Group,
    batch: Vec<Operation>,
) -> Result<Committed, ProposeError> {
    group.submit(batch).await?.await
}

/// Polls until there is a result. Panics after [`PATIENCE`].
pub(crate) async fn eventually<T>(what: &str, mut look: impl AsyncFnMut() -> Option<T>) -> T {
    let deadline = Instant::now() + PATIENCE;
    loop {
        if let Some(found) = look().await {
            return found;
        }
        assert!(Instant::now() < deadline, "waited too long for {what}");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

pub(crate) fn target(name: &str) -> TargetName {
    TargetName::new(name).unwrap()
}

fn requests() -> DimensionName {
    DimensionName::new("requests").unwrap()
}

/// Puts a policy of `cap` requests per minute.
pub(crate) fn put(name: &str, cap: u64) -> Operation {
    let limit = Limit {
        burst: Some(60_000_000),
        initial_use: InitialUse::Empty,
        ..Limit::new(LimitName::new("rpm").unwrap(), requests(), cap, 60_000_000)
    };
    let policy = Policy {
        limits: vec![limit],
        priorities: vec![Priority::new(PriorityName::new("p1").unwrap(), 1)],
        tenant_weights: BTreeMap::new(),
        default_tenant_weight: limits::TENANT_WEIGHT_DEFAULT,
        reply_window: None,
        send_spread: None,
        horizon: limits::HORIZON_DEFAULT,
        headroom: Headroom::Auto,
        estimate: Estimate::Learned,
        rejected_counts: true,
        estimate_sigmas_milli: limits::SIGMAS_MILLI_DEFAULT,
        ..Policy::default()
    };
    let put = PutPolicy {
        target: target(name),
        principal: Principal::new("anonymous").unwrap(),
        policy,
        expected_version: None,
        drop_credit: false,
    };
    Operation::from(put)
}

/// Asks for one request.
pub(crate) fn admit(name: &str, id: u64) -> Operation {
    Operation::from(Admit {
        target: target(name),
        tenant: TenantName::new("acme").unwrap(),
        principal: Principal::new("tester").unwrap(),
        priority: PriorityName::new("p1").unwrap(),
        // Maximum length, so that entries are large.
        admission_id: id
            .to_le_bytes()
            .repeat(limits::ADMISSION_ID_BYTES_MAX / 8)
            .into(),
        attempt: id,
        ask: 1,
        cost: Amounts::new(vec![(requests(), 1)]).unwrap(),
        cost_max: Amounts::default(),
        labels_digest: 0,
        deadline: None,
        dry_run: false,
        wake: false,
        answer_within: 0,
        labels: weir_admission::Labels::NONE,
        calls: 0,
        routing: None,
        asker: Default::default(),
    })
}

/// Any port on a loopback address that nothing else uses, so that the port is still free when a node is restarted.
fn unshared_address() -> std::net::SocketAddr {
    static TAKEN: std::sync::atomic::AtomicU16 = std::sync::atomic::AtomicU16::new(1);
    let [high, low] = TAKEN
        .fetch_add(1, std::sync::atomic::Ordering::Relaxed)
        .to_be_bytes();
    let [.., process] = std::process::id().to_be_bytes();
    ([127, process % 254 + 1, high, low], 0).into()
}
