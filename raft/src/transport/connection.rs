//! The connection to one peer, and single calls on it.

use super::body;
use super::client::within;
use super::envelope::{OTHER_NODE, PULSE_GROUP, PeerIdentity};
use crate::NodeId;
use crate::consensus::TransferReason;
use crate::consensus::rest::pulse::Pulse;
use crate::limits::{
    PEER_CONNECT_WITHIN, PEER_CONNECTION_WINDOW_BYTES, PEER_KEEP_ALIVE_EVERY,
    PEER_KEEP_ALIVE_WITHIN, PEER_MESSAGE_BYTES, PEER_STREAM_WINDOW_BYTES,
};
use crate::membership::catalog::GroupId;
use crate::membership::fencing::known_peers::LOST;
use crate::membership::peer_view::Miss;
use serde::{Serialize, de::DeserializeOwned};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::Instant;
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
    WallClock,
    TransferLeader,
    /// `Greet` on the wire.
    Gossip,
    Fetch,
    Catalog,
}

/// One peer's connection. It is re-established by the next request after a failure.
#[derive(Clone)]
pub(crate) struct Connection {
    pub(crate) to: NodeId,
    pub(crate) address: Arc<str>,
    pub(crate) sender: Arc<PeerIdentity>,
    channel: Channel,
    pub(crate) created_at: Instant,
    peer: Arc<Peer>,
}

/// The state of a peer that outlives a connection to it, and a change of its address.
#[derive(Default)]
struct Peer {
    /// True once the peer has said that it knew this node with another directory. Silence does not take that back.
    knew_other_directory: AtomicBool,
    /// Notified when the peer should get gossip before the next is due.
    gossip_now: Notify,
}

impl Connection {
    /// A connection to a peer, in place of the `former` one to it.
    pub(crate) fn new(
        sender: Arc<PeerIdentity>,
        to: NodeId,
        address: &str,
        channel: Channel,
        former: Option<&Connection>,
    ) -> Connection {
        Connection {
            to,
            address: address.into(),
            sender,
            channel,
            created_at: Instant::now(),
            peer: former.map_or_else(Arc::default, |former| Arc::clone(&former.peer)),
        }
    }

    /// Whether the peer would lead: the cheapest call that every version answers.
    pub(crate) async fn takes_lead(&self, timeout: Duration) -> Result<bool, Status> {
        self.call(Method::TakesLead, ANY_GROUP, &(), timeout).await
    }

