//! Connections to the peers.

use super::envelope::PeerIdentity;
use crate::known_peers::LOST;
use crate::limits::{
    PEER_CONNECT_WITHIN, PEER_CONNECTION_WINDOW_BYTES, PEER_KEEP_ALIVE_EVERY,
    PEER_KEEP_ALIVE_WITHIN, PEER_MESSAGE_BYTES, PEER_SNAPSHOTS_AT_ONCE, PEER_STREAM_WINDOW_BYTES,
};
use crate::{Connector, NodeId};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU8, Ordering};
use tokio::sync::{Semaphore, watch};
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Status};
use weir_proto::peer::v1::peer_service_client::PeerServiceClient;

/// One peer's connection. It is re-established by the next request after a failure.
#[derive(Clone)]
pub(crate) struct Link {
    pub(super) to: NodeId,
    pub(super) sender: PeerIdentity,
    channel: Channel,
    /// The peer's last known [`PeerState`].
    state: Arc<AtomicU8>,
    /// The peer has said that it knew this node with another directory. Silence does not take that back.
    knew_other_directory: Arc<AtomicBool>,
    /// Peers that refuse this node; shared by all links.
    refusing: Arc<watch::Sender<BTreeSet<NodeId>>>,
}

/// Whether a peer answers. Only changes are logged, not every failed call of every group.
#[derive(Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
enum PeerState {
    Answers = 0,
    /// It cannot be reached.
    Silent = 1,
    /// It refuses this node.
    Refuses = 2,
}

impl Link {
    /// Updates the peer's state after a call.
    pub(super) fn heard<T>(&self, answer: &Result<T, Status>) {
        let state = match answer.as_ref().map_err(Status::code) {
            Ok(_) => PeerState::Answers,
            Err(Code::FailedPrecondition) => PeerState::Refuses,
            Err(Code::Unavailable | Code::DeadlineExceeded | Code::Unknown) => PeerState::Silent,
            // Any other error proves that the peer is up.
            Err(_) => return,
        };
        let why = answer.as_ref().err().map_or("", Status::message);
        if state != PeerState::Silent {
            self.knew_other_directory
                .store(why.contains(LOST), Ordering::Relaxed);
        }
        let last = self.state.swap(state as u8, Ordering::Relaxed);
        if last == state as u8 {
            return;
        }
        match state {
            PeerState::Answers => tracing::info!(peer = %self.to, "a peer answers again"),
            PeerState::Silent => tracing::warn!(peer = %self.to, why, "a peer does not answer"),
            PeerState::Refuses => {
                tracing::error!(peer = %self.to, "a peer refuses this node: {why}")
            }
        }
        self.refusing.send_if_modified(|refusing| {
            // Read again: a concurrent call may have changed the state.
            if self.refuses() {
                refusing.insert(self.to)
            } else {
                refusing.remove(&self.to)
            }
        });
    }

    pub(super) fn knew_other_directory(&self) -> bool {
        self.knew_other_directory.load(Ordering::Relaxed)
    }

    fn refuses(&self) -> bool {
        self.state.load(Ordering::Relaxed) == PeerState::Refuses as u8
    }

    pub(super) fn client(&self) -> PeerServiceClient<Channel> {
        PeerServiceClient::new(self.channel.clone())
            .max_decoding_message_size(PEER_MESSAGE_BYTES)
            .max_encoding_message_size(PEER_MESSAGE_BYTES)
    }
}

/// The connections to all peers.
#[derive(Clone)]
pub(crate) struct Links {
    by_node: BTreeMap<NodeId, Link>,
    refusing: Arc<watch::Sender<BTreeSet<NodeId>>>,
    /// Permits to send snapshots.
    pub(super) snapshots: Arc<Semaphore>,
}

impl Links {
    /// Prepares the connections; nothing is dialled before the first request.
    pub(crate) fn new(
        sender: &PeerIdentity,
        peers: &BTreeMap<NodeId, String>,
        connector: &Connector,
    ) -> Result<Self, tonic::transport::Error> {
        let mut by_node = BTreeMap::new();
        let refusing = Arc::new(watch::Sender::default());
        for (&to, address) in peers {
            let channel = connector(endpoint(address)?, Some(to));
            by_node.insert(
                to,
                Link {
                    to,
                    sender: sender.clone(),
                    channel,
                    state: Arc::default(),
                    knew_other_directory: Arc::default(),
                    refusing: Arc::clone(&refusing),
                },
            );
        }
        Ok(Self {
            by_node,
            refusing,
            snapshots: Arc::new(Semaphore::new(PEER_SNAPSHOTS_AT_ONCE)),
        })
    }

    /// Peers that refuse this node, as a watch.
    pub(crate) fn refusing(&self) -> watch::Receiver<BTreeSet<NodeId>> {
        self.refusing.subscribe()
    }

    /// All peers.
    pub(crate) fn peers(&self) -> Vec<NodeId> {
        self.by_node.keys().copied().collect()
    }

    /// True if this node has no peers.
    pub(crate) fn is_empty(&self) -> bool {
        self.by_node.is_empty()
    }

    /// Checks that all peers have valid addresses.
    pub(crate) fn check(peers: &BTreeMap<NodeId, String>) -> Result<(), tonic::transport::Error> {
        peers
            .values()
            .try_for_each(|address| endpoint(address).map(drop))
    }

    pub(super) fn to(&self, node: NodeId) -> Option<&Link> {
        self.by_node.get(&node)
    }
}

fn endpoint(address: &str) -> Result<Endpoint, tonic::transport::Error> {
    Ok(Endpoint::from_shared(format!("http://{address}"))?
        .connect_timeout(PEER_CONNECT_WITHIN)
        .tcp_nodelay(true)
        .http2_keep_alive_interval(PEER_KEEP_ALIVE_EVERY)
        .keep_alive_timeout(PEER_KEEP_ALIVE_WITHIN)
        .keep_alive_while_idle(true)
        .initial_stream_window_size(PEER_STREAM_WINDOW_BYTES)
        .initial_connection_window_size(PEER_CONNECTION_WINDOW_BYTES))
}
