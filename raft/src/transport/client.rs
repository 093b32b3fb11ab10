//! openraft's network client for one group and peer.

use super::append;
use super::body;
use super::snapshot;
use super::throttle::throttled;
use super::vote::VoteMessage;
use super::{Connection, Connections, Method};
use crate::NodeId;
use crate::consensus::election::Election;
use crate::limits::{
    ANSWER_ROUND_TRIPS, CONTACT_WITHIN, PEER_CONNECT_WITHIN, PEER_RETRY_AFTER,
    PEER_SNAPSHOT_WITHIN, PEER_SNAPSHOTS_AT_ONCE, VOTE_WITHIN,
};
use crate::membership::catalog::GroupId;
use crate::types::{
    AppendRequest, AppendResult, RpcError, Snapshot, SnapshotResponse, StreamingError,
    TransferRequest, TransferResponse, TypeConfig, Vote, VoteRequest, VoteResponse,
};
use bytes::Bytes;
use futures::{Stream, StreamExt};
use openraft::base::{BoxFuture, BoxStream};
use openraft::errors::{ReplicationClosed, Unreachable};
use openraft::network::{
    Backoff, NetBackoff, NetSnapshot, NetStreamAppend, NetTransferLeader, NetVote, RPCOption,
};
use openraft::{BasicNode, OptionalSend, RaftNetworkFactory};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::Instant;
use tonic::{Code, Status};

/// The released name of this module in log filters.
const LOG: &str = "weir_raft::peer::client";

/// The index up to which the log will be purged even if a peer lacks those entries. Sessions with such peers end;
/// openraft then purges and sends them a snapshot.
#[derive(Clone, Debug, Default)]
pub(crate) struct ForcedPurge {
    below: Arc<AtomicU64>,
}

impl ForcedPurge {
    /// Ends sessions with peers that have not stored everything up to `index`; 0 ends none.
    pub(crate) fn set(&self, index: u64) {
        self.below.store(index, Ordering::Relaxed);
    }

    pub(crate) fn overtakes(&self, stored: u64) -> bool {
        stored < self.below.load(Ordering::Relaxed)
    }
}

/// Creates one group's clients for its peers.
pub(crate) struct PeerFactory {
    connections: Connections,
    group: GroupId,
    answer_within: Duration,
    forced_purge: ForcedPurge,
}

impl PeerFactory {
    /// `answer_within` limits how long a peer may leave an append unanswered.
    pub(crate) fn new(
        connections: Connections,
        group: GroupId,
        answer_within: Duration,
        forced_purge: ForcedPurge,
    ) -> Self {
        Self {
            connections,
            group,
            answer_within,
            forced_purge,
        }
    }

    fn client(&self, target: u64, forced_purge: ForcedPurge) -> PeerClient {
        let peer = NodeId(target);
        PeerClient::new(
            &self.connections,
            self.group,
            peer,
            self.answer_within,
            forced_purge,
        )
    }
}

impl RaftNetworkFactory<TypeConfig> for PeerFactory {
    type Network = PeerClient;

    async fn new_client(&mut self, target: u64, _node: &BasicNode) -> PeerClient {
        self.client(target, self.forced_purge.clone())
    }

    async fn new_heartbeat_client(&mut self, target: u64, _node: &BasicNode) -> PeerClient {
        // Heartbeats continue for a peer whose replication has ended.
        PeerClient {
            sends_heartbeats: true,
            ..self.client(target, ForcedPurge::default())
        }
    }
}

/// One group's client for one peer.
pub(crate) struct PeerClient {
    /// Asked at each call, since the address may change.
    connections: Connections,
    election: Election,
    to: NodeId,
    group: GroupId,
    answer_within: Duration,
    forced_purge: ForcedPurge,
    /// Why a snapshot was last not sent.
    snapshot_failure: Option<Code>,
    /// Taken before openraft reads the snapshot again.
    permit: Option<OwnedSemaphorePermit>,
    sends_heartbeats: bool,
}

