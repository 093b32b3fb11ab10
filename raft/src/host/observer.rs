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
    /// Whose log it is in.
    pub shard: ShardId,
    /// The term of the leader that wrote it.
    pub term: u64,
    /// Its position in the log.
    pub index: u64,
    /// As the leader wrote it; zero without operations.
    pub stamp: Stamp,
    /// Empty for Raft's own entries.
    pub operations: &'a [Operation],
    /// One for each operation.
    pub outcomes: &'a [Outcome],
    /// The state afterwards.
    pub state: &'a State,
}
