//! The server side of the peer protocol.

use super::{Connection, Connections, append, body, check_certificate, snapshot};
use crate::consensus::Consensus;
use crate::host::WallClock;
use crate::limits::{CONTACT_WITHIN, PEER_MESSAGE_BYTES, PEER_SNAPSHOTS_AT_ONCE};
use crate::membership::catalog::{CatalogHandle, LogPosition};
use crate::membership::gossip::Gossip;
use crate::membership::join;
use crate::storage::disk::Room;
use crate::types::{AppendRequest, TransferRequest, Vote, VoteRequest};
use crate::{FeatureLevel, NodeId};
use futures::{Stream, StreamExt, stream};
use serde::de::DeserializeOwned;
use std::pin::Pin;
use std::sync::{Arc, Mutex, PoisonError};
use tokio::sync::Semaphore;
use tonic::{Request, Response, Status, Streaming};
use weir_proto::peer::v1::Envelope;
use weir_proto::peer::v1::peer_service_server::{PeerService, PeerServiceServer};

/// Initial buffer size for an answer.
const ANSWER_BYTES: usize = 64;

/// Serves peers for all groups of this node.
#[derive(Clone)]
pub(crate) struct PeerHandler {
    inner: Arc<Inner>,
}

struct Inner {
    connections: Connections,
    gossip: Gossip,
    catalog: CatalogHandle,
    /// In order of their numbers.
    groups: Vec<Consensus>,
    snapshots: Semaphore,
    wall: WallClock,
}

type Answer = Result<Response<Envelope>, Status>;
type Answers = Pin<Box<dyn Stream<Item = Result<Envelope, Status>> + Send>>;

impl PeerHandler {
    pub(crate) fn new(
        connections: Connections,
        gossip: Gossip,
        catalog: CatalogHandle,
        groups: Vec<Consensus>,
        wall: WallClock,
    ) -> Self {
        let snapshots = Semaphore::new(PEER_SNAPSHOTS_AT_ONCE);
        Self {
            inner: Arc::new(Inner {
                connections,
                gossip,
                catalog,
                groups,
                snapshots,
                wall,
            }),
        }
    }

    pub(crate) fn into_service(self) -> PeerServiceServer<impl PeerService> {
        PeerServiceServer::new(self)
            .max_decoding_message_size(PEER_MESSAGE_BYTES)
            .max_encoding_message_size(PEER_MESSAGE_BYTES)
    }

    /// Checks a message, and finds its group.
    fn group(&self, envelope: &Envelope) -> Result<&Consensus, Status> {
        self.inner.connections.me().check(envelope)?;
        let group = self.inner.groups.get(envelope.group as usize);
        let group = group.ok_or_else(|| {
            Status::not_found(format!("group {} is not on this node", envelope.group))
        })?;
        if group.gate().space().get().room() == Room::Exhausted {
            return Err(Status::unavailable("its disk is full"));
        }
        Ok(group)
    }

    /// Checks a call, and returns its group and body.
    fn open<T: DeserializeOwned>(
        &self,
        request: &Request<Envelope>,
    ) -> Result<(&Consensus, T), Status> {
        let envelope = certified(request)?;
        Ok((
            self.group(envelope)?,
            body::decode(envelope.version, &envelope.body)?,
        ))
    }

    /// Checks the first message of a stream, and returns it with the rest.
    async fn open_stream(
        &self,
        request: Request<Streaming<Envelope>>,
    ) -> Result<(Envelope, Streaming<Envelope>), Status> {
        let (_, extensions, mut rest) = request.into_parts();
        let first = rest
            .message()
            .await?
            .ok_or_else(|| Status::invalid_argument("the stream is empty"))?;
        check_certificate(&extensions, &first)?;
        self.group(&first)?;
        self.await_vote_fences(&first).await?;
        Ok((first, rest))
    }

    /// Checks a later message of a stream.
    fn check_next(&self, first: (u64, u32), next: &Envelope) -> Result<&Consensus, Status> {
        if (next.from, next.group) != first {
            return Err(Status::invalid_argument(
                "a stream has one sender and one group",
            ));
        }
        self.group(next)
    }