/// Wraps a failed call in an error after which openraft backs off.
pub(crate) fn unreachable(status: &Status) -> RpcError {
    RpcError::Unreachable(Unreachable::new(status))
}

/// Runs a call with a timeout.
pub(crate) async fn within<T>(
    deadline: Duration,
    call: impl Future<Output = Result<T, Status>>,
) -> Result<T, Status> {
    match tokio::time::timeout(deadline, call).await {
        Ok(result) => result,
        Err(_) => Err(Status::deadline_exceeded("no answer from the peer in time")),
    }
}

/// Leaves out the answer to a heartbeat if it comes after `late_at`. openraft would count it, but sends no other heartbeat
/// meanwhile. Over slow links its leader would thus lack a lease most of the time, and yet never be replaced by a voter with
/// quicker ones.
fn unless_late<'s, T: Send + 's>(answers: BoxStream<'s, T>, late_at: Instant) -> BoxStream<'s, T> {
    Box::pin(answers.filter(move |_| std::future::ready(Instant::now() <= late_at)))
}

impl PeerClient {
    fn new(
        connections: &Connections,
        group: GroupId,
        to: NodeId,
        answer_within: Duration,
        forced_purge: ForcedPurge,
    ) -> Self {
        Self {
            connections: connections.clone(),
            election: connections.election(group),
            to,
            group,
            answer_within,
            forced_purge,
            snapshot_failure: None,
            permit: None,
            sends_heartbeats: false,
        }
    }

    async fn send_snapshot(
        &self,
        vote: Vote,
        snapshot: Snapshot,
    ) -> Result<SnapshotResponse, Status> {
        // A peer that has lost its directory must get no state. Its answer would be refused too late: with a second
        // such peer it could go on from the snapshot.
        let connection = self.contact().await?;
        let throttle = self.connections.throttle(self.group, self.to);
        let bytes = snapshot.snapshot.len() * PEER_SNAPSHOTS_AT_ONCE;
        let slower = throttle
            .as_ref()
            .map_or(Duration::ZERO, |throttle| throttle.time_for(bytes));
        let chunks = snapshot::chunks(&connection, self.group.number(), vote, snapshot)?;
        let chunks = throttled(chunks, throttle, |chunk| chunk.body.len());
        let mut client = connection.client();
        let answer = within(PEER_SNAPSHOT_WITHIN + slower, client.snapshot(chunks))
            .await?
            .into_inner();
        connection.sender.check_answer(&answer, connection.to)?;
        body::decode(answer.version, &answer.body)
    }

    /// Logs why a snapshot was not sent, which openraft does not. It tries again with the same client, and the same
    /// reason is not logged twice.
    fn snapshot_failed(&mut self, status: &Status) {
        if self.snapshot_failure.replace(status.code()) != Some(status.code()) {
            tracing::warn!(
                target: LOG,
                shard = self.group.shard(),
                peer = self.to.0,
                why = status.message(),
                "a snapshot could not be sent; tried again when the peer answers"
            );
        }
    }

    /// Waits until the peer answers and accepts this node. openraft tries a failed snapshot again after a short backoff,
    /// and for each try reads all of it while the shard stands still.
    async fn until_it_answers(&self) {
        loop {
            tokio::time::sleep(PEER_RETRY_AFTER).await;
            if self.contact().await.is_ok() {
                return;
            }
        }
    }

    /// Succeeds if each side accepts the other's directory.
    async fn contact(&self) -> Result<Connection, Status> {
        let connection = self.connections.to(self.to)?;
        connection.takes_lead(CONTACT_WITHIN).await?;
        Ok(connection)
    }

    /// The time for an answer that needs no sync: the `configured` one, or more on slow links.
    fn allow(&self, configured: Duration) -> Duration {
        configured.max(ANSWER_ROUND_TRIPS * self.election.round_trip())
    }

    async fn call<A: DeserializeOwned>(
        &self,
        method: Method,
        request: &impl Serialize,
        within: Duration,
    ) -> Result<A, RpcError> {
        let connection = self
            .connections
            .to(self.to)
            .map_err(|status| unreachable(&status))?;
        let answer = connection.call(method, self.group, request, within).await;
        answer.map_err(|status| unreachable(&status))
    }
}

impl NetStreamAppend<TypeConfig> for PeerClient {
    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        option: RPCOption,
    ) -> BoxFuture<'s, Result<BoxStream<'s, Result<AppendResult, RpcError>>, RpcError>>
    where
        S: Stream<Item = AppendRequest> + OptionalSend + Unpin + 'static,
    {
        let session = append::Session {
            group: self.group.number(),
            // openraft allows less than a heartbeat, which is less than a round trip between regions.
            open_within: self.allow(option.soft_ttl().max(PEER_CONNECT_WITHIN)),
            // A follower stores a new leader's vote before its first entry.
            answer_within: self.answer_within + self.election.step(),
            forced_purge: self.forced_purge.clone(),
        };
        Box::pin(async move {
            // Entries keep a follower from campaigning just as heartbeats do.
            if !self.connections.rest(self.group).allows_heartbeat()
                && !self.election.is_under_way()
            {
                return Err(unreachable(&Status::unavailable("no quorum answers")));
            }
            let connection = self.connections.to(self.to);
            let connection = connection.map_err(|status| unreachable(&status))?;
            let input = throttled(
                input,
                self.connections.throttle(self.group, self.to),
                append::backlog_bytes,
            );
            let late_at = Instant::now() + self.allow(option.hard_ttl());
            let answers = append::run(connection, session, input).await?;
            Ok(if self.sends_heartbeats {
                unless_late(answers, late_at)
            } else {
                answers
            })
        })
    }
}

