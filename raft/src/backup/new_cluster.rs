//! Writes the data directory of a cluster with one node, which goes on where another has stopped.
//!
//! Each group gets a snapshot and an empty log. The identity is written last, so no node starts on half a directory.
//!
//! A grant is named by its log index, and clients follow the highest term. Both must therefore be above all that the old
//! cluster ever used, and any other cluster restored from it, and nobody knows those. So the index is the wall time in
//! microseconds and the term that in seconds: no log grows that fast.

use super::{Head, RestoreError, at, unfit, wall_us};
use crate::membership::bootstrap;
use crate::membership::catalog::{
    Audit, Catalog, CatalogCopy, CatalogState, ClusterId, Member, VoteFence, codec,
};
use crate::membership::fencing::known_peers::KnownPeers;
use crate::storage::disk::DiskLock;
use crate::storage::identity;
use crate::storage::log::{LogOptions, LogStore};
use crate::storage::snapshot::SnapshotStore;
use crate::types::{LogId, SnapshotMeta, StoredMembership, Vote};
use crate::{Config, DirectoryId, FeatureLevel, Host, Identity};
use bytes::Bytes;
use openraft::storage::RaftLogStorage;
use openraft::vote::RaftLeaderId;
use openraft::{BasicNode, Membership};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use weir_admission::lean::Tree as _;
use weir_admission::{ShardId, State};

/// A data directory that is being written. Calls block.
pub struct NewCluster<'a> {
    config: &'a Config,
    host: &'a Host,
    old: Head,
    /// See [`Catalog::access`].
    access: Bytes,
    /// Microseconds since 1970.
    now_us: u64,
    /// The lowest feature level that allows the rules of all shards written so far.
    level_needed: AtomicU32,
    log: LogStore,
    _lock: Box<dyn DiskLock>,
}

impl<'a> NewCluster<'a> {
    /// Tells whether [`NewCluster::begin`] would refuse, without writing anything.
    ///
    /// # Errors
    /// See there.
    pub fn check(config: &Config, host: &Host, old: &Head) -> Result<(), RestoreError> {
        let (disk, dir) = (&*host.disk, &config.data_dir);
        check(config, host, old).map_err(RestoreError::Setup)?;
        let names = disk.list(dir).map_err(at(dir))?;
        let found = names.first().map(|name| dir.join(name));
        match found.or(identity::data(disk, dir)?) {
            Some(file) => Err(unfit(
                dir,
                format!(
                    "node.data_dir must be empty, but there is {}; move its contents aside, or name another directory with \
                     --data-dir",
                    file.display()
                ),
            )),
            None => Ok(()),
        }
    }

    /// Begins the directory of the node of `config`.
    ///
    /// # Errors
    /// The directory is not empty, the node cannot carry a cluster or does not allow its feature level, or its clock
    /// is behind the old cluster's.
    pub fn begin(config: &'a Config, host: &'a Host, old: Head) -> Result<Self, RestoreError> {
        let (disk, dir, now_us) = (&*host.disk, &config.data_dir, wall_us(host));
        NewCluster::check(config, host, &old)?;
        disk.create_dir(dir).map_err(at(dir))?;
        let lock = disk.lock(&dir.join(identity::LOCK)).map_err(at(dir))?;
        Ok(NewCluster {
            _lock: lock.ok_or_else(|| unfit(dir, "another process uses it; stop that first"))?,
            log: LogStore::open(&LogOptions::of_node(
                host,
                config.retention,
                dir,
                old.shards,
            ))?,
            config,
            host,
            access: (old.catalog.as_ref()).map_or_else(Bytes::new, |it| it.access.clone()),
            old,
            now_us,
            level_needed: AtomicU32::new(FeatureLevel::CATALOG.0),
        })
    }

    /// Writes a shard. Call it for each.
    ///
    /// # Errors
    /// An I/O error.
    pub async fn put(&self, shard: ShardId, state: &State) -> Result<(), RestoreError> {
        let needed = self.host.levels.needed_for(state.rules());
        self.level_needed.fetch_max(needed.0, Ordering::Relaxed);
        self.write_group(shard, state.encode()).await
    }

    /// Replaces the access policy that the new cluster takes over, which is empty if the old one had no catalog.
    pub fn edit_access(&mut self, edit: impl FnOnce(&[u8]) -> Vec<u8>) {
        self.access = edit(&self.access).into();
    }

