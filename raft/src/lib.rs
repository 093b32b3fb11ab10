//! Replication on openraft: Raft groups that hold [`weir_admission::State`], one durable log for all of them, one
//! connection per peer, and cluster time.
//!
//! [`Groups`] is everything a node replicates, [`Group`] is one shard of it. openraft's types stay inside this
//! crate.
#![warn(clippy::iter_over_hash_type)]
#![cfg_attr(
    test,
    allow(clippy::disallowed_methods, reason = "tests run on this machine")
)]

mod balance;
mod bootstrap;
mod cluster_time;
mod config;
pub mod disk;
mod failure;
mod group;
mod groups;
pub mod host;
mod identity;
mod known_peers;
mod leader_contact;
mod leadership_gate;
pub mod limits;
pub mod log;
mod machine;
mod peer;
mod proposals;
mod propose;
mod replica;
mod reply;
pub mod snapshot;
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
pub use failure::Failure;
pub use group::{Group, UpgradeError};
pub use groups::Groups;
pub use host::{Certified, Clock, Connector, Host, MonotonicClock};
pub use identity::{DataDir, DirectoryId, Identity, IdentityError};
pub use peer::peer_server;
pub use propose::{Committed, Pending, ProposeError};
pub use start::StartError;
pub use status::{GroupStatus, Leadership, Positions, Role, TransferError};
