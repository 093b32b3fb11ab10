//! The state machine of a shard: applies entries, takes and installs snapshots.

use crate::shard::replica::{Replica, StateReplaced};
use crate::storage::log::GroupLog;
use crate::storage::snapshot::SnapshotStore;
use crate::types::{LogId, Snapshot, SnapshotMeta, StoredMembership, TypeConfig};
use bytes::Bytes;
use futures::{Stream, TryStreamExt};
use openraft::OptionalSend;
use openraft::storage::EntryResponder;
use std::io;
use std::sync::Arc;
use tokio::sync::watch;

/// The released name of this module in log filters.
const LOG: &str = "weir_raft::machine::shard";

/// One shard's state machine.
#[derive(Clone)]
pub(crate) struct ShardMachine {
    replica: Arc<Replica>,
    snapshots: Arc<SnapshotStore>,
    log: GroupLog,
    /// Tells its sender, by being dropped, that nothing writes to the replica or its snapshots any more.
    _alive: watch::Receiver<()>,
}

impl ShardMachine {
    /// A machine that continues from its replica's position.
    pub(crate) fn new(
        replica: Arc<Replica>,
        snapshots: Arc<SnapshotStore>,
        log: GroupLog,
        alive: watch::Receiver<()>,
    ) -> Self {
        Self {
            replica,
            snapshots,
            log,
            _alive: alive,
        }
    }

    /// Takes a snapshot now, while nothing can be applied.
    async fn take_snapshot(&self) -> io::Result<Snapshot> {
        let builder = self.builder(false);
        loop {
            // A snapshot that was already being taken may complete in place of this one. No other can begin.
            if let Ok(snapshot) = builder.build().await? {
                return Ok(snapshot);
            }
        }
    }

    pub(crate) fn position(&self) -> (Option<LogId>, StoredMembership) {
        self.replica.position()
    }

    pub(crate) async fn apply<S>(&self, mut entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<TypeConfig>>> + Unpin + OptionalSend,
    {
        let apply_lock = self.replica.apply_lock();
        let _guard = apply_lock.lock().await;
        while let Some((entry, responder)) = entries.try_next().await? {
            match responder {
                Some(responder) => responder.send(self.replica.apply(entry)?),
                None => self.replica.follow(entry)?,
            }
        }
        Ok(())
    }

    pub(crate) fn builder(&self, required: bool) -> Checkpointer {
        Checkpointer {
            replica: Arc::clone(&self.replica),
            snapshots: Arc::clone(&self.snapshots),
            required,
        }
    }

    pub(crate) async fn install_snapshot(
        &self,
        meta: &SnapshotMeta,
        snapshot: Bytes,
    ) -> io::Result<()> {
        let (replica, encoded) = (Arc::clone(&self.replica), snapshot.clone());
        let (threads, bytes) = (&self.replica.host().threads, snapshot.len());
        let state = threads
            .offload(move || replica.decode_state(&encoded))
            .await?;
        // Saved before it is installed, because the log that it replaces is purged next.
        self.snapshots
            .save_when_it_fits(threads, meta, &snapshot)
            .await?;
        let apply_lock = self.replica.apply_lock();
        let apply_lock = apply_lock.lock().await;
        let replaced = self.replica.install(meta, state, bytes);
        drop(apply_lock);
        let free = move || {
            drop(replaced);
            Ok(())
        };
        threads.offload(free).await
    }

    pub(crate) async fn current_snapshot(&self) -> io::Result<Option<Snapshot>> {
        let snapshots = Arc::clone(&self.snapshots);
        let log_start = self.log.range().start;
        let threads = &self.replica.host().threads;
        match threads
            .offload(move || Ok(snapshots.newest(log_start)?))
            .await
        {
            Ok(newest) => Ok(newest.map(Snapshot::from)),
            Err(error) => {
                // Returning the error would end the group, although the state in memory is intact.
                let shard = self.replica.shard().0;
                tracing::warn!(target: LOG, shard, %error, "no snapshot can be read, so a new one is taken");
                self.take_snapshot().await.map(Some)
            }
        }
    }
}

/// Takes a snapshot of one shard.
pub(crate) struct Checkpointer {
    replica: Arc<Replica>,
    snapshots: Arc<SnapshotStore>,
    /// True if the group cannot start without the snapshot.
    required: bool,
}

impl Checkpointer {
    /// Takes a snapshot. Returns `None` if none was taken, and the group can do without.
    pub(crate) async fn build_snapshot(&self) -> io::Result<Option<Snapshot>> {
        match self.build().await {
            Ok(Ok(snapshot)) => return Ok(Some(snapshot)),
            Ok(Err(replaced)) => {
                tracing::info!(target: LOG, shard = self.replica.shard().0, "no snapshot: {replaced}");
            }
            Err(error) if self.required => return Err(error),
            Err(error) => {
                self.replica.snapshot_failed();
                tracing::error!(
                    target: LOG,
                    shard = self.replica.shard().0,
                    %error,
                    "a snapshot failed; the log cannot be purged until one succeeds"
                );
            }
        }
        Ok(None)
    }

