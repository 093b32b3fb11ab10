//! Replication for Weir: many Raft groups on each node, the catalog that says where they are, and the clock that they
//! stamp their entries with.
//!
//! A cap holds only if one party decides on every call that counts against it, and if that party forgets nothing when a
//! machine dies. [`weir_admission`] makes the decisions, as a pure state machine. This crate runs that state machine on
//! several nodes, so that a decision is on the disks of a majority before anybody hears of it.
//!
//! The Raft algorithm itself comes from [openraft](https://docs.rs/openraft): elections, log replication and joint
//! consensus. This crate is everything that openraft leaves to its user, namely storage, network and state machine, and
//! everything that it takes to run hundreds of groups whose members change. Its API hides openraft, except for the
//! aliases in [`types`] that the log's tests and tools need.
//!
//! # Groups and shards
//!
//! Targets are hashed to a fixed number of *shards*. Each shard is one Raft group, with its own leader, log and
//! [`State`](weir_admission::State). No rule spans two shards, so the groups never wait for each other. One more group,
//! *group 0*, replicates the [`catalog`]: the members of the cluster, and which of them have a replica of which shard.
//!
//! ```text
//!                  node 1        node 2        node 3        node 4
//!    group 0       leader        follower      follower      -
//!    shard 0       follower      leader        -             follower
//!    shard 1       -             follower      follower      leader
//! ```
//!
//! A node starts all of this with [`Groups::start`], from a [`Config`] and a [`Host`]. It then has a [`Group`] for every
//! shard. Where it has no replica, that handle has an empty state and knows only who leads, which is enough to redirect
//! a caller. The groups of a node share one log on disk and one connection to each peer.
//!
//! # The life of an entry
//!
//! 1. The node collects operations into a batch and calls [`Group::submit`] on the shard's leader. Any other node
//!    answers [`ProposeError::NotLeader`].
//! 2. The leader stamps the batch with cluster time and encodes it once. Its own log and all followers get these bytes.
//! 3. The log's writer gathers what all groups of the node have queued into one write and one `fdatasync`. Meanwhile the
//!    entry travels to the followers, which do the same.
//! 4. Once a majority has it on disk, the entry is committed. Every replica applies it to its state, and since the rules
//!    are deterministic, all arrive at the same bytes.
//! 5. On the leader, the [`Pending`] that `submit` returned resolves to [`Committed`], with one outcome per operation.
//!
//! This crate decides nothing about the operations that it carries. It writes four kinds of its own: the random seed of a
//! new shard, the switch to newer rules, calendars for fixed windows, and ticks while slots are held.
//!
//! Every [`ProposeError`] but one means that nothing happened. The exception is [`ProposeError::Unknown`]: the entry may
//! have reached a log, and a later leader may still commit it. Callers repeat the operation then, and the rules
//! recognise a repeated ask by its ids.
//!
//! [`Group::read`] is linearizable: the leader confirms with a quorum that it still leads, and relies on no clock.
//! [`Group::peek`] reads the local replica, which may be stale.
//!
//! # Cluster time
//!
//! Rate limits are about time, but replicas that read their own clocks would disagree. So time is data: the leader
//! writes it into each entry, and the rules read no clock. A new leader continues from the last stamp in the log and
//! adds what its monotonic clock has measured since it applied that entry. Cluster time therefore never goes back and
//! never runs faster than real time, whatever wall clocks do. It may lose a moment in an election. That is the safe
//! direction, because use then counts for longer than it has to.
//!
//! Fixed windows also need the date. The leader takes the median of the voters' wall clocks, and proposes it in a calendar.
//!
//! # Elections and leaders
//!
//! Groups use pre-vote, so that a node which returns does not unseat a working leader. The catalog names a preferred
//! leader for each shard, to spread the load, and after a failover the lead moves back there once that node has caught
//! up. A node that is [stopping](Groups::hand_over), is [drained](Groups::drain) or has a full disk hands its groups
//! over and does not campaign.
//!
//! # Snapshots
//!
//! Each replica takes snapshots on its own, when enough entries or bytes have piled up. The log is purged only behind a
//! snapshot that has been read back from the disk, and a tail is kept for followers that were briefly away. A follower
//! that needs more than the tail gets the snapshot.
//!
//! # Membership
//!
//! The catalog is one small value, and any node changes it by compare-and-set through group 0
//! ([`CatalogHandle::update`](catalog::CatalogHandle::update)). Adding or removing a node edits only that value.
//! Background tasks then move replicas, a few at a time, until the groups are where the catalog wants them.
//!
//! Every node keeps a durable copy of the catalog and serves from it, so shards go on deciding and electing while group 0
//! has no quorum. What must spread without any quorum travels by gossip: who is up, who leads, who has a new address,
//! and that there is a newer catalog.
//!
//! Raft assumes that a voter never forgets its vote or its log. Real nodes lose their disks, start from old copies, and
//! delete replicas that have moved away. Every message therefore says which data directory it comes from and how much
//! that has written, and peers keep a node that has forgotten something out of every quorum.
//!
//! # Upgrades
//!
//! Replicas agree only if they apply each entry under the same rules, so a new program cannot simply begin to use new
//! ones. It keeps the old rules and formats until the cluster's [`FeatureLevel`] is [raised](Groups::raise_level), which
//! needs every member and not only a quorum. Each shard then switches by an entry of its log. Before the raise any node
//! can be rolled back; after it, an older program neither joins nor starts.
//!
//! # Failures
//!
//! A node that cannot be sure of what it has stored must not go on. When a write or sync of the log fails, or a group's
//! core dies, [`Groups::failed`] resolves and the process has to exit. The other replicas carry on, and the next start
//! recovers from what is really on disk. If a majority is lost for good, [`backup`] builds a new cluster from a backup
//! and from the directories that are left.
//!
//! # Finding your way
//!
//! | folder | what it does |
//! |---|---|
//! | `groups/` | starts and stops everything on one node; [`Groups`] |
//! | `shard/` | one shard's replica: proposing, applying, cluster time, snapshots; [`Group`] |
//! | `consensus/` | one openraft core, whatever it replicates: who leads, transfers, failover |
//! | `membership/` | the catalog, founding, joining, gossip, placement, fencing, feature levels |
//! | `transport/` | the protocol between nodes |
//! | `storage/` | the data directory: identity, log, snapshots |
//! | `host/` | the disk, clocks, randomness, threads and network, real or simulated |
//! | `backup/` | backups, restoring and recovering |
//!
//! Each folder opens with a comment like this one. [`limits`] has every bound and timeout, with its reason. To follow an
//! entry through the code, begin at `Group::submit` in `shard/mod.rs`.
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
mod peak;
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
    pub use crate::shard::seam::{
        ask_for_votes, current_vote, durable_vote, is_resting, purge_log, take_snapshot,
    };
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
pub use groups::Health;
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
