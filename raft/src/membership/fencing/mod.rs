//! Keeps nodes that have forgotten something out of every quorum.
//!
//! Raft is safe because any two majorities share a node, and that node remembers its vote and its log. A node that comes
//! back with less breaks this. It could help to elect a leader that lacks committed entries, and capacity would be
//! granted twice. The node itself cannot know what it has forgotten, so others remember for it:
//!
//! - [`known_peers`] notices a directory that was lost and made anew, by its random id.
//! - [`old_copies`] notices a directory that was put back from a copy, by how much log it had written before.
//! - [`vote_fence`] covers a log that was deleted on purpose, after its replica moved away.
//! - [`other_clusters`] notices that one backup was restored twice.
//!
//! The first two are checked on every message, in `transport/envelope.rs`. The vote fence is checked on votes and
//! appends, in `transport/service.rs`, and before this node campaigns.

pub(crate) mod known_peers;
pub(crate) mod old_copies;
pub(crate) mod other_clusters;
pub(crate) mod vote_fence;
