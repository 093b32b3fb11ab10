//! Starts openraft's cores, with Weir's settings.

use crate::consensus::state_machine::Machine;
use crate::host::HostRuntime;
use crate::limits::{
    ANSWER_LEASES, APPEND_ENTRIES, CATALOG_SNAPSHOT_ENTRIES, PEER_SNAPSHOT_WITHIN, PURGE_ENTRIES,
};
use crate::membership::catalog::GroupId;
use crate::storage::log::GroupLog;
use crate::transport::{Connections, ForcedPurge, PeerFactory};
use crate::types::Raft;
use crate::{Config, Host, StartError};
use openraft::SnapshotPolicy;
use std::sync::Arc;
use std::time::Duration;

/// The resources that all Raft cores of a node share. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Cores {
    pub(crate) config: Arc<Config>,
    pub(crate) host: Host,
    pub(crate) connections: Connections,
}

impl Cores {
    /// Starts a core, which applies the log to the machine as far as it is known to be committed.
    pub(crate) async fn start(
        &self,
        group: GroupId,
        log: GroupLog,
        machine: Machine,
        forced_purge: ForcedPurge,
    ) -> Result<Raft, StartError> {
        let lease = Duration::from_millis(self.config.timing.election_max_ms);
        let network = PeerFactory::new(
            self.connections.clone(),
            group,
            ANSWER_LEASES * lease,
            forced_purge,
        );
        let mut settings = raft_config(&self.config)?;
        if group == GroupId::Catalog {
            settings.snapshot_policy = SnapshotPolicy::LogsSinceLast(CATALOG_SNAPSHOT_ENTRIES);
            settings.max_in_snapshot_log_to_keep = CATALOG_SNAPSHOT_ENTRIES;
            settings.purge_batch_size = 1;
        }
        let raft = Raft::new(
            self.config.node.0,
            Arc::new(settings),
            network,
            log,
            machine,
        );
        let raft = HostRuntime::enter(self.host.clone(), raft).await;
        let raft = raft.map_err(|error| StartError::Group {
            group,
            why: error.to_string(),
        })?;
        let rest = self.connections.rest(group);
        rest.attach(&raft, self.config.timing);
        Ok(raft)
    }
}

pub(crate) fn raft_config(config: &Config) -> Result<openraft::Config, StartError> {
    let Config {
        timing, retention, ..
    } = config;
    let heartbeat_ms = config.heartbeat_ms();
    let raft = openraft::Config {
        cluster_name: config.cluster.clone(),
        heartbeat_interval: heartbeat_ms,
        election_timeout_min: timing.election_min_ms,
        election_timeout_max: timing.election_max_ms,
        // Appends count as heartbeats while a group is busy. A follower may then hear nothing for two intervals, so
        // the election timeout must have room for three.
        heartbeat_min_interval: (timing.election_min_ms / 3 >= heartbeat_ms)
            .then_some(heartbeat_ms),
        // A restarted node must not disrupt a working leader.
        enable_pre_vote: Some(true),
        // `Rest::allows_heartbeat` takes its place.
        quorum_loss_probe_interval: None,
        // Lets a peer whose log was lost be replicated to again, instead of ending the leader with an error. Only a
        // peer that deleted its replica, or lost its directory before any contact, gets this far.
        allow_log_reversion: Some(true),
        // A former leader would campaign as it starts, whatever its gate and its vote fence say.
        enable_leader_restore: Some(false),
        install_snapshot_timeout: PEER_SNAPSHOT_WITHIN.as_millis() as u64,
        max_payload_entries: APPEND_ENTRIES,
        max_append_entries: Some(APPEND_ENTRIES),
        // Until the supervisor has seen that the log reaches its vote fence.
        enable_elect: false,
        // The replica's maintenance decides when one is due.
        snapshot_policy: SnapshotPolicy::Never,
        max_in_snapshot_log_to_keep: retention.tail_entries,
        purge_batch_size: PURGE_ENTRIES,
        broadcast_submitted_on_append: Some(true),
        ..openraft::Config::default()
    };
    raft.validate()
        .map_err(|error| StartError::Config(error.to_string()))
}