impl NetVote<TypeConfig> for PeerClient {
    async fn vote(
        &mut self,
        request: VoteRequest,
        option: RPCOption,
    ) -> Result<VoteResponse, RpcError> {
        let within = option.soft_ttl().max(VOTE_WITHIN);
        let (vote, message) = (request.vote, VoteMessage::from(request));
        let answer: VoteResponse = self.call(Method::Vote, &message, within).await?;
        if !answer.vote_granted {
            self.election.refused(vote, self.to);
        }
        Ok(answer)
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest,
        option: RPCOption,
    ) -> Result<VoteResponse, RpcError> {
        // A refusal that names the earliest vote teaches the core nothing, whereas it would log an error.
        let refusal = VoteResponse::new(Vote::new(0, self.to.0), None, false);
        let Some(_asking) = self.election.ask(&request, self.to) else {
            return Ok(refusal);
        };
        // The link may have turned slow together with the loss of the leader, and not be measured yet.
        let within = self.allow(option.soft_ttl().max(CONTACT_WITHIN));
        let message = VoteMessage::from(request);
        let mut answer: VoteResponse = self.call(Method::PreVote, &message, within).await?;
        // This node may have given way to another candidate meanwhile.
        answer.vote_granted &= !self.election.is_under_way();
        Ok(answer)
    }
}

impl NetTransferLeader<TypeConfig> for PeerClient {
    async fn transfer_leader(
        &mut self,
        order: TransferRequest,
        option: RPCOption,
    ) -> Result<TransferResponse, RpcError> {
        self.call(
            Method::TransferLeader,
            &order,
            self.allow(option.soft_ttl()),
        )
        .await
    }
}

impl NetSnapshot<TypeConfig> for PeerClient {
    type SnapshotData = Bytes;

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse, StreamingError> {
        let sending = async {
            let free = || self.connections.snapshots().try_acquire_owned().ok();
            let sent = match self.permit.take().or_else(free) {
                Some(_permit) => {
                    let sent = self.send_snapshot(vote, snapshot).await;
                    sent.inspect_err(|status| self.snapshot_failed(status))
                }
                None => {
                    // Frees its memory while it waits.
                    drop(snapshot);
                    Err(Status::unavailable("other snapshots are sent first"))
                }
            };
            if sent.is_err() {
                self.until_it_answers().await;
                self.permit = self.connections.snapshots().acquire_owned().await.ok();
            }
            sent
        };
        tokio::select! {
            sent = sending => sent.map_err(|status: Status| {
                StreamingError::Unreachable(Unreachable::new(&status))
            }),
            closed = cancel => Err(StreamingError::Closed(closed)),
        }
    }
}

