//! Replication on openraft: Raft groups that hold [`weir_admission::State`], one durable log for all of them, one
//! connection per peer, and cluster time.
//!
//! [`Groups`] is everything a node replicates, [`Group`] is one shard of it, and the [`catalog`] says where each shard is.
//! openraft's types stay inside this crate.
#![warn(clippy::iter_over_hash_type)]
#![cfg_attr(
    test,
    allow(clippy::disallowed_methods, reason = "tests run on this machine")
)]

pub mod backup;
mod config;
mod consensus;
mod failure;
mod groups;
pub mod host;
pub mod limits;
mod membership;
mod shard;
mod status;
mod storage;
mod transport;
pub mod types;

// The paths by which other crates know these modules.
pub use membership::catalog;
pub use membership::join::progress as join_progress;
pub use storage::disk;
pub use storage::log;
pub use storage::snapshot;

/// Entry points for tests, the fuzz targets and weir-chaos. Not part of the API.
#[doc(hidden)]
pub mod seam {
    pub use crate::membership::feature_level::feature_levels;
    pub use crate::shard::seam::{current_vote, durable_vote, purge_log, take_snapshot};
    pub use crate::storage::log::seam::{
        LogWrite, hard_state, read_log_write, record_of, rewrite_hard_state, rewrite_record,
    };
    pub use crate::storage::snapshot::seam::{file_of, meta_of, read_file};
    pub use crate::transport::seam::{
        PeerBody, VERSION, appended, check_envelope, receive_snapshot, samples,
    };
}

pub use config::{Config, NodeId, Retention, Timing};
pub use failure::Failure;
pub use groups::Groups;
pub use groups::StartError;
pub use host::{Certified, Clock, Connector, Host, MonotonicClock};
pub use membership::feature_level::{FeatureLevel, FeatureLevels, UnknownLevel};
pub use membership::join::JoinError;
pub use membership::peer_view::{PeerStatus, Reachability};
pub use membership::raise::{Raise, RaiseError, RaiseOutcome};
pub use shard::propose::{Committed, Pending, ProposeError};
pub use shard::{Group, UpgradeError};
pub use status::{GroupStatus, Leadership, Positions, Role, TransferError};
pub use storage::contents::Contents;
pub use storage::identity::{DataDir, DirectoryId, Identity, IdentityError};
pub use transport::peer_server;
