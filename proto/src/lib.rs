//! Wire formats and stored formats.
//!
//! [`v1`] is the client API and [`peer::v1`] the protocol between nodes, both generated from `schema/`. [`call`] has the
//! requests of workers and their answers without any transport, [`convert`]
//! checks all requests, [`error`] is the table of errors, [`frame`] writes and reads the frames of sessions, and
//! [`stored`] encodes what outlives a process.

pub mod address;
pub mod call;
mod codec;
pub mod convert;
pub mod error;
pub mod frame;
pub mod limits;
mod name;
mod name_cache;
pub mod region;
pub mod spelling;
pub mod stored;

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
