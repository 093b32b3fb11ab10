//! Starts a node's groups.

use crate::bootstrap::{self, bootstrap_rank, preferred_leader};
use crate::group::Group;
use crate::groups::{Groups, Inner};
use crate::host::HostRuntime;
use crate::identity::{DataDir, DirectoryId, Identity, IdentityError};
use crate::known_peers::{self, KnownPeers};
use crate::leadership_gate::LeadershipGate;
use crate::limits::{
    ANSWER_LEASES, APPEND_ENTRIES, LOG_FILES, PEER_SNAPSHOT_WITHIN, PURGE_ENTRIES, SILENCE_LEASES,
    SNAPSHOT_GROUP_BYTES_MAX, SNAPSHOT_GROUP_BYTES_MIN,
};
use crate::log::{GroupLog, LogOptions, LogStore, OpenError};
use crate::machine::Machine;
use crate::peer::{ForcedPurge, Links, PeerAsk, PeerFactory, PeerGroup, PeerHandler, PeerIdentity};
use crate::replica::{Replica, SnapshotInterval};
use crate::snapshot::{Loaded, SnapshotError, SnapshotStore};
use crate::supervisor::GroupSupervisor;
use crate::types::Raft;
use crate::{Config, Failure, Host, Leadership};
use openraft::{BasicNode, SnapshotPolicy};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::JoinSet;
use weir_admission::ShardId;

