//! A view of the committed log as one replica applies it, for tests that judge a cluster from outside.

use weir_admission::{Operation, Outcome, ShardId, Stamp, State};

/// Sees what a node applies.
pub trait Observer: Send + Sync {
    /// Called after an entry was applied and before it is answered; again when a restarted node replays it, and never
    /// if a snapshot skips it. The replica is locked meanwhile, so this must not call the node.
    fn applied(&self, entry: &AppliedEntry<'_>);
}

/// A committed entry and its effect on one replica.
#[derive(Clone, Copy)]
pub struct AppliedEntry<'a> {
    /// The shard whose log has the entry.
    pub shard: ShardId,
    /// The term of the leader that wrote it.
    pub term: u64,
    /// The entry's position in the log.
    pub index: u64,
    /// The cluster time that the leader stamped on the entry; zero for an entry without operations.
    pub stamp: Stamp,
    /// The entry's operations; empty for Raft's own entries.
    pub operations: &'a [Operation],
    /// One outcome for each operation.
    pub outcomes: &'a [Outcome],
    /// The state afterwards.
    pub state: &'a State,
}
