//! The server side of the peer protocol.

mod session;

use self::session::append_session;
use super::vote::VoteMessage;
use super::{Connection, Connections, body, check_certificate, snapshot};
use crate::consensus::Consensus;
use crate::consensus::rest::pulse;
use crate::limits::{CONTACT_WITHIN, PEER_MESSAGE_BYTES, PEER_SNAPSHOTS_AT_ONCE};
use crate::membership::catalog::{CatalogHandle, LogPosition};
use crate::membership::gossip::{Gossip, GossipResponse};
use crate::membership::join;
use crate::storage::disk::Room;
use crate::types::{TransferRequest, Vote, VoteRequest};
use crate::{FeatureLevel, Host, NodeId};
use futures::{Stream, StreamExt, stream};
use serde::de::DeserializeOwned;
use std::pin::Pin;
use std::sync::Arc;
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
    /// All groups, in order of their numbers.
    groups: Vec<Consensus>,
    snapshots: Semaphore,
    host: Host,
}

type Answer = Result<Response<Envelope>, Status>;
type Answers = Pin<Box<dyn Stream<Item = Result<Envelope, Status>> + Send>>;

impl PeerHandler {
    pub(crate) fn new(
        connections: Connections,
        gossip: Gossip,
        catalog: CatalogHandle,
        groups: Vec<Consensus>,
        host: Host,
    ) -> Self {
        let snapshots = Semaphore::new(PEER_SNAPSHOTS_AT_ONCE);
        Self {
            inner: Arc::new(Inner {
                connections,
                gossip,
                catalog,
                groups,
                snapshots,
                host,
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
        let space = group.gate().space().get();
        if let (Room::Exhausted, Some(fault)) = (space.room(), space.fault()) {
            return Err(Status::unavailable(format!("its disk {fault}")));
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

    /// Checks the first message of a stream, and finds its group.
    async fn open_stream(&self, first: &Envelope) -> Result<&Consensus, Status> {
        let group = self.group(first)?;
        self.await_vote_fences(first).await?;
        Ok(group)
    }

    /// Answers a pulse.
    fn pulse(&self, envelope: &Envelope) -> Result<Envelope, Status> {
        let Inner { groups, host, .. } = &*self.inner;
        // A pulse is checked like a message for group 0, which every node has.
        let group = 0;
        self.group(&Envelope {
            group,
            ..envelope.clone()
        })?;
        let pulse = body::decode(envelope.version, &envelope.body)?;
        let answer = pulse::answer(groups, &pulse, &host.random);
        self.answer(envelope, &answer).map(Response::into_inner)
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
        let (group, message) = self.open::<VoteMessage>(request)?;
        self.await_vote_fences(request.get_ref()).await?;
        let vote = message.into_request(group.vote());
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

/// The first message of a stream, and the rest.
async fn certified_stream(
    request: Request<Streaming<Envelope>>,
) -> Result<(Envelope, Streaming<Envelope>), Status> {
    let (_, extensions, mut rest) = request.into_parts();
    let first = rest.message().await?;
    let first = first.ok_or_else(|| Status::invalid_argument("the stream is empty"))?;
    check_certificate(&extensions, &first)?;
    Ok((first, rest))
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
        let answer = match group
            .refusal_at_rest()
            .filter(|_| vote.leadership_transfer_from.is_none())
        {
            Some(refusal) => refusal,
            None => {
                let (election, raft) = (group.election(), group.raft());
                let run = request.get_ref().run;
                (election.decide(vote.vote, run, raft.vote(vote)).await).map_err(stopped)?
            }
        };
        self.answer(request.get_ref(), &answer)
    }

    async fn pre_vote(&self, request: Request<Envelope>) -> Answer {
        let (group, vote) = self.open_vote(&request).await?;
        let mut answer = match group.refusal_at_rest() {
            Some(refusal) => refusal,
            None => group.raft().pre_vote(vote.clone()).await.map_err(stopped)?,
        };
        let run = request.get_ref().run;
        answer.vote_granted = answer.vote_granted && group.election().grant(&vote, run);
        self.answer(request.get_ref(), &answer)
    }

    async fn takes_lead(&self, request: Request<Envelope>) -> Answer {
        let (group, ()) = self.open(&request)?;
        let takes_lead = group.gate().accepts_leadership() && group.reaches_quorum();
        let (contact, term) = (group.contact(), group.metrics().current_term + 1);
        contact.forget_failed_choice(term, group.transfer_within());
        if takes_lead && request.get_ref().is_chosen {
            contact.choose(term);
        }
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
        let us = u64::try_from((self.inner.host.wall)().as_micros()).unwrap_or(u64::MAX);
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
        } else {
            group.election().back(NodeId(*transfer.to_node_id()));
        }
        // A task of its own, since the leader does not wait for slow disks.
        let answer = tokio::spawn(group.clone().obey_transfer(transfer)).await;
        let answer = answer.map_err(stopped)?.map_err(stopped)?;
        self.answer(request.get_ref(), &answer)
    }

    async fn greet(&self, request: Request<Envelope>) -> Answer {
        let envelope = certified(&request)?;
        let response = self.inner.gossip.respond(envelope)?;
        let mut answer = self.answer(envelope, &response)?;
        if matches!(response, GossipResponse::Member(_)) {
            self.inner.connections.tell(answer.get_mut());
        }
        Ok(answer)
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
        let (first, chunks) = certified_stream(request).await?;
        let group = self.open_stream(&first).await?;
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