    /// Writes catalog and identity, and returns the new id. The trail records the `command`. `verbatim_targets` serves
    /// only if the old cluster had no catalog.
    ///
    /// # Errors
    /// An I/O error.
    pub async fn finish(
        self,
        command: &str,
        verbatim_targets: BTreeSet<String>,
    ) -> Result<ClusterId, RestoreError> {
        let (disk, dir, node) = (&*self.host.disk, &self.config.data_dir, self.config.node);
        let directory = DirectoryId::draw(&self.host.random);
        let catalog = self.catalog(directory, verbatim_targets);
        let [before, after] =
            [self.old.cluster_id(), catalog.id.to_string()].map(|id| format!("cluster {id}"));
        let mut catalog_state = CatalogState::from_parts(catalog.clone(), self.old.trail.clone());
        catalog_state.record(
            node,
            self.now_us,
            Audit::by_node(node, command.to_owned(), before, after),
        );
        self.write_group(
            ShardId(self.old.shards),
            codec::encode(&catalog_state).map_err(at(dir))?,
        )
        .await?;
        self.log.close().await.map_err(|why| unfit(dir, why))?;
        KnownPeers::create(disk, dir, directory).map_err(at(dir))?;
        CatalogCopy::write(disk, dir, &catalog).map_err(at(dir))?;
        let identity = Identity {
            cluster_id: self.old.lineage,
            node,
            shards: self.old.shards,
        };
        identity.seal(disk, dir, catalog.level).map_err(at(dir))?;
        disk.sync_dir(&dir.join("..")).map_err(at(dir))?;
        Ok(catalog.id)
    }

    fn vote(&self) -> Vote {
        Vote::new(self.now_us / 1_000_000, self.config.node.0)
    }

    fn position(&self) -> LogId {
        LogId::new(self.vote().leader_id.to_committed(), self.now_us)
    }

    async fn write_group(&self, stored_as: ShardId, state: Vec<u8>) -> Result<(), RestoreError> {
        let (dir, position) = (&self.config.data_dir, self.position());
        let alone = BTreeMap::of([(
            self.config.node.0,
            BasicNode::new(self.config.profile().peer),
        )]);
        let meta = SnapshotMeta {
            last_log_id: Some(position),
            last_membership: StoredMembership::new(Some(position), Membership::from(alone)),
        };
        SnapshotStore::open(Arc::clone(&self.host.disk), dir, stored_as)?
            .save(&meta, &state.into())?;
        let mut log = self
            .log
            .group(stored_as)
            .ok_or_else(|| unfit(dir, format!("it has no shard {}", stored_as.0)))?;
        log.purge(position).await.map_err(at(dir))?;
        log.save_vote(&self.vote()).await.map_err(at(dir))
    }

    /// The old catalog with a new id and everything on this node. The other members are invited back, with empty
    /// directories.
    fn catalog(&self, directory: DirectoryId, verbatim_targets: BTreeSet<String>) -> Catalog {
        let Config {
            cluster,
            node,
            replicas,
            ..
        } = self.config;
        let own = Member {
            founder: false,
            ..Member::founder(self.config.profile(), Some(directory))
        };
        let mut new = Catalog::new(
            ClusterId(self.host.random.draw()),
            cluster.clone(),
            [(*node, own)].into(),
            self.old.shards,
        );
        new.settings.replicas = replicas.unwrap_or(new.settings.replicas);
        new.verbatim_targets = verbatim_targets;
        let mut invited: Vec<_> = self.config.members.keys().copied().collect();
        if let Some(old) = self.old.catalog.clone() {
            invited = old.joined().map(|(node, _)| node).collect();
            for (new, old) in new.shards.iter_mut().zip(&old.shards) {
                new.home.clone_from(&old.home);
            }
            new = Catalog {
                version: old.version.saturating_add(1),
                id: new.id,
                members: new.members,
                own: new.own,
                shards: new.shards,
                ..old
            };
        }
        for node in invited {
            // If there is no room for one, that is told when it joins.
            drop(new.invite(node));
        }
        for (_, placement) in new.placements_mut() {
            placement.vote_fence = VoteFence::at(Some(self.position()));
        }
        // The level may have been raised between the copy of the catalog and that of a shard.
        let needed = FeatureLevel(self.level_needed.load(Ordering::Relaxed));
        new.level = new.level.max(needed);
        new.access = self.access.clone();
        new.restored_at_ms = self.now_us / 1_000;
        new
    }
}

fn check(config: &Config, host: &Host, old: &Head) -> Result<(), String> {
    bootstrap::check(config, host.levels)?;
    if config.profile().edge {
        return Err(
            "node.edge: the first node of a cluster must carry replicas; leave out --edge"
                .to_owned(),
        );
    }
    let level = old
        .catalog
        .as_ref()
        .map_or(FeatureLevel::CATALOG, |it| it.level);
    host.levels
        .check(level)
        .map_err(|error| error.to_string())?;
    if config.feature_level_max < level {
        return Err(format!(
            "cluster.feature_level_max: the new cluster has feature level {level}; leave the key out"
        ));
    }
    let restored_at_us = old
        .catalog
        .as_ref()
        .map_or(0, |it| it.restored_at_ms.saturating_mul(1_000));
    if wall_us(host) <= old.taken_at_us.max(restored_at_us) {
        return Err(
            "this machine's clock is behind that of the old cluster; set it first".to_owned(),
        );
    }
    Ok(())
}
