//! Reads the data directory of a stopped node.
//!
//! All of a log is applied, not only what the node knew to be committed: the rest may have been answered too.

use super::{Head, RestoreError, at, unfit};
use crate::membership::catalog::{CatalogCopy, CatalogMachine};
use crate::membership::dismissal::Dismissal;
use crate::shard::replica::{Replica, SnapshotInterval};
use crate::storage::log::{GroupLog, LogOptions, LogStore};
use crate::storage::snapshot::SnapshotStore;
use crate::types::{Entry, LogId};
use crate::{Config, DataDir, DirectoryId, FeatureLevel, Host, Identity, IdentityError};
use futures::TryStreamExt;
use openraft::RaftLogReader;
use std::io;
use std::path::Path;
use std::sync::Arc;
use weir_admission::ShardId;

/// An open directory, locked against its node.
pub(super) struct Survivor {
    pub(super) identity: Identity,
    /// False if the directory was dismissed: then its node, or a cluster recovered from it, has gone on elsewhere.
    pub(super) is_current: bool,
    host: Host,
    log: LogStore,
    dir: DataDir,
}

impl Survivor {
    pub(super) fn open(
        config: &Config,
        host: &Host,
        path: &Path,
    ) -> Result<Survivor, RestoreError> {
        let disk = &*host.disk;
        let identity =
            Identity::read(disk, path)?.ok_or_else(|| unfit(path, "not a data directory; name the node.data_dir of each survivor, which holds the file `identity`, and a \
             backup with --backup"))?;
        Ok(Survivor {
            dir: DataDir::open(disk, path, &identity, DirectoryId::FIRST)?,
            log: LogStore::open(&LogOptions::of_node(
                host,
                config.retention,
                path,
                identity.shards,
            ))?,
            is_current: Dismissal::check(disk, path).is_ok(),
            host: host.clone(),
            identity,
        })
    }

    /// The newer of the node's copy of the catalog and its replica, and the replica's trail.
    pub(super) async fn head(&self) -> Result<Head, RestoreError> {
        let path = self.dir.path();
        let (log, snapshots) = self.storage(ShardId(self.identity.shards))?;
        let machine = CatalogMachine::open(snapshots, log.range().start, self.host.threads.clone())
            .map_err(at(path))?;
        self.replay(log, machine.position().last_log_id, |entry| {
            machine.apply(entry)
        })
        .await?;
        let (replica, trail) = machine.peek(|catalog_state| catalog_state.clone().into_parts());
        let copy = match CatalogCopy::read(&*self.host.disk, path) {
            // The replica stands in for it. And `retire` also seals a directory that never had one.
            Err(IdentityError::Unreadable { .. }) if replica.is_some() || !self.is_current => None,
            read => read?,
        };
        Ok(Head {
            lineage: self.identity.cluster_id.clone(),
            shards: self.identity.shards,
            taken_at_us: 0,
            catalog: replica.into_iter().chain(copy).max_by_key(|it| it.version),
            trail,
        })
    }

    /// Loads the node's replica of a shard; `None` if it has none.
    pub(super) async fn replica(&self, shard: ShardId) -> Result<Option<Replica>, RestoreError> {
        let (log, snapshots) = self.storage(shard)?;
        let newest = snapshots.newest(log.range().start)?;
        let newest = newest.as_ref().map(|it| (&it.meta, &it.state[..]));
        let never = SnapshotInterval {
            entries: u64::MAX,
            bytes: u64::MAX,
        };
        let replica =
            Replica::new(shard, self.host.clone(), never, newest).map_err(at(self.dir.path()))?;
        self.replay(log, replica.position().0, |entry| {
            replica.apply(entry).map(drop)
        })
        .await?;
        Ok(replica.position().0.map(|_| replica))
    }

    /// Keeps any node from starting on the directory, so that it cannot give the old cluster a quorum again.
    pub(super) async fn retire(self) -> Result<(), RestoreError> {
        let (disk, path) = (&*self.host.disk, self.dir.path());
        self.log.close().await.map_err(|why| unfit(path, why))?;
        Dismissal::write_recovered(disk, path).map_err(at(path))?;
        // Older programs know no dismissal, but refuse the seal.
        self.identity
            .seal(disk, path, FeatureLevel::CATALOG)
            .map_err(at(path))
    }

    fn storage(&self, stored_as: ShardId) -> Result<(GroupLog, SnapshotStore), RestoreError> {
        let path = self.dir.path();
        let log = self
            .log
            .group(stored_as)
            .ok_or_else(|| unfit(path, format!("it has no shard {}", stored_as.0)))?;
        Ok((
            log,
            SnapshotStore::open(Arc::clone(&self.host.disk), path, stored_as)?,
        ))
    }

    /// Applies the entries that follow a snapshot.
    async fn replay(
        &self,
        mut log: GroupLog,
        snapshot: Option<LogId>,
        apply: impl Fn(Entry) -> io::Result<()>,
    ) -> Result<(), RestoreError> {
        let (path, range) = (self.dir.path(), log.range());
        let next = snapshot.map_or(0, |id| id.index + 1);
        if range.start > next {
            return Err(unfit(
                path,
                format!(
                    "a log begins at entry {}, and no snapshot reaches it",
                    range.start
                ),
            ));
        }
        let entries = log.entries_stream(next..range.end).await;
        // A crash may have left entries of an earlier term behind a leader's snapshot.
        let entries =
            entries.try_take_while(|entry| std::future::ready(Ok(Some(entry.log_id) > snapshot)));
        entries
            .try_for_each(|entry| std::future::ready(apply(entry)))
            .await
            .map_err(at(path))
    }
}
