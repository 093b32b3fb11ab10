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
mod balance;
mod bootstrap;
pub mod catalog;
mod cluster_time;
mod config;
mod consensus;
mod contents;
mod cores;
pub mod disk;
mod dismissal;
mod failure;
mod founding;
mod group;
mod groups;
pub mod host;
mod identity;
pub mod join_progress;
mod keeper;
mod known_peers;
mod leader_contact;
mod leadership_gate;
mod level;
pub mod limits;
pub mod log;
mod machine;
mod old_copies;
mod other_clusters;
mod peer;
mod placement;
mod proposals;
mod propose;
mod replica;
mod reply;
mod roster;
pub mod snapshot;
mod standing;
mod start;
mod status;
mod stored;
mod supervisor;
pub mod types;

/// Entry points for the fuzz targets and weir-chaos. Not part of the API.
#[doc(hidden)]
pub mod seam {
    pub use crate::group::seam::{current_vote, durable_vote, purge_log, take_snapshot};
    pub use crate::log::seam::{
        LogWrite, hard_state, read_log_write, record_of, rewrite_hard_state, rewrite_record,
    };
    pub use crate::peer::seam::{
        PeerBody, VERSION, appended, check_envelope, receive_snapshot, samples,
    };
    pub use crate::snapshot::seam::{file_of, meta_of, read_file};
}

pub use config::{Config, NodeId, Retention, Timing};
pub use contents::Contents;
pub use failure::Failure;
pub use founding::{Raise, RaiseError};
pub use group::{Group, UpgradeError};
pub use groups::Groups;
pub use host::{Certified, Clock, Connector, Host, MonotonicClock};
pub use identity::{DataDir, DirectoryId, Identity, IdentityError};
pub use level::FeatureLevel;
pub use peer::join::JoinError;
pub use peer::peer_server;
pub use propose::{Committed, Pending, ProposeError};
pub use roster::{PeerStatus, Reachability};
pub use start::StartError;
pub use status::{GroupStatus, Leadership, Positions, Role, TransferError};
