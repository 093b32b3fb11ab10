//! The protocol between nodes.
//!
//! Each pair of nodes uses one HTTP/2 connection per direction. A group's replication session is one stream on it,
//! so HTTP/2 flow control limits each group separately: a group whose peer is slow does not block the others, and
//! ending a session ends its stream on both sides.

mod append;
mod body;
mod client;
mod closable;
mod coalesce;
mod contact_log;
mod envelope;
mod greeting;
pub(crate) mod join;
mod link;
mod links;
pub(crate) mod seam;
mod server;
mod service;
mod snapshot;
mod throttle;

pub(crate) use client::{ForcedPurge, PeerFactory};
pub(crate) use envelope::{PeerIdentity, check_certificate};
pub(crate) use greeting::Greeter;
pub(crate) use link::{Link, Method, endpoint};
pub(crate) use links::Links;
pub use server::peer_server;
pub(crate) use service::PeerHandler;
