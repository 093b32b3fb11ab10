//! The protocol between nodes: gRPC on the peer port, as `peer.proto` defines it.
//!
//! Each pair of nodes uses one HTTP/2 connection per direction. A group's replication session is one stream on it,
//! so HTTP/2 flow control limits each group separately: a group whose peer is slow does not block the others, and
//! ending a session ends its stream on both sides.
//!
//! # Messages
//!
//! Every message is an [`envelope`] around a [`body`]. The body is one of openraft's or this crate's types, in bincode.
//! The envelope names the cluster, the sender, the receiver, the group and the sender's data directory. It is checked
//! before the body is decoded, on answers as on requests: an address may lead to another node than it did yesterday,
//! and an answer counts towards a quorum.
//!
//! # Sending
//!
//! [`Connections`] has one [`Connection`] per member, and gossip keeps their addresses current. [`client`] is the network
//! that openraft sees for one group and peer. It sends a [`vote`] or a transfer as one call, a [`snapshot`] in chunks, and
//! entries on an [`append`] stream. On that stream, [`coalesce`] merges the appends that no commit waits for, and
//! [`throttle`] slows those to a replica that is catching up after a move. Idle groups share one message in place of
//! their heartbeats, the [pulse](crate::consensus::rest).
//!
//! # Receiving
//!
//! [`service`] checks each message, finds its group, applies the vote fence and hands it to the core. Gossip, joins and
//! requests to the catalog go to `membership` instead.
//!
//! Every call has a deadline. Whether to ask again is up to its sender: openraft, gossip or the catalog.
//! A lost connection is dialled anew by the next call, and [`contact_log`] reports it once, not for every group.

mod append;
pub(crate) mod body;
pub(crate) mod client;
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
mod vote;

pub(crate) use client::{ForcedPurge, PeerFactory};
pub(crate) use connection::{Connection, Method, endpoint};
pub(crate) use connections::Connections;
pub(crate) use envelope::{PeerIdentity, check_certificate};
pub use server::peer_server;
pub(crate) use service::PeerHandler;