    async fn build(&self) -> io::Result<Result<Snapshot, StateReplaced>> {
        while_paused(&self.replica, Replica::begin_checkpoint).await?;
        let (meta, checkpoint) = loop {
            match while_paused(&self.replica, Replica::continue_checkpoint).await? {
                Ok(Some(all)) => break all,
                // Lets pending applies and reads go first.
                Ok(None) => tokio::task::yield_now().await,
                Err(replaced) => return Ok(Err(replaced)),
            }
        };
        let (replica, snapshots) = (Arc::clone(&self.replica), Arc::clone(&self.snapshots));
        let save = move || {
            let snapshot = Bytes::from(checkpoint.encode());
            snapshots.save(&meta, &snapshot)?;
            replica.snapshot_taken(snapshot.len());
            Ok(Ok(Snapshot { meta, snapshot }))
        };
        self.replica.host().threads.offload(save).await
    }
}

/// Runs work on a replica while nothing is applied to it.
async fn while_paused<R: Send + 'static>(
    replica: &Arc<Replica>,
    work: impl FnOnce(&Replica) -> R + Send + 'static,
) -> io::Result<R> {
    let apply_lock = replica.apply_lock().lock_owned().await;
    let (threads, replica) = (&replica.host().threads, Arc::clone(replica));
    threads
        .offload(move || {
            let _guard = apply_lock;
            Ok(work(&replica))
        })
        .await
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Host;
    use crate::shard::replica::SnapshotInterval;
    use crate::storage::disk::RealDisk;
    use futures::{FutureExt, join, pin_mut};
    use tempfile::TempDir;
    use weir_admission::{ShardId, State};

    fn builder(required: bool) -> (TempDir, Checkpointer) {
        let dir = tempfile::tempdir().unwrap();
        let interval = SnapshotInterval {
            entries: 1,
            bytes: 1,
        };
        let replica = Replica::new(ShardId(3), Host::real(), interval, None).unwrap();
        let snapshots = SnapshotStore::open(Arc::new(RealDisk), dir.path(), ShardId(3)).unwrap();
        let builder = Checkpointer {
            replica: Arc::new(replica),
            snapshots: Arc::new(snapshots),
            required,
        };
        (dir, builder)
    }

    #[tokio::test]
    async fn a_leaders_snapshot_that_arrives_while_one_is_taken_is_no_error() {
        let (_dir, builder) = builder(false);
        let replica = Arc::clone(&builder.replica);
        // The lock is fair: the snapshot begins, the leader's is installed, the snapshot goes on.
        let applying = replica.apply_lock().lock_owned().await;
        let (building, installing) = (builder.build_snapshot(), replica.apply_lock().lock_owned());
        pin_mut!(building, installing);
        assert!(building.as_mut().now_or_never().is_none());
        assert!(installing.as_mut().now_or_never().is_none());
        drop(applying);
        let install = async {
            let _guard = installing.await;
            replica.install(&SnapshotMeta::default(), State::default(), 0);
        };
        let (built, ()) = join!(building, install);
        assert!(built.unwrap().is_none());
    }

    #[tokio::test]
    async fn a_failed_snapshot_is_an_error_only_if_the_group_cannot_start_without_it() {
        for required in [false, true] {
            let (dir, builder) = builder(required);
            std::fs::remove_dir(dir.path().join("snapshots")).unwrap();
            assert_eq!(builder.build_snapshot().await.is_err(), required);
            let due_after = builder.replica.snapshot_due_after();
            assert_eq!(due_after, 1, "its size does not count");
        }
    }
}
