//! Status of a group, as reported to operators and clients.

use crate::NodeId;
use weir_admission::{Rules, ShardId};

/// Detailed status of a group on one node.
#[derive(Clone, Debug)]
pub struct GroupStatus {
    /// The shard.
    pub shard: ShardId,
    /// This node's role in the group.
    pub role: Role,
    /// The leader, as in [`Leadership`].
    pub leader: Option<NodeId>,
    /// The current term.
    pub term: u64,
    /// Index of the last log entry; 0 if none.
    pub last_log_index: u64,
    /// Index of the last applied entry; 0 if none.
    pub applied_index: u64,
    /// Index of the last entry in the newest snapshot; 0 if none.
    pub snapshot_index: u64,
    /// Index of the last purged entry; 0 if none.
    pub purged_index: u64,
    /// The voters.
    pub voters: Vec<NodeId>,
    /// Digest of the state at `applied_index`; `None` if the state is too large to read at once.
    pub digest: Option<u128>,
    /// Targets with a policy.
    pub targets: u64,
    /// The rules in force at `applied_index`.
    pub rules: Rules,
}

/// Role and log positions of a group on one node; cheap to read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Positions {
    /// This node's role in the group.
    pub role: Role,
    /// The leader, as in [`Leadership`].
    pub leader: Option<NodeId>,
    /// The current term.
    pub term: u64,
    /// Index of the last log entry; 0 if none.
    pub last_log_index: u64,
    /// Index of the last entry known to be committed; 0 if none.
    pub commit_index: u64,
    /// Index of the last applied entry; 0 if none.
    pub applied_index: u64,
}

/// A node's role in a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// Serves requests.
    Leader,
    /// Replicates the leader's log.
    Follower,
    /// Campaigns to become leader.
    Candidate,
    /// Replicates the log without a vote.
    Learner,
}

/// The leader of a group, as far as this node knows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Leadership {
    /// The leader, if one is known and was heard from recently.
    pub leader: Option<NodeId>,
    /// The leader's term, or the last term seen.
    pub term: u64,
}

/// Why a leadership transfer failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TransferError {
    /// This node does not lead the group.
    #[error("not the leader of this shard")]
    NotLeader {
        /// The leader, if known.
        leader: Option<NodeId>,
    },
    /// The target is not a voter of this group.
    #[error("node {0} is not a voter of this shard")]
    NotVoter(NodeId),
    /// The target does not answer or lags too far behind. Nothing happened.
    #[error("node {0} is not ready to lead")]
    NotReady(NodeId),
    /// The target accepts no leadership: it is stopping or drained. Nothing happened.
    #[error("node {0} accepts no leadership: it is drained or stopping")]
    Declined(NodeId),
    /// The target did not take over in time, or a third node did; the leader may have changed.
    #[error("node {0} did not take over in time")]
    Timeout(NodeId),
    /// The node is stopping.
    #[error("node is stopping")]
    Stopped,
}
