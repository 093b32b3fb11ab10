//! Starts a node's groups.

use crate::consensus::Consensus;
use crate::consensus::cores::{Cores, raft_config};
use crate::consensus::leadership_gate::LeadershipGate;
use crate::consensus::rest::pulse::Pacemaker;
use crate::consensus::state_machine::{Machine, ShardMachine};
use crate::consensus::supervisor::Supervisor;
use crate::groups::identify::{Joining, identify};
use crate::groups::{Groups, Inner};
use crate::host::Spawner;
use crate::limits::{SNAPSHOT_GROUP_BYTES_MAX, SNAPSHOT_GROUP_BYTES_MIN};
use crate::membership::bootstrap;
use crate::membership::catalog::{CatalogCopy, CatalogHandle, CatalogMachine, GroupId};
use crate::membership::context::MemberContext;
use crate::membership::fencing::known_peers::KnownPeers;
use crate::membership::fencing::old_copies::OldCopies;
use crate::membership::fencing::other_clusters::OtherClusters;
use crate::membership::founding::Founder;
use crate::membership::gossip::Gossip;
use crate::membership::join;
use crate::membership::local_member::LocalMember;
use crate::membership::placement::{schedule, weigh};
use crate::shard::Group;
use crate::shard::maintenance::ReplicaMaintenance;
use crate::shard::replica::{Replica, SnapshotInterval};
use crate::storage::identity::{DataDir, DirectoryId, Identity};
use crate::storage::log::{GroupLog, LogOptions, LogStore};
use crate::storage::snapshot::{Loaded, SnapshotStore};
use crate::transport::{Connections, ForcedPurge, PeerIdentity, endpoint};
use crate::types::Raft;
use crate::{Config, Failure, FeatureLevel, Host, Leadership, StartError};
use std::sync::{Arc, Mutex};
use tokio::sync::watch;
use tokio::task::JoinSet;
use weir_admission::ShardId;
use weir_admission::lean::IntoTree as _;

/// The released name of this module in log filters.
pub(super) const LOG: &str = "weir_raft::start";

/// Starts every group, or none.
pub(crate) async fn start(config: Config, host: Host) -> Result<Groups, StartError> {
    // Before anything is written, so that a wrong configuration leaves no directory behind.
    bootstrap::check(&config, host.levels).map_err(StartError::Config)?;
    raft_config(&config)?;
    for address in config
        .members
        .values()
        .map(|profile| &profile.peer)
        .chain(&config.join)
    {
        endpoint(address)?;
    }
    let (identity, joining) = identify(&config, &host).await?;
    let mut starter = Starter::open(Arc::new(config), identity, host)?;
    match starter.start_all(joining).await {
        Ok((context, groups)) => Ok(starter.finish(context, groups)),
        Err(error) => {
            starter.abandon().await;
            Err(error)
        }
    }
}

/// The resources that all groups share while the node starts.
struct Starter {
    cores: Cores,
    identity: Identity,
    data_dir: DataDir,
    log: LogStore,
    gate: LeadershipGate,
    failure: watch::Sender<Option<Failure>>,
    /// The groups so far, in order of their numbers.
    started: Vec<Consensus>,
    tasks: JoinSet<()>,
}

impl Starter {
    fn open(config: Arc<Config>, identity: Identity, host: Host) -> Result<Self, StartError> {
        let (disk, dir) = (&host.disk, &config.data_dir);
        let data_dir = DataDir::open(&**disk, dir, &identity, DirectoryId::draw(&host.random))?;
        let known = KnownPeers::open(Arc::clone(disk), dir)?;
        let catalog = CatalogCopy::new(
            host.clone(),
            dir.clone(),
            identity.clone(),
            CatalogCopy::read(&**disk, dir)?,
        );
        let gate = LeadershipGate::default();
        catalog.check_owner(known.own())?;
        if let Some(catalog) = catalog.get() {
            identity.check_seal(&**disk, dir, catalog.level)?;
        }
        let log = LogStore::open(&LogOptions {
            disk: gate.space().waiting_disk(&host),
            ..LogOptions::of_node(&host, config.retention, dir, identity.shards)
        })?;
        let me = PeerIdentity {
            lineage: identity.cluster_id.clone(),
            node: config.node,
            run: host.random.draw::<u64>().max(1),
            log: log.extent.clone(),
            syncs: log.syncs(),
            founders: config.members.keys().copied().into_tree(),
            catalog: catalog.watch(),
            known,
            old_copies: OldCopies::open(&**disk, dir),
        };
        let connections = Connections::new(me, catalog, host.connector.clone());
        Ok(Self {
            cores: Cores {
                config,
                host,
                connections,
            },
            identity,
            data_dir,
            log,
            gate,
            failure: watch::Sender::new(None),
            started: Vec::new(),
            tasks: JoinSet::new(),
        })
    }

