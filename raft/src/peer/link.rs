//! The connection to one peer, and single calls on it.

use super::body;
use super::client::within;
use super::envelope::PeerIdentity;
use crate::NodeId;
use crate::catalog::GroupId;
use crate::known_peers::LOST;
use crate::limits::{
    PEER_CONNECT_WITHIN, PEER_CONNECTION_WINDOW_BYTES, PEER_KEEP_ALIVE_EVERY,
    PEER_KEEP_ALIVE_WITHIN, PEER_MESSAGE_BYTES, PEER_STREAM_WINDOW_BYTES,
};
use serde::{Serialize, de::DeserializeOwned};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU8, Ordering};
use std::time::Duration;
use tokio::sync::watch;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Status};
use weir_admission::{Rules, ShardId};
use weir_proto::peer::v1::Envelope;
use weir_proto::peer::v1::peer_service_client::PeerServiceClient;

/// Initial buffer size for small messages.
const SMALL_BYTES: usize = 64;

/// The group in whose name a node is asked about itself: one that every version has.
const ANY_GROUP: GroupId = GroupId::Shard(ShardId(0));

/// The calls of `peer.proto` that have one request and one answer.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Method {
    Vote,
    PreVote,
    TakesLead,
    NewestRules,
    TransferLeader,
    Greet,
    Fetch,
    Catalog,
}

/// One peer's connection. It is re-established by the next request after a failure.
#[derive(Clone)]
pub(crate) struct Link {
    pub(crate) to: NodeId,
    pub(super) address: Arc<str>,
    pub(super) sender: Arc<PeerIdentity>,
    channel: Channel,
    /// The peer's last known [`PeerState`].
    state: Arc<AtomicU8>,
    /// The peer has said that it knew this node with another directory. Silence does not take that back.
    knew_other_directory: Arc<AtomicBool>,
    /// Peers that refuse this node; shared by all links.
    refusing: watch::Sender<BTreeSet<NodeId>>,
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
    pub(super) fn new(
        sender: Arc<PeerIdentity>,
        to: NodeId,
        address: &str,
        channel: Channel,
        refusing: watch::Sender<BTreeSet<NodeId>>,
    ) -> Link {
        Link {
            to,
            address: address.into(),
            sender,
            channel,
            state: Arc::default(),
            knew_other_directory: Arc::default(),
            refusing,
        }
    }

    /// Whether the peer would lead: the cheapest call that every version answers.
    pub(crate) async fn takes_lead(&self, timeout: Duration) -> Result<bool, Status> {
        self.call(Method::TakesLead, ANY_GROUP, &(), timeout).await
    }

    /// The number of the newest rules that the peer allows without a catalog.
    pub(crate) async fn newest_rules(&self, timeout: Duration) -> Result<u32, Status> {
        match self
            .call(Method::NewestRules, ANY_GROUP, &(), timeout)
            .await
        {
            Err(status) if status.code() == Code::Unimplemented => Ok(Rules::V1.number()),
            answer => answer,
        }
    }

    /// Calls the peer. It succeeds only if each side accepts the other's directory.
    pub(crate) async fn call<A: DeserializeOwned>(
        &self,
        method: Method,
        group: GroupId,
        request: &impl Serialize,
        timeout: Duration,
    ) -> Result<A, Status> {
        let answer = self.send(method, group, request, timeout).await;
        self.heard(&answer);
        let answer = answer?;
        self.sender.check_answer(&answer, self.to)?;
        body::decode(answer.version, &answer.body)
    }

    /// Calls the peer, and leaves it to the caller to check who answered.
    pub(super) async fn send(
        &self,
        method: Method,
        group: GroupId,
        request: &impl Serialize,
        timeout: Duration,
    ) -> Result<Envelope, Status> {
        let body = body::encode(request, SMALL_BYTES)?;
        let envelope = self.sender.envelope(self.to, group.number(), 0, body);
        within(timeout, Box::pin(self.exchange(method, envelope))).await
    }

    async fn exchange(&self, method: Method, envelope: Envelope) -> Result<Envelope, Status> {
        let mut client = self.client();
        let answer = match method {
            Method::Vote => client.vote(envelope).await,
            Method::PreVote => client.pre_vote(envelope).await,
            Method::TakesLead => client.takes_lead(envelope).await,
            Method::NewestRules => client.newest_rules(envelope).await,
            Method::TransferLeader => client.transfer_leader(envelope).await,
            Method::Greet => client.greet(envelope).await,
            Method::Fetch => client.fetch(envelope).await,
            Method::Catalog => client.catalog(envelope).await,
        };
        Ok(answer?.into_inner())
    }

    /// Updates the peer's state after a call.
    pub(super) fn heard<T>(&self, answer: &Result<T, Status>) {
        let state = match answer.as_ref().map_err(Status::code) {
            Ok(_) => PeerState::Answers,
            Err(Code::FailedPrecondition | Code::Unauthenticated) => PeerState::Refuses,
            Err(Code::Unavailable | Code::DeadlineExceeded | Code::Unknown) => PeerState::Silent,
            // This founder was removed. A node that has a catalog may only be ahead of the peer.
            Err(Code::PermissionDenied) if self.sender.catalog.borrow().is_none() => {
                PeerState::Refuses
            }
            // Any other error proves that the peer is up.
            Err(_) => return,
        };
        let why = answer.as_ref().err().map_or("", Status::message);
        if state != PeerState::Silent {
            let was_removed = answer
                .as_ref()
                .is_err_and(|status| status.code() == Code::PermissionDenied);
            self.knew_other_directory
                .store(was_removed || why.contains(LOST), Ordering::Relaxed);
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

    pub(crate) fn knew_other_directory(&self) -> bool {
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

/// How a peer is dialled.
pub(crate) fn endpoint(address: &str) -> Result<Endpoint, tonic::transport::Error> {
    Ok(Endpoint::from_shared(format!("http://{address}"))?
        .connect_timeout(PEER_CONNECT_WITHIN)
        .tcp_nodelay(true)
        .http2_keep_alive_interval(PEER_KEEP_ALIVE_EVERY)
        .keep_alive_timeout(PEER_KEEP_ALIVE_WITHIN)
        .keep_alive_while_idle(true)
        .initial_stream_window_size(PEER_STREAM_WINDOW_BYTES)
        .initial_connection_window_size(PEER_CONNECTION_WINDOW_BYTES))
}
