//! The errors of a start.

use crate::JoinError;
use crate::membership::catalog::GroupId;
use crate::storage::identity::IdentityError;
use crate::storage::log::OpenError;
use crate::storage::snapshot::SnapshotError;

/// Why a node's groups did not start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The configuration is invalid.
    #[error("configuration: {0}")]
    Config(String),
    /// A peer's address is invalid.
    #[error("address of a peer: {0}")]
    Address(#[from] tonic::transport::Error),
    /// The node could not join the cluster.
    #[error("joining: {0}")]
    Join(#[from] JoinError),
    /// The data directory belongs to another node or cluster. Without a catalog, other members or peer addresses also make
    /// it another cluster.
    #[error("data directory: {0}")]
    Identity(#[from] IdentityError),
    /// The log cannot be opened.
    #[error("log: {0}")]
    Log(#[from] OpenError),
    /// A snapshot is damaged, and the log does not reach back far enough to do without it.
    #[error("snapshot: {0}")]
    Snapshot(#[from] SnapshotError),
    /// A snapshot is intact, but its state cannot be decoded.
    #[error("state: {0}")]
    State(#[from] std::io::Error),
    /// A group's core did not start.
    #[error("group of {group}: {why}")]
    Group {
        /// The group.
        group: GroupId,
        /// openraft's message.
        why: String,
    },
}
