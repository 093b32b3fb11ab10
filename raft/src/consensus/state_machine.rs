//! The state machine that openraft drives: that of a shard, or of the catalog. One type, so that openraft is compiled once.

pub(crate) use crate::shard::state_machine::ShardMachine;

use crate::membership::catalog::CatalogMachine;
use crate::types::{Applied, LogId, Snapshot, SnapshotMeta, StoredMembership, TypeConfig};
use bytes::Bytes;
use futures::{Stream, TryStreamExt};
use openraft::storage::{EntryResponder, RaftStateMachine};
use openraft::{OptionalSend, RaftSnapshotBuilder};
use std::io;

/// The released name of this module in log filters.
const LOG: &str = "weir_raft::machine";

/// The state machine of a group: a shard's, or the catalog's.
#[derive(Clone)]
pub(crate) enum Machine {
    Shard(ShardMachine),
    Catalog(CatalogMachine),
}

impl RaftStateMachine<TypeConfig> for Machine {
    type SnapshotData = Bytes;
    type SnapshotBuilder = SnapshotBuilder;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembership)> {
        Ok(match self {
            Machine::Shard(shard) => shard.position(),
            Machine::Catalog(catalog) => {
                let position = catalog.position();
                (position.last_log_id, position.last_membership)
            }
        })
    }

    async fn apply<S>(&mut self, mut entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<TypeConfig>>> + Unpin + OptionalSend,
    {
        let catalog = match self {
            Machine::Shard(shard) => return shard.apply(entries).await,
            Machine::Catalog(catalog) => catalog,
        };
        while let Some((entry, responder)) = entries.try_next().await? {
            catalog.apply(entry)?;
            if let Some(responder) = responder {
                responder.send(Applied::default());
            }
        }
        Ok(())
    }

    async fn try_create_snapshot_builder(&mut self, required: bool) -> Option<SnapshotBuilder> {
        Some(SnapshotBuilder {
            machine: self.clone(),
            required,
        })
    }

    async fn get_snapshot_builder(&mut self) -> SnapshotBuilder {
        SnapshotBuilder {
            machine: self.clone(),
            required: false,
        }
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMeta, snapshot: Bytes) -> io::Result<()> {
        match self {
            Machine::Shard(shard) => shard.install_snapshot(meta, snapshot).await,
            Machine::Catalog(catalog) => catalog.install(meta, snapshot).await,
        }
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<Snapshot>> {
        match self {
            Machine::Shard(shard) => shard.current_snapshot().await,
            Machine::Catalog(catalog) => Ok(catalog.snapshot()),
        }
    }
}

/// Takes a snapshot of one group.
pub(crate) struct SnapshotBuilder {
    machine: Machine,
    /// True if the group cannot start without the snapshot.
    required: bool,
}

impl RaftSnapshotBuilder<TypeConfig> for SnapshotBuilder {
    type SnapshotData = Bytes;

    /// An error would end the group and with it the node, although the log still has everything. So a snapshot that
    /// failed is reported as one without a position: it is older than any other, and openraft ignores it.
    async fn build_snapshot(&mut self) -> io::Result<Snapshot> {
        let built = match &self.machine {
            Machine::Shard(shard) => shard.builder(self.required).build_snapshot().await?,
            Machine::Catalog(catalog) => match catalog.take_snapshot().await {
                Err(error) if !self.required => {
                    tracing::error!(target: LOG, %error, "a snapshot of the catalog failed");
                    None
                }
                taken => Some(taken?),
            },
        };
        Ok(built.unwrap_or_else(|| Snapshot {
            meta: SnapshotMeta::default(),
            snapshot: Bytes::new(),
        }))
    }
}