    /// Checks a request for a vote or a pre-vote.
    async fn open_vote(
        &self,
        request: &Request<Envelope>,
    ) -> Result<(&Consensus, VoteRequest), Status> {
        let (group, vote) = self.open::<VoteRequest>(request)?;
        self.await_vote_fences(request.get_ref()).await?;
        if LogPosition::at(vote.last_log_id) < group.vote_fence() {
            return Err(below_vote_fence());
        }
        Ok((group, vote))
    }

    /// In a cluster with a catalog, an empty node takes part in nothing before it has a copy: its id may have voted before.
    async fn await_vote_fences(&self, envelope: &Envelope) -> Result<(), Status> {
        let connections = &self.inner.connections;
        if envelope.cluster_tag == 0 || connections.peer_view().is_founded() {
            return Ok(());
        }
        if connections
            .all()
            .iter()
            .any(Connection::knew_other_directory)
        {
            return Err(Status::unavailable("this node has lost its data directory"));
        }
        connections.peer_view().announce();
        let arrived = tokio::time::timeout(CONTACT_WITHIN, connections.catalog().arrived()).await;
        arrived.map_err(|_| Status::unavailable("this node is not a member yet"))
    }

    fn answer<T: serde::Serialize>(&self, request: &Envelope, value: &T) -> Answer {
        let body = body::encode(value, ANSWER_BYTES)?;
        Ok(Response::new(self.inner.connections.me().envelope(
            NodeId(request.from),
            request.group,
            0,
            body,
        )))
    }
}

fn certified(request: &Request<Envelope>) -> Result<&Envelope, Status> {
    check_certificate(request.extensions(), request.get_ref())?;
    Ok(request.get_ref())
}

/// Refuses a leader from before the group's [`VoteFence`](crate::catalog::VoteFence).
fn check_leader(group: &Consensus, vote: &Vote) -> Result<(), Status> {
    if vote.leader_id.term < group.vote_fence().term {
        return Err(below_vote_fence());
    }
    Ok(())
}

fn below_vote_fence() -> Status {
    Status::out_of_range("the group has moved since the sender's log ends")
}

/// The group's core has ended: it is being replaced, or the process exits soon.
fn stopped(error: impl std::fmt::Display) -> Status {
    Status::unavailable(format!("group stopped: {error}"))
}

#[tonic::async_trait]
impl PeerService for PeerHandler {
    async fn vote(&self, request: Request<Envelope>) -> Answer {
        let (group, vote) = self.open_vote(&request).await?;
        let answer = group.raft().vote(vote).await.map_err(stopped)?;
        self.answer(request.get_ref(), &answer)
    }

    async fn pre_vote(&self, request: Request<Envelope>) -> Answer {
        let (group, vote) = self.open_vote(&request).await?;
        let answer = group.raft().pre_vote(vote).await.map_err(stopped)?;
        self.answer(request.get_ref(), &answer)
    }

    async fn takes_lead(&self, request: Request<Envelope>) -> Answer {
        let (group, ()) = self.open(&request)?;
        let takes_lead = group.gate().accepts_leadership() && group.reaches_quorum();
        self.answer(request.get_ref(), &takes_lead)
    }

    async fn newest_rules(&self, request: Request<Envelope>) -> Answer {
        let (group, ()) = self.open(&request)?;
        let level = group
            .config()
            .feature_level_max
            .min(FeatureLevel::REPLY_WINDOWS);
        self.answer(request.get_ref(), &level.rules().number())
    }

    async fn wall_clock(&self, request: Request<Envelope>) -> Answer {
        let (_, ()) = self.open(&request)?;
        let us = u64::try_from((self.inner.wall)().as_micros()).unwrap_or(u64::MAX);
        self.answer(request.get_ref(), &us)
    }

    async fn transfer_leader(&self, request: Request<Envelope>) -> Answer {
        let (group, transfer) = self.open::<TransferRequest>(&request)?;
        check_leader(group, transfer.from_leader())?;
        group
            .contact()
            .transfer_begins(transfer.from_leader().leader_id.term);
        if *transfer.to_node_id() == group.node().0 {
            if !group.gate().accepts_leadership() {
                return Err(Status::unavailable("this node accepts no leadership"));
            }
            group.contact().handed_over(NodeId(request.get_ref().from));
        }
        let answer = group
            .raft()
            .handle_transfer_leader(transfer)
            .await
            .map_err(stopped)?;
        self.answer(request.get_ref(), &answer)
    }

    async fn greet(&self, request: Request<Envelope>) -> Answer {
        let envelope = certified(&request)?;
        self.answer(envelope, &self.inner.gossip.respond(envelope)?)
    }

