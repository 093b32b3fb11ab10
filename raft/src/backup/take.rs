//! Takes the parts of a backup from a running node.

use super::file::Part;
use super::{Head, wall_us};
use crate::limits::{BACKUP_SNAPSHOT_WITHIN, SUPERVISE_EVERY, TRAIL_RECORDS};
use crate::membership::catalog::{AuditRecord, CatalogError, GroupId, LogPosition, codec};
use crate::types::{Metrics, Raft, Snapshot};
use crate::{Group, Groups};
use bytes::Bytes;
use futures::future::BoxFuture;
use std::io;
use std::sync::Arc;
use tokio::time::timeout;

impl Groups {
    /// The bytes with which a backup begins. Linearizable, on any node.
    ///
    /// # Errors
    /// The catalog has no quorum.
    pub async fn backup_head(&self) -> Result<[Bytes; 2], CatalogError> {
        let taken_at_us = wall_us(self.host());
        let (catalog, trail) = match self.catalog().read().await {
            Ok(catalog) => (
                Some(Arc::unwrap_or_clone(catalog)),
                self.whole_trail().await?,
            ),
            Err(CatalogError::Absent) => (None, Vec::new()),
            Err(error) => return Err(error),
        };
        let head = Head {
            lineage: self.identity().cluster_id.clone(),
            shards: self.identity().shards,
            taken_at_us,
            catalog,
            trail,
        };
        let body =
            codec::encode(&head).map_err(|error| CatalogError::Invalid(error.to_string()))?;
        Ok(self
            .part(GroupId::Catalog, LogPosition::default(), body.into())
            .encode())
    }

    /// The bytes of a shard in a backup, with all that this node has applied: after a [read](Group::read), all that was
    /// answered. They come from a snapshot, so the shard goes on deciding.
    ///
    /// # Errors
    /// No snapshot succeeded within [`BACKUP_SNAPSHOT_WITHIN`], or the group has ended.
    pub fn backup_shard<'a>(&'a self, group: &'a Group) -> BoxFuture<'a, io::Result<[Bytes; 2]>> {
        Box::pin(async {
            let raft = group.consensus().raft();
            let taken = snapshot_from(&raft, group.positions().applied_index);
            let taken = timeout(BACKUP_SNAPSHOT_WITHIN, taken).await;
            let Snapshot { meta, snapshot } =
                taken.map_err(|_| io::Error::other("no snapshot succeeded in time"))??;
            let part = self.part(
                GroupId::Shard(group.shard()),
                LogPosition::at(meta.last_log_id),
                snapshot,
            );
            self.host().threads.offload(move || Ok(part.encode())).await
        })
    }

    fn part(&self, group: GroupId, position: LogPosition, body: Bytes) -> Part {
        let cluster = u128::from_str_radix(&self.cluster_id(), 16).unwrap_or_default();
        Part {
            cluster,
            group,
            position,
            body,
        }
    }

    async fn whole_trail(&self) -> Result<Vec<AuditRecord>, CatalogError> {
        let mut trail: Vec<AuditRecord> = Vec::new();
        loop {
            let before = trail.last().map_or(u64::MAX, |oldest| oldest.number);
            let page = self.catalog().trail(before, TRAIL_RECORDS).await?;
            if page.is_empty() {
                trail.reverse();
                return Ok(trail);
            }
            trail.extend(page);
        }
    }
}

/// A snapshot that includes the entry at `index`.
async fn snapshot_from(raft: &Raft, index: u64) -> io::Result<Snapshot> {
    let is_taken = |metrics: &Metrics| metrics.snapshot.is_some_and(|id| id.index >= index);
    loop {
        // The trigger is ignored while another snapshot is taken, which may have begun too early.
        raft.trigger().snapshot().await.map_err(io::Error::other)?;
        if raft
            .wait(Some(SUPERVISE_EVERY))
            .metrics(is_taken, "backup")
            .await
            .is_ok()
        {
            break;
        }
    }
    let newest = raft.get_snapshot().await.map_err(io::Error::other)?;
    let newest = newest.filter(|it| LogPosition::at(it.meta.last_log_id).index >= index);
    newest.ok_or_else(|| io::Error::other("the snapshot cannot be read back"))
}