/// Why a node's groups did not start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The configuration is invalid.
    #[error("configuration: {0}")]
    Config(String),
    /// A peer's address is invalid.
    #[error("address of a peer: {0}")]
    Address(#[from] tonic::transport::Error),
    /// The data directory belongs to another node or cluster. The cluster id covers the cluster's name, its number
    /// of shards, and its members with their addresses; changing any of them makes it another cluster.
    #[error("data directory: {0}")]
    Identity(#[from] IdentityError),
    /// The log cannot be opened.
    #[error("log: {0}")]
    Log(#[from] OpenError),
    /// A snapshot is damaged, and the log does not reach back far enough to do without it.
    #[error("snapshot: {0}")]
    Snapshot(#[from] SnapshotError),
    /// A snapshot is intact, but its state cannot be decoded.
    #[error("state: {0}")]
    State(#[from] std::io::Error),
    /// A group's core did not start.
    #[error("group of shard {shard}: {why}")]
    Group {
        /// The shard.
        shard: u32,
        /// openraft's message.
        why: String,
    },
}

/// Starts every group, or none.
pub(crate) async fn start(config: Config, host: Host) -> Result<Groups, StartError> {
    bootstrap::check(&config).map_err(StartError::Config)?;
    let identity = Identity {
        cluster_id: bootstrap::cluster_id(&config),
        node: config.node,
        shards: config.shards,
    };
    let starter = Starter::new(config, identity, host)?;
    let mut groups = Vec::new();
    let mut reachable = BTreeMap::new();
    for shard in (0..starter.identity.shards).map(ShardId) {
        match starter.start(shard).await {
            Ok((group, peer)) => {
                groups.push(group);
                reachable.insert(group_of(shard), peer);
            }
            Err(error) => {
                starter.abandon(groups).await;
                return Err(error);
            }
        }
    }
    Ok(starter.finish(groups, reachable))
}

/// The Raft group of a shard; 0 is reserved for cluster-wide data.
fn group_of(shard: ShardId) -> u32 {
    shard.0.saturating_add(1)
}

/// What all groups share during start.
struct Starter {
    config: Config,
    raft_config: Arc<openraft::Config>,
    identity: Identity,
    me: PeerIdentity,
    links: Links,
    host: Host,
    data_dir: DataDir,
    log: LogStore,
    gate: LeadershipGate,
    failure: watch::Sender<Option<Failure>>,
    snapshot_interval: SnapshotInterval,
}

impl Starter {
    fn new(config: Config, identity: Identity, host: Host) -> Result<Self, StartError> {
        let mut peers = config.members.clone();
        peers.remove(&config.node);
        // Before anything is written, so that an invalid address leaves no directory behind.
        Links::check(&peers)?;
        let raft_config = Arc::new(raft_config(&config)?);
        let shards = u64::from(identity.shards);
        let share = config
            .retention
            .snapshot_bytes
            .checked_div(shards)
            .unwrap_or(0);
        let new = DirectoryId::draw(&host.random);
        let data_dir = DataDir::open(&*host.disk, &config.data_dir, &identity, new)?;
        let me = PeerIdentity {
            cluster_id: identity.cluster_id.as_str().into(),
            node: config.node,
            known: Arc::new(KnownPeers::open(Arc::clone(&host.disk), data_dir.path())?),
        };
        let links = Links::new(&me, &peers, &host.connector)?;
        let log = LogStore::open(&LogOptions {
            disk: Arc::clone(&host.disk),
            threads: host.threads.clone(),
            file_bytes: config.retention.file_bytes,
            files_bytes: config.retention.file_bytes.saturating_mul(LOG_FILES),
            cache_bytes: config.retention.cache_bytes,
            ..LogOptions::new(data_dir.path(), identity.shards)
        })?;
        Ok(Self {
            raft_config,
            snapshot_interval: SnapshotInterval {
                entries: config.retention.snapshot_entries,
                bytes: share.clamp(SNAPSHOT_GROUP_BYTES_MIN, SNAPSHOT_GROUP_BYTES_MAX),
            },
            config,
            identity,
            me,
            links,
            host,
            data_dir,
            log,
            gate: LeadershipGate::default(),
            failure: watch::Sender::new(None),
        })
    }

    async fn start(&self, shard: ShardId) -> Result<(Group, PeerGroup), StartError> {
        let log = self.log.group(shard).ok_or_else(|| StartError::Group {
            shard: shard.0,
            why: "it has no log".to_owned(),
        })?;
        let disk = Arc::clone(&self.host.disk);
        let snapshots = Arc::new(SnapshotStore::open(disk, self.data_dir.path(), shard)?);
        let replica = Arc::new(self.load(shard, &snapshots, &log)?);
        let machine = Machine::new(Arc::clone(&replica), snapshots, log.clone());
        let forced_purge = ForcedPurge::default();
        let raft = self
            .core(shard, log.clone(), machine, forced_purge.clone())
            .await?;
        let (publisher, leadership) = watch::channel(Leadership::default());
        let peers = PeerAsk::new(self.links.clone(), group_of(shard));
        let group = Group::new(replica, raft.clone(), self.config.timing, peers, leadership);
        let transferred = Arc::new(AtomicBool::new(false));
        let supervisor = GroupSupervisor {
            group: group.clone(),
            leadership: publisher,
            failure: self.failure.clone(),
            gate: self.gate.clone(),
            transferred: Arc::clone(&transferred),
            preferred: preferred_leader(shard, &self.config.members),
            me: self.config.node,
            log,
            forced_purge,
            silence_max: SILENCE_LEASES * Duration::from_millis(self.config.timing.election_max_ms),
        };
        tokio::spawn(self.host.threads.scheduled(supervisor.run()));
        self.bootstrap(shard, &raft).await?;
        let peer = PeerGroup {
            raft,
            transferred,
            contact: group.contact().clone(),
        };
        Ok((group, peer))
    }

    /// Loads the replica from its newest snapshot; openraft then applies the log.
    fn load(
        &self,
        shard: ShardId,
        snapshots: &SnapshotStore,
        log: &GroupLog,
    ) -> Result<Replica, StartError> {
        let newest = snapshots.newest(log.range().start)?;
        let newest = newest
            .as_ref()
            .map(|Loaded { meta, state }| (meta, &state[..]));
        Ok(Replica::new(
            shard,
            self.host.clone(),
            self.snapshot_interval,
            newest,
        )?)
    }

    async fn core(
        &self,
        shard: ShardId,
        log: GroupLog,
        machine: Machine,
        forced_purge: ForcedPurge,
    ) -> Result<Raft, StartError> {
        let lease = Duration::from_millis(self.config.timing.election_max_ms);
        let answer_within = ANSWER_LEASES * lease;
        let network = PeerFactory::new(
            self.links.clone(),
            group_of(shard),
            answer_within,
            forced_purge,
        );
        let config = Arc::clone(&self.raft_config);
        let raft = Raft::new(self.config.node.0, config, network, log, machine);
        let raft = HostRuntime::enter(self.host.clone(), raft).await;
        raft.map_err(|error| not_started(shard, &error))
    }

    /// Bootstraps a group that has no log yet. Every node does this with the same members, which is safe in Raft;
    /// the preferred leader goes first, so that it usually wins the first election.
    async fn bootstrap(&self, shard: ShardId, raft: &Raft) -> Result<(), StartError> {
        let initialized = raft.is_initialized().await;
        if initialized.map_err(|error| not_started(shard, &error))? {
            return Ok(());
        }
        let members = self.config.members.iter();
        let members: BTreeMap<u64, BasicNode> = members
            .map(|(node, address)| (node.0, BasicNode::new(address)))
            .collect();
        let rank = bootstrap_rank(shard, self.config.node, &self.config.members);
        let wait = Duration::from_millis(2 * self.config.timing.election_max_ms) * rank;
        let raft = raft.clone();
        let (peers, ask) = (
            self.links.peers(),
            PeerAsk::new(self.links.clone(), group_of(shard)),
        );
        let within = Duration::from_millis(self.config.timing.election_min_ms);
        tokio::spawn(async move {
            tokio::time::sleep(wait).await;
            known_peers::until_not_replaced(&peers, &ask, within).await;
            // By then another node may have bootstrapped the group.
            if let Err(error) = raft.initialize(members).await {
                tracing::debug!(shard = shard.0, %error, "group was bootstrapped by another node");
            }
        });
        Ok(())
    }

    /// Stops what was started.
    async fn abandon(self, groups: Vec<Group>) {
        self.gate.stop();
        for group in groups {
            // An error does not matter here.
            drop(group.raft().shutdown().await);
        }
        drop(self.log.close().await);
    }

    fn finish(self, groups: Vec<Group>, reachable: BTreeMap<u32, PeerGroup>) -> Groups {
        let Self {
            host,
            identity,
            me,
            links,
            data_dir,
            log,
            gate,
            failure,
            ..
        } = self;
        tokio::spawn(forward(log.failure(), failure.clone()));
        let ask = PeerAsk::new(links.clone(), group_of(ShardId(0)));
        let mut contacting = JoinSet::new();
        contacting.spawn(known_peers::contact_all(
            Arc::clone(&me.known),
            links.peers(),
            ask,
        ));
        let peers = PeerHandler::new(
            me,
            BTreeSet::from_iter(links.peers()),
            reachable,
            gate.clone(),
        );
        let inner = Inner {
            host,
            identity,
            groups,
            peers,
            gate,
            links,
            failure,
            log: Mutex::new(Some(log)),
            _data_dir: data_dir,
            _contacting: contacting,
        };
        Groups {
            inner: Arc::new(inner),
        }
    }
}

/// Forwards the log's failure. It is reported before the failures of groups that it causes.
async fn forward(mut from: watch::Receiver<Option<Failure>>, to: watch::Sender<Option<Failure>>) {
    if let Ok(failure) = from.wait_for(Option::is_some).await {
        to.send_replace(failure.clone());
    }
}

fn not_started(shard: ShardId, error: &dyn std::fmt::Display) -> StartError {
    StartError::Group {
        shard: shard.0,
        why: error.to_string(),
    }
}

fn raft_config(config: &Config) -> Result<openraft::Config, StartError> {
    let Config {
        timing, retention, ..
    } = config;
    let raft = openraft::Config {
        cluster_name: config.cluster.clone(),
        heartbeat_interval: timing.heartbeat_ms,
        election_timeout_min: timing.election_min_ms,
        election_timeout_max: timing.election_max_ms,
        // Appends count as heartbeats while a group is busy. A follower may then hear nothing for a little more than
        // two intervals, so the election timeout must have room for three.
        heartbeat_min_interval: (timing.election_min_ms / 3 >= timing.heartbeat_ms)
            .then_some(timing.heartbeat_ms),
        // A restarted node must not disrupt a working leader.
        enable_pre_vote: Some(true),
        // A leader without a quorum stops sending heartbeats, so that nodes that still hear it can elect another.
        quorum_loss_probe_interval: Some(2 * timing.election_max_ms),
        // Lets a peer whose log was lost be replicated to again, instead of ending the leader with an error. Only a
        // peer that lost its directory before any contact gets this far.
        allow_log_reversion: Some(true),
        // A leader that restarts within its term would stamp from the start of the term again, so time would go
        // back.
        enable_leader_restore: Some(false),
        install_snapshot_timeout: PEER_SNAPSHOT_WITHIN.as_millis() as u64,
        max_payload_entries: APPEND_ENTRIES,
        max_append_entries: Some(APPEND_ENTRIES),
        // The supervisor decides when one is due.
        snapshot_policy: SnapshotPolicy::Never,
        max_in_snapshot_log_to_keep: retention.tail_entries,
        purge_batch_size: PURGE_ENTRIES,
        broadcast_submitted_on_append: Some(true),
        ..openraft::Config::default()
    };
    raft.validate()
        .map_err(|error| StartError::Config(error.to_string()))
}