    async fn fetch(&self, request: Request<Envelope>) -> Answer {
        let (_, known) = self.open::<u64>(&request)?;
        let newer = self
            .inner
            .catalog
            .get()
            .filter(|catalog| catalog.version > known);
        self.answer(request.get_ref(), &newer.as_deref())
    }

    async fn catalog(&self, request: Request<Envelope>) -> Answer {
        let (_, asked) = self.open(&request)?;
        self.answer(request.get_ref(), &self.inner.catalog.answer(asked).await)
    }

    async fn join(&self, request: Request<Envelope>) -> Answer {
        let envelope = certified(&request)?;
        let catalog =
            join::respond(self.inner.connections.me(), &self.inner.catalog, envelope).await?;
        self.answer(envelope, &catalog)
    }

    type AppendStream = Answers;

    async fn append(
        &self,
        request: Request<Streaming<Envelope>>,
    ) -> Result<Response<Self::AppendStream>, Status> {
        let session = append_session(self.clone(), request);
        let answers = stream::once(session).map(|session| match session {
            Ok(answers) => answers,
            Err(status) => stream::iter([Err(status)]).boxed(),
        });
        Ok(Response::new(answers.flatten().boxed()))
    }

    async fn snapshot(
        &self,
        request: Request<Streaming<Envelope>>,
    ) -> Result<Response<Envelope>, Status> {
        let (first, chunks) = self.open_stream(request).await?;
        let group = self.group(&first)?;
        let _room = self.inner.snapshots.acquire().await.map_err(stopped)?;
        let check = |chunk: &Envelope| self.check_next((first.from, first.group), chunk).map(drop);
        let (vote, snapshot) = snapshot::receive(&first, chunks, check).await?;
        check_leader(group, &vote)?;
        let answer = group
            .raft()
            .install_full_snapshot(vote, snapshot)
            .await
            .map_err(stopped)?;
        self.answer(&first, &answer)
    }
}

/// Runs one replication session. The first envelope names the group.
async fn append_session(
    handler: PeerHandler,
    request: Request<Streaming<Envelope>>,
) -> Result<Answers, Status> {
    let (first, requests) = handler.open_stream(request).await?;
    let (raft, from, id) = (
        handler.group(&first)?.raft(),
        NodeId(first.from),
        first.group,
    );
    let refused = Refused::default();
    let appends = appends(handler.clone(), first, requests, refused.clone());
    let answers = raft
        .stream_append(appends)
        .enumerate()
        .map(move |(number, answer)| {
            let answer = answer.map_err(stopped)?;
            let body = body::encode(&answer, ANSWER_BYTES)?;
            Ok(handler
                .inner
                .connections
                .me()
                .envelope(from, id, number as u64 + 1, body))
        });
    let end = stream::iter([()]).filter_map(move |()| std::future::ready(refused.take().map(Err)));
    Ok(answers.chain(end).boxed())
}

/// The requests of a session, up to the first invalid one.
fn appends(
    handler: PeerHandler,
    first: Envelope,
    rest: Streaming<Envelope>,
    refused: Refused,
) -> impl Stream<Item = AppendRequest> + Send + 'static {
    let session = (first.from, first.group);
    stream::iter([Ok(first)])
        .chain(rest)
        .enumerate()
        .map(move |(number, envelope)| {
            let envelope = envelope?;
            let group = handler.check_next(session, &envelope)?;
            if envelope.sequence != number as u64 + 1 {
                return Err(Status::invalid_argument("out of order"));
            }
            let request = body::decode(envelope.version, &envelope.body)?;
            append::check(&request)?;
            check_leader(group, &request.vote)?;
            group.contact().heard();
            Ok(request)
        })
        .scan((), move |(), request| {
            let request = match request {
                Ok(request) => Some(request),
                Err(status) => {
                    refused.set(status);
                    None
                }
            };
            std::future::ready(request)
        })
}

/// Why a session was ended before its requests ended.
#[derive(Clone, Default)]
struct Refused {
    status: Arc<Mutex<Option<Status>>>,
}

impl Refused {
    fn set(&self, status: Status) {
        *self.status.lock().unwrap_or_else(PoisonError::into_inner) = Some(status);
    }

    fn take(&self) -> Option<Status> {
        self.status
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .take()
    }
}
