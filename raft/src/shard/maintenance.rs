//! Maintains one shard's replica on this node: takes snapshots, bounds the log, upgrades the rules, keeps time, and
//! deletes the replica when it has moved away.

use crate::consensus::cores::Cores;
use crate::consensus::state_machine::{Machine, ShardMachine};
use crate::consensus::supervisor::Supervisor;
use crate::limits::TAIL_ENTRIES_MIN;
use crate::storage::log::GroupLog;
use crate::storage::snapshot::SnapshotStore;
use crate::transport::ForcedPurge;
use crate::{Group, StartError};
use std::sync::Arc;
use tokio::sync::watch;
use tokio::time::sleep_until;

/// The released name of this module in log filters.
const LOG: &str = "weir_raft::keeper";

/// The background task of one shard. It also runs the group's supervisor, since it replaces the core under it.
pub(crate) struct ReplicaMaintenance {
    pub(crate) group: Group,
    pub(crate) supervisor: Supervisor,
    pub(crate) cores: Cores,
    pub(crate) log: GroupLog,
    pub(crate) snapshots: Arc<SnapshotStore>,
    pub(crate) forced_purge: ForcedPurge,
    /// Every clone of the shard's machine holds a receiver.
    pub(crate) machines: watch::Sender<()>,
}

impl ReplicaMaintenance {
    /// Runs until the group's core ends.
    pub(crate) async fn run(self) {
        let why = loop {
            tokio::select! {
                why = self.supervisor.run() => break why,
                () = self.upgrade() => {}
                () = self.group.keep_time() => {}
                () = self.maintain_until_moved() => {}
            }
            if let Err(error) = self.delete_replica().await {
                break error.to_string();
            }
        };
        self.supervisor.report_end(why);
    }

    /// Switches the group to the newest rules. Never returns.
    async fn upgrade(&self) {
        self.group.upgrade_when_possible().await;
        std::future::pending().await
    }

    async fn maintain_until_moved(&self) {
        while self.group.is_replica() || self.log.range().end == 0 {
            self.group.note_first_commit();
            self.snapshot_if_due().await;
            self.bound_log().await;
            sleep_until(self.group.consensus().next_check()).await;
        }
    }

    /// Deletes log, snapshots and state, and starts an empty core. The persisted vote stays. Without a log this node could
    /// elect a stale candidate, so the [`VoteFence`](crate::catalog::VoteFence) makes it refuse any whose log ends before
    /// the last move. What a crash leaves is an older replica, and is deleted again.
    async fn delete_replica(&self) -> Result<(), StartError> {
        let (consensus, replica) = (self.group.consensus(), self.group.replica());
        drop(consensus.raft().shutdown().await);
        // Applying and snapshots go on for a moment after the core.
        self.machines.closed().await;
        // The replica may have been placed on this node again meanwhile.
        if !consensus.is_replica() {
            self.log.clear().await?;
            let (snapshots, state) = (Arc::clone(&self.snapshots), self.group.clear());
            let delete = move || {
                drop(state);
                Ok(snapshots.clear()?)
            };
            replica.host().threads.offload(delete).await?;
            tracing::info!(
                target: LOG,
                shard = self.group.shard().0,
                "the shard has moved away, and its replica here is deleted"
            );
        }
        let machine = ShardMachine::new(
            Arc::clone(replica),
            Arc::clone(&self.snapshots),
            self.log.clone(),
            self.machines.subscribe(),
        );
        let raft = self.cores.start(
            consensus.id(),
            self.log.clone(),
            Machine::Shard(machine),
            self.forced_purge.clone(),
        );
        consensus.replace_raft(raft.await?);
        Ok(())
    }

    /// Takes a snapshot if one is due. While another is taken nothing happens, and the next check tries again.
    /// openraft's own policy would miss that one, and knows neither bytes nor failures.
    async fn snapshot_if_due(&self) {
        if self.group.replica().snapshot_is_due() {
            // An error means that the core has ended, which the supervisor detects.
            drop(self.group.raft().trigger().snapshot().await);
        }
    }

    /// Purges a log that is too long because a peer lags behind the snapshots.
    async fn bound_log(&self) {
        if self.log.bytes() <= self.group.replica().log_bytes_max() {
            return self.forced_purge.set(0);
        }
        let metrics = self.group.consensus().metrics();
        let snapshot = metrics.snapshot.map_or(0, |id| id.index);
        let upto = snapshot.saturating_sub(TAIL_ENTRIES_MIN);
        let due = upto > metrics.purged.map_or(0, |id| id.index);
        self.forced_purge.set(if due { upto } else { 0 });
        if due {
            tracing::warn!(
                target: LOG,
                shard = self.group.shard().0,
                upto,
                "the log is too long and is purged although a peer lags"
            );
            drop(self.group.raft().trigger().purge_log(upto).await);
        }
    }
}
