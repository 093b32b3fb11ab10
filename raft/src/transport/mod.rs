//! The protocol between nodes.
//!
//! Each pair of nodes uses one HTTP/2 connection per direction. A group's replication session is one stream on it,
//! so HTTP/2 flow control limits each group separately: a group whose peer is slow does not block the others, and
//! ending a session ends its stream on both sides.

mod append;
pub(crate) mod body;
pub(crate) mod client;
mod closable;
mod coalesce;
pub(crate) mod connection;
mod connections;
pub(crate) mod contact_log;
pub(crate) mod envelope;
pub(crate) mod seam;
mod server;
mod service;
mod snapshot;
mod throttle;

pub(crate) use client::{ForcedPurge, PeerFactory};
pub(crate) use connection::{Connection, Method, endpoint};
pub(crate) use connections::Connections;
pub(crate) use envelope::{PeerIdentity, check_certificate};
pub use server::peer_server;
pub(crate) use service::PeerHandler;
