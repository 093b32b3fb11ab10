//! The state machine of group 0.

use super::state::CatalogState;
use super::{Catalog, codec};
use crate::host::Threads;
use crate::storage::snapshot::{Loaded, SnapshotStore};
use crate::types::{Batch, Entry, Payload, Snapshot, SnapshotMeta, StoredMembership};
use bytes::Bytes;
use std::io;
use std::sync::Arc;
use tokio::sync::watch;

/// This node's replica of the catalog state. Cheap to clone.
#[derive(Clone)]
pub(crate) struct CatalogMachine {
    state: watch::Sender<State>,
    snapshots: Arc<SnapshotStore>,
    threads: Threads,
}

#[derive(Default)]
struct State {
    catalog_state: CatalogState,
    position: SnapshotMeta,
    /// The newest durable snapshot; small enough to keep.
    snapshot: Option<Loaded>,
}

impl State {
    fn of(snapshot: Loaded) -> io::Result<State> {
        Ok(State {
            catalog_state: codec::decode(&snapshot.state)?,
            position: snapshot.meta.clone(),
            snapshot: Some(snapshot),
        })
    }
}

impl CatalogMachine {
    /// Continues from the newest snapshot; `log_start` is the index of the log's first entry.
    pub(crate) fn open(
        snapshots: SnapshotStore,
        log_start: u64,
        threads: Threads,
    ) -> io::Result<CatalogMachine> {
        let state = snapshots.newest(log_start)?.map(State::of).transpose()?;
        Ok(CatalogMachine {
            state: watch::Sender::new(state.unwrap_or_default()),
            snapshots: Arc::new(snapshots),
            threads,
        })
    }

    pub(crate) fn peek<R>(&self, read: impl FnOnce(&CatalogState) -> R) -> R {
        read(&self.state.borrow().catalog_state)
    }

    /// Waits until a version above this one is applied.
    pub(super) async fn newer_than(&self, version: u64) -> Option<Catalog> {
        let mut state = self.state.subscribe();
        let state = state
            .wait_for(|state| state.catalog_state.version() > version)
            .await;
        state.ok()?.catalog_state.catalog.clone()
    }

    pub(crate) fn position(&self) -> SnapshotMeta {
        self.state.borrow().position.clone()
    }

    /// Applies one entry. One that cannot be decoded is an error and changes nothing.
    pub(crate) fn apply(&self, entry: Entry) -> io::Result<()> {
        let id = Some(entry.log_id);
        let (change, membership) = match entry.payload {
            Payload::Normal(Batch(stored)) => (Some(codec::decode(&stored)?), None),
            Payload::Membership(membership) => (None, Some(membership)),
            Payload::Blank => (None, None),
        };
        self.state.send_modify(|state| {
            state.position.last_log_id = id;
            if let Some(membership) = membership {
                state.position.last_membership = StoredMembership::new(id, membership);
            }
            if let Some(change) = change {
                state.catalog_state.apply(change);
            }
        });
        Ok(())
    }

    pub(crate) fn snapshot(&self) -> Option<Snapshot> {
        self.state.borrow().snapshot.clone().map(Snapshot::from)
    }

    pub(crate) async fn take_snapshot(&self) -> io::Result<Snapshot> {
        let taken = {
            let state = self.state.borrow();
            Loaded {
                meta: state.position.clone(),
                state: codec::encode(&state.catalog_state)?.into(),
            }
        };
        self.save(taken.clone()).await?;
        self.state.send_modify(|state| {
            // A leader's may have been installed meanwhile.
            if state
                .snapshot
                .as_ref()
                .is_none_or(|last| last.meta.last_log_id < taken.meta.last_log_id)
            {
                state.snapshot = Some(taken.clone());
            }
        });
        Ok(taken.into())
    }

    pub(crate) async fn install(&self, meta: &SnapshotMeta, state: Bytes) -> io::Result<()> {
        let snapshot = Loaded {
            meta: meta.clone(),
            state,
        };
        let state = State::of(snapshot.clone())?;
        self.save(snapshot).await?;
        self.state.send_replace(state);
        Ok(())
    }

    async fn save(&self, Loaded { meta, state }: Loaded) -> io::Result<()> {
        self.snapshots
            .save_when_it_fits(&self.threads, &meta, &state)
            .await
    }
}
