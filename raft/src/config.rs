//! Configuration of a node's groups.

use crate::membership::catalog::Profile;
use crate::{FeatureLevel, limits};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::path::PathBuf;
use weir_admission::lean::IntoTree as _;

/// Number of a node, from 1.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct NodeId(pub u64);

impl std::fmt::Display for NodeId {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.0.fmt(f)
    }
}

/// This node, its cluster and its tuning.
#[derive(Clone, Debug)]
pub struct Config {
    /// Directory for log, snapshots and identity; used by one node of one cluster only.
    pub data_dir: PathBuf,
    /// The cluster's name, the same on every founder.
    pub cluster: String,
    /// This node.
    pub node: NodeId,
    /// This node and the other founders. Once there is a catalog, the others' addresses are only tried if those in the
    /// catalog fail. A node that joins needs only itself.
    pub members: BTreeMap<NodeId, Profile>,
    /// Peer or client addresses of members. With any, an empty directory joins their cluster and never founds one.
    pub join: Vec<String>,
    /// True if a majority of the founders may found the cluster without an answer from the others, which may have its data.
    pub found_by_majority: bool,
    /// Number of shards, fixed at the founding. A node that joins learns it, and the cluster's name.
    pub shards: u32,
    /// Replicas per shard when the catalog is created: 1, 3 or 5. `None` means 3, or 5 with five founders.
    pub replicas: Option<u32>,
    /// The highest level to which this node lets the cluster be founded or raised. It does not stop a member whose
    /// cluster is above it already, as long as the program knows that level.
    pub feature_level_max: FeatureLevel,
    /// Timing of elections.
    pub timing: Timing,
    /// How much log is kept.
    pub retention: Retention,
}

impl Config {
    /// A founder of a cluster named `weir`, with all defaults. `peers` has the peer address of every founder.
    pub fn founder(
        data_dir: PathBuf,
        node: NodeId,
        peers: BTreeMap<NodeId, String>,
        shards: u32,
    ) -> Config {
        Config {
            data_dir,
            cluster: "weir".to_owned(),
            node,
            members: peers
                .into_iter()
                .map(|(node, peer)| (node, Profile::at(peer)))
                .into_tree(),
            join: Vec::new(),
            found_by_majority: false,
            shards,
            replicas: None,
            feature_level_max: FeatureLevel::NEWEST,
            timing: Timing::default(),
            retention: Retention::default(),
        }
    }

    /// The [lineage](crate::Identity::cluster_id) of the cluster that this configuration founds.
    pub fn lineage(&self) -> String {
        crate::membership::bootstrap::cluster_id(self)
    }

    /// The interval of this node's heartbeats and pulses. The answer to one counts only until the next is due, so it is
    /// also the longest round trip to a follower.
    pub(crate) fn heartbeat_ms(&self) -> u64 {
        if self.profile().region.is_empty() {
            self.timing.heartbeat_ms
        } else {
            self.timing.election_min_ms / 2
        }
    }

    /// This node's addresses, zone and region, as it tells them to the cluster.
    pub(crate) fn profile(&self) -> Profile {
        self.members.get(&self.node).cloned().unwrap_or_default()
    }
}

/// Timing of elections, in milliseconds.
#[derive(Clone, Copy, Debug)]
pub struct Timing {
    /// Interval of a leader's heartbeats.
    pub heartbeat_ms: u64,
    /// A follower campaigns after hearing nothing for a random time between this ...
    pub election_min_ms: u64,
    /// ... and this; also the leader's lease.
    pub election_max_ms: u64,
}

impl Default for Timing {
    /// A leader whose process has ended is replaced after one lease, 0.8 s; a silent one after 1.2 to 1.6 s.
    fn default() -> Self {
        Self {
            heartbeat_ms: 100,
            election_min_ms: 400,
            election_max_ms: 800,
        }
    }
}

/// How much log a group keeps, and how often it takes snapshots. Frequent snapshots make restarts and catching up
/// cheaper; each costs an encoding of the whole state and two fsyncs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Retention {
    /// A snapshot is taken after this many entries, or more if the state is large ...
    pub snapshot_entries: u64,
    /// ... or after this many bytes of batches, summed over all groups. Each group gets an equal share, or more if
    /// its state is large: see [`limits::SNAPSHOT_SPACING`].
    pub snapshot_bytes: u64,
    /// Entries kept although a snapshot covers them, for peers that were briefly away. At least
    /// [`limits::TAIL_ENTRIES_MIN`], so that purging stays far behind applying.
    pub tail_entries: u64,
    /// Bytes of one log file; see [`limits::LOG_FILE_BYTES`].
    pub file_bytes: u64,
    /// Bytes of log tails kept in memory; see [`limits::LOG_CACHE_BYTES`].
    pub cache_bytes: usize,
}

impl Default for Retention {
    fn default() -> Self {
        Self {
            snapshot_entries: limits::SNAPSHOT_ENTRIES,
            snapshot_bytes: limits::SNAPSHOT_ALL_BYTES,
            tail_entries: limits::TAIL_ENTRIES,
            file_bytes: limits::LOG_FILE_BYTES,
            cache_bytes: limits::LOG_CACHE_BYTES,
        }
    }
}