    async fn start_all(
        &mut self,
        joining: Joining,
    ) -> Result<(MemberContext, Vec<Group>), StartError> {
        let Cores {
            config,
            host,
            connections,
        } = self.cores.clone();
        let shards = (0..self.identity.shards).map(ShardId);
        let has_entries = |shard| self.log.group(shard).is_some_and(|it| it.range().end > 0);
        let has_data = shards.clone().any(has_entries);
        let has_begun_catalog = has_entries(ShardId(self.identity.shards));
        let joins = joining.is_due(&config, has_data || has_begun_catalog)?;
        let others = OtherClusters {
            config: Arc::clone(&config),
            connector: host.connector.clone(),
            lineage: self.identity.cluster_id.clone(),
            catalog: connections.catalog().clone(),
        };
        others.check().await.map_err(StartError::Config)?;
        if joins {
            if has_data {
                return Err(StartError::Config(
                    "cluster.join: only an empty data directory can join a cluster; start the node without --join to \
                     keep its data, or name an empty directory with --data-dir"
                        .to_owned(),
                ));
            }
            let accepted = join::request(
                &config,
                &config.join,
                Some(connections.me()),
                &host.connector,
            )
            .await
            .inspect_err(|_| joining.advise())?;
            tracing::info!(target: LOG, cluster = %accepted.catalog.id, "joined the cluster");
            connections
                .catalog()
                .store(Arc::new(accepted.catalog))
                .await?;
        }
        if has_data
            || connections.catalog().get().is_some()
            || config.feature_level_max < FeatureLevel::CATALOG
        {
            connections.peer_view().set_founded();
        }
        let gossip = Gossip::new(connections.clone(), Arc::clone(&config), self.gate.clone());
        let catalog = self.start_catalog().await?;
        let mut groups = Vec::new();
        for shard in shards {
            groups.push(self.start_shard(shard, &catalog).await?);
        }
        if !joins {
            self.spawn(others.run(self.failure.clone()));
        }
        Ok((
            MemberContext {
                config,
                host,
                connections,
                gossip,
                catalog,
            },
            groups,
        ))
    }

    async fn start_catalog(&mut self) -> Result<CatalogHandle, StartError> {
        let (
            id,
            Cores {
                host, connections, ..
            },
        ) = (GroupId::Catalog, self.cores.clone());
        let (log, snapshots) = self.storage(id)?;
        let machine = CatalogMachine::open(snapshots, log.range().start, host.threads.clone())?;
        let raft = self
            .cores
            .start(
                id,
                log,
                Machine::Catalog(machine.clone()),
                ForcedPurge::default(),
            )
            .await?;
        let (group, leadership) = self.add(id, raft);
        let catalog = CatalogHandle::new(group.clone(), machine, connections, host);
        let supervisor = Supervisor {
            group,
            catalog: catalog.clone(),
            leadership,
            failure: self.failure.clone(),
        };
        self.spawn(async move { supervisor.report_end(supervisor.run().await) });
        Ok(catalog)
    }

    async fn start_shard(
        &mut self,
        shard: ShardId,
        catalog: &CatalogHandle,
    ) -> Result<Group, StartError> {
        let id = GroupId::Shard(shard);
        let (log, snapshots) = self.storage(id)?;
        let replica = Arc::new(self.load(shard, &snapshots, &log)?);
        let (snapshots, forced_purge) = (Arc::new(snapshots), ForcedPurge::default());
        let (machines, alive) = watch::channel(());
        let machine = ShardMachine::new(
            Arc::clone(&replica),
            Arc::clone(&snapshots),
            log.clone(),
            alive,
        );
        let thread = (self.cores.host.threads).of_shard(shard, self.identity.shards);
        let core = {
            let (cores, log, purge) = (self.cores.clone(), log.clone(), forced_purge.clone());
            async move { cores.start(id, log, Machine::Shard(machine), purge).await }
        };
        let raft = thread.run(futures::FutureExt::boxed(core)).await??;
        let (consensus, leadership) = self.add(id, raft);
        let group = Group::new(replica, consensus.clone());
        let maintenance = ReplicaMaintenance {
            group: group.clone(),
            supervisor: Supervisor {
                group: consensus,
                catalog: catalog.clone(),
                leadership,
                failure: self.failure.clone(),
            },
            cores: self.cores.clone(),
            log,
            snapshots,
            forced_purge,
            machines,
        };
        // The maintenance task starts the next core, if the replica is deleted.
        self.spawn_on(&thread, maintenance.run());
        Ok(group)
    }