    /// Whether the peer would lead this group, which it is about to be given for this reason.
    pub(crate) async fn takes_lead_of(
        &self,
        group: GroupId,
        reason: TransferReason,
        timeout: Duration,
    ) -> Result<bool, Status> {
        let tell = |it: &mut Envelope| it.is_chosen = reason == TransferReason::Chosen;
        let answer = self.send(Method::TakesLead, group, &(), tell, timeout);
        self.accept(answer.await)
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

    /// The time since 1970 on the peer's wall clock.
    pub(crate) async fn wall_clock(&self, timeout: Duration) -> Result<Duration, Status> {
        let call = self.call(Method::WallClock, ANY_GROUP, &(), timeout);
        call.await.map(Duration::from_micros)
    }

    /// Sends a pulse, and returns for each of its groups whether the peer confirms it.
    pub(crate) async fn pulse(
        &self,
        pulse: &Pulse,
        timeout: Duration,
    ) -> Result<Vec<bool>, Status> {
        let body = body::encode(pulse, SMALL_BYTES)?;
        let request = self.sender.envelope(self.to, PULSE_GROUP, 1, body);
        let exchange = async {
            let opened = self.client().append(futures::stream::iter([request])).await;
            let mut answers = opened?.into_inner();
            let answer = answers.message().await?;
            // Dropping a stream before its end would reset it.
            answers.message().await?;
            answer.ok_or_else(|| Status::aborted("a pulse got no answer"))
        };
        self.accept(within(timeout, Box::pin(exchange)).await)
    }

    /// Calls the peer. It succeeds only if each side accepts the other's directory.
    pub(crate) async fn call<A: DeserializeOwned>(
        &self,
        method: Method,
        group: GroupId,
        request: &impl Serialize,
        timeout: Duration,
    ) -> Result<A, Status> {
        self.accept(self.send(method, group, request, |_| (), timeout).await)
    }

    /// Decodes an answer, if it is this peer's.
    fn accept<A: DeserializeOwned>(&self, answer: Result<Envelope, Status>) -> Result<A, Status> {
        self.note_answer(&answer);
        let answer = answer?;
        self.sender.check_answer(&answer, self.to)?;
        body::decode(answer.version, &answer.body)
    }

    /// Calls the peer, and leaves it to the caller to check who answered. `tell` adds what goes with the request in its envelope.
    pub(crate) async fn send(
        &self,
        method: Method,
        group: GroupId,
        request: &impl Serialize,
        tell: impl FnOnce(&mut Envelope),
        timeout: Duration,
    ) -> Result<Envelope, Status> {
        let body = body::encode(request, SMALL_BYTES)?;
        let mut envelope = self.sender.envelope(self.to, group.number(), 0, body);
        tell(&mut envelope);
        within(timeout, Box::pin(self.exchange(method, envelope))).await
    }

    async fn exchange(&self, method: Method, envelope: Envelope) -> Result<Envelope, Status> {
        let mut client = self.client();
        let answer = match method {
            Method::Vote => client.vote(envelope).await,
            Method::PreVote => client.pre_vote(envelope).await,
            Method::TakesLead => client.takes_lead(envelope).await,
            Method::NewestRules => client.newest_rules(envelope).await,
            Method::WallClock => client.wall_clock(envelope).await,
            Method::TransferLeader => client.transfer_leader(envelope).await,
            Method::Gossip => client.greet(envelope).await,
            Method::Fetch => client.fetch(envelope).await,
            Method::Catalog => client.catalog(envelope).await,
        };
        Ok(answer?.into_inner())
    }

    /// Notes what any call shows of this node's directory. That cannot wait for the next gossip: votes depend on it.
    pub(crate) fn note_answer<T>(&self, answer: &Result<T, Status>) {
        let knew_other = match answer {
            Ok(_) => false,
            Err(status) if self.miss(status) == Miss::Refused => {
                status.code() == Code::PermissionDenied || status.message().contains(LOST)
            }
            Err(_) => return,
        };
        self.peer
            .knew_other_directory
            .store(knew_other, Ordering::Relaxed);
    }

    /// Why the peer gave no answer, judged by the status of the failed call.
    pub(crate) fn miss(&self, status: &Status) -> Miss {
        let code = status.code();
        // This founder was removed. A node that has a catalog may only be ahead of the peer.
        let was_removed = code == Code::PermissionDenied && self.sender.catalog.borrow().is_none();
        if code == Code::FailedPrecondition && status.message().starts_with(OTHER_NODE) {
            Miss::OtherNode
        } else if was_removed || matches!(code, Code::FailedPrecondition | Code::Unauthenticated) {
            Miss::Refused
        } else if matches!(code, Code::Unavailable | Code::Unknown) || is_from_transport(status) {
            Miss::Silent
        } else {
            Miss::Unusable
        }
    }

    pub(crate) fn knew_other_directory(&self) -> bool {
        self.peer.knew_other_directory.load(Ordering::Relaxed)
    }

    /// Sends the peer gossip now, or as soon as the exchange that is under way has ended.
    pub(crate) fn gossip_now(&self) {
        self.peer.gossip_now.notify_one();
    }

    /// Resolves after [`Connection::gossip_now`].
    pub(crate) async fn gossip_due(&self) {
        self.peer.gossip_now.notified().await;
    }

    pub(crate) fn client(&self) -> PeerServiceClient<Channel> {
        PeerServiceClient::new(self.channel.clone())
            .max_decoding_message_size(PEER_MESSAGE_BYTES)
            .max_encoding_message_size(PEER_MESSAGE_BYTES)
    }
}

/// True if nothing answered a call. Such a connection ends by itself, or by its keep-alive pings.
pub(crate) fn is_from_transport(status: &Status) -> bool {
    status.code() == Code::DeadlineExceeded || std::error::Error::source(status).is_some()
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
