//! Wire formats and stored formats: everything that Weir sends or keeps as bytes.
//!
//! The rules in `weir-admission` know only valid values, and nothing of gRPC. This crate is the edge around them. Whatever
//! comes from a caller, a peer or a disk is checked here once, so that no later code needs to doubt a name or a cost.
//! Nodes and clients both use it, which keeps the two ends of each message in one place.
//!
//! # The forms of an ask
//!
//! 1. A client sends a message of [`v1`], the client API. It is generated from `schema/`, as is [`peer::v1`], the protocol
//!    between nodes. In a session many operations share one message, which [`frame`] writes and reads.
//! 2. [`call`] has the same request as a plain type that belongs to no transport. A node authorizes it in that form, and
//!    looks up the stored [`spelling`] of its names. The usual ask of a session skips this step.
//! 3. [`convert`] checks it, and makes it an operation of the rules. It does the same for the requests of operators.
//! 4. [`stored`] encodes the operation with others as a log entry, which each follower decodes.
//! 5. The outcome goes back through [`convert`] or [`frame`]. If there is none, the caller gets one of the errors in the
//!    table of [`error`].
//!
//! [`address`] and [`region`] have what else nodes and clients must agree on: how an address is written, and which node
//! of a region is a shard's branch. [`response`] says what a release may carry of a provider's response. [`money`] reads
//! and writes dollars. [`limits`] bounds every message and stored value. [`failover`] and [`weights`] are what a node decides for
//! the clients of routed calls. `operators` has the table of the operators' methods.
//!
//! # Compatibility
//!
//! Clients are upgraded long after nodes, and nodes one at a time, so each format meets programs of other versions. The
//! wire and the log deal with that in opposite ways. On the wire, a reader passes over the fields that it does not know,
//! so a new field must be safe to ignore, and unset must mean what was done before. In the log, a replica that ignored a
//! field would decide differently from the others. So a stored value names its format, a reader refuses one that it does
//! not know, and a writer uses a new one only when every voter can read it.

pub mod address;
pub mod call;
pub mod codec;
mod common;
pub mod convert;
pub mod error;
pub mod frame;
pub mod limits;
pub mod money;
mod name;
mod name_cache;
mod operators;
pub mod region;
pub mod response;
mod routing;
pub mod spelling;
pub mod stored;
pub mod waits;
#[cfg(feature = "zones")]
pub mod zones;

pub use routing::{failover, weights};

/// The header with which a unary call asks a node to forward it to the leader, instead of answering `NOT_LEADER`. Its value is `1`.
pub const FORWARD_HEADER: &str = "weir-forward";

/// The client API, generated from `schema/weir/v1`.
#[allow(
    missing_docs,
    unreachable_pub,
    clippy::all,
    clippy::pedantic,
    reason = "generated"
)]
pub mod v1 {
    tonic::include_proto!("weir.v1");
}

/// The protocol between nodes.
pub mod peer {
    /// Generated from `schema/weir/peer/v1`.
    #[allow(
        missing_docs,
        unreachable_pub,
        clippy::all,
        clippy::pedantic,
        reason = "generated"
    )]
    pub mod v1 {
        tonic::include_proto!("weir.peer.v1");
    }
}

/// The encoded descriptors of the whole schema, for gRPC reflection.
pub const FILE_DESCRIPTOR_SET: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/weir.binpb"));