impl NetBackoff<TypeConfig> for PeerClient {
    fn backoff(&self) -> Option<Backoff> {
        Some(Backoff::new(std::iter::repeat(PEER_RETRY_AFTER)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::membership::catalog::CatalogCopy;
    use crate::transport::PeerIdentity;
    use crate::types::SnapshotMeta;
    use crate::{Host, Identity};
    use futures::poll;
    use std::future::pending;
    use std::sync::atomic::AtomicUsize;
    use tracing::span::{Attributes, Id, Record};
    use tracing::{Event, Metadata, Subscriber};

    /// Counts log lines.
    struct Lines(Arc<AtomicUsize>);

    impl Subscriber for Lines {
        fn enabled(&self, _: &Metadata<'_>) -> bool {
            true
        }
        fn new_span(&self, _: &Attributes<'_>) -> Id {
            Id::from_u64(1)
        }
        fn record(&self, _: &Id, _: &Record<'_>) {}
        fn record_follows_from(&self, _: &Id, _: &Id) {}
        fn event(&self, _: &Event<'_>) {
            self.0.fetch_add(1, Ordering::Relaxed);
        }
        fn enter(&self, _: &Id) {}
        fn exit(&self, _: &Id) {}
    }

    fn connections() -> Connections {
        let identity = Identity {
            cluster_id: String::new(),
            node: NodeId(1),
            shards: 1,
        };
        let catalog = CatalogCopy::new(Host::real(), "".into(), identity, None);
        let connections = Connections::new(PeerIdentity::seam(), catalog, Host::real().connector);
        connections.set(NodeId(2), "127.0.0.1:1");
        connections
    }

    fn client(connections: &Connections, peer: u64) -> PeerClient {
        let purge = ForcedPurge::default();
        PeerClient::new(
            connections,
            GroupId::from_number(1),
            NodeId(peer),
            CONTACT_WITHIN,
            purge,
        )
    }

    async fn send(client: &mut PeerClient, state: Bytes) -> Result<(), StreamingError> {
        let snapshot = Snapshot {
            meta: SnapshotMeta::default(),
            snapshot: state,
        };
        let option = RPCOption::new(PEER_SNAPSHOT_WITHIN);
        let sending = client.full_snapshot(Vote::new_committed(1, 1), snapshot, pending(), option);
        sending.await.map(drop)
    }

    #[tokio::test]
    async fn the_reason_for_a_failed_snapshot_is_logged_once() {
        let lines = Arc::new(AtomicUsize::new(0));
        let _scope = tracing::subscriber::set_default(Lines(Arc::clone(&lines)));
        // Node 3 has no address, so sending fails at once.
        let mut client = client(&connections(), 3);
        for _attempt in 0..3 {
            let sending = Box::pin(send(&mut client, Bytes::new()));
            assert!(poll!(sending).is_pending(), "it waits for the peer");
            assert_eq!(lines.load(Ordering::Relaxed), 1);
        }
    }

    #[tokio::test]
    async fn snapshots_that_wait_for_others_take_no_memory() {
        let connections = connections();
        let mut under_way = Vec::new();
        for number in 1..=PEER_SNAPSHOTS_AT_ONCE + 2 {
            let state = Bytes::from(vec![1; 9]);
            let (mut client, sent) = (client(&connections, 2), state.clone());
            let mut sending = Box::pin(async move { send(&mut client, sent).await });
            assert!(poll!(&mut sending).is_pending());
            assert_eq!(state.is_unique(), number > PEER_SNAPSHOTS_AT_ONCE);
            under_way.push(sending);
        }
    }
}