    /// A group's log and snapshots. The catalog's are stored as those of a shard after the last.
    fn storage(&self, group: GroupId) -> Result<(GroupLog, SnapshotStore), StartError> {
        let stored_as = ShardId(group.shard().unwrap_or(self.identity.shards));
        let log = self.log.group(stored_as).ok_or_else(|| StartError::Group {
            group,
            why: "it has no log".to_owned(),
        })?;
        let disk = Arc::clone(&self.cores.host.disk);
        Ok((
            log,
            SnapshotStore::open(disk, self.data_dir.path(), stored_as)?,
        ))
    }

    /// Loads the replica from its newest snapshot; openraft then applies the log.
    fn load(
        &self,
        shard: ShardId,
        snapshots: &SnapshotStore,
        log: &GroupLog,
    ) -> Result<Replica, StartError> {
        let retention = self.cores.config.retention;
        let share = retention.snapshot_bytes / u64::from(self.identity.shards.max(1));
        let interval = SnapshotInterval {
            entries: retention.snapshot_entries,
            bytes: share.clamp(SNAPSHOT_GROUP_BYTES_MIN, SNAPSHOT_GROUP_BYTES_MAX),
        };
        let newest = snapshots.newest(log.range().start)?;
        let newest = newest
            .as_ref()
            .map(|Loaded { meta, state }| (meta, &state[..]));
        Ok(Replica::new(
            shard,
            self.cores.host.clone(),
            interval,
            newest,
        )?)
    }

    /// Counts a core among the started ones; returns it with the publisher of its leader.
    fn add(&mut self, id: GroupId, raft: Raft) -> (Consensus, watch::Sender<Leadership>) {
        let Cores {
            config,
            connections,
            ..
        } = self.cores.clone();
        let (publisher, leadership) = watch::channel(Leadership::default());
        let consensus =
            Consensus::new(id, raft, config, connections, self.gate.clone(), leadership);
        self.started.push(consensus.clone());
        (consensus, publisher)
    }

    fn spawn(&mut self, task: impl Future<Output = ()> + Send + 'static) {
        self.spawn_on(&Spawner::default(), task);
    }

    fn spawn_on(&mut self, thread: &Spawner, task: impl Future<Output = ()> + Send + 'static) {
        let task = (self.cores.host.threads).scheduled(futures::FutureExt::boxed(task));
        thread.spawn_in(&mut self.tasks, task);
    }

    /// Stops what was started.
    async fn abandon(mut self) {
        self.tasks.shutdown().await;
        for group in self.started {
            // An error does not matter here.
            drop(group.raft().shutdown().await);
        }
        drop(self.log.close().await);
    }

    fn finish(mut self, context: MemberContext, groups: Vec<Group>) -> Groups {
        let MemberContext {
            config,
            host,
            connections,
            gossip,
            catalog,
        } = context.clone();
        let shards = groups
            .iter()
            .map(|group| group.consensus().clone())
            .collect();
        tokio::spawn(forward(self.log.failure(), self.failure.clone()));
        self.spawn(gossip.clone().run());
        self.spawn(catalog.clone().follow());
        self.spawn(catalog.clone().write_records());
        self.spawn(Pacemaker::new(&context, self.started.clone()).run());
        let founder = Founder {
            context: context.clone(),
        };
        self.spawn(founder.run(shards));
        self.spawn(schedule::run(
            catalog.clone(),
            connections.peer_view().clone(),
        ));
        self.spawn(weigh::run(catalog.clone(), connections.peer_view().clone()));
        let local_member = LocalMember {
            config,
            host,
            connections,
            failure: self.failure.clone(),
            removed: watch::Sender::new(false),
        };
        self.spawn(local_member.clone().run(catalog, gossip));
        let inner = Inner {
            host: self.cores.host,
            identity: self.identity,
            groups,
            consensus: self.started,
            gate: self.gate,
            connections: self.cores.connections,
            context,
            local_member,
            failure: self.failure,
            health: watch::Sender::default(),
            log: Mutex::new(Some(self.log)),
            _data_dir: self.data_dir,
            tasks: Mutex::new(self.tasks),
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
