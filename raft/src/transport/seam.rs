//! Entry points for the fuzz targets: bytes from peers.

use super::envelope::{BODY_VERSION, PeerIdentity};
use super::snapshot::{Header, receive};
use super::vote::VoteMessage;
use super::{append, body};
use crate::NodeId;
use crate::consensus::rest::pulse::Pulse;
use crate::membership::catalog;
use crate::membership::gossip::{GossipMessage, GossipResponse};
use crate::membership::join::JoinRequest;
use crate::types::{
    AppendAnswer, AppendRequest, Batch, Entry, LogId, Payload, SnapshotMeta, SnapshotResponse,
    StoredMembership, TransferRequest, TransferResponse, Vote, VoteRequest, VoteResponse,
};
use bytes::Bytes;
use futures::stream;
use serde::{Serialize, de::DeserializeOwned};
use tonic::Status;
use weir_proto::peer::v1::Envelope;

/// Kinds of message bodies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PeerBody {
    /// A request for a vote or a pre-vote.
    Vote,
    /// The answer to a request for a vote or a pre-vote.
    VoteAnswer,
    /// An append request.
    Append,
    /// The answer to an append request.
    AppendAnswer,
    /// A leadership transfer.
    Transfer,
    /// The answer to a leadership transfer.
    TransferAnswer,
    /// The question whether a node accepts leadership, which has an empty body.
    TakesLead,
    /// The answer to whether a node accepts leadership.
    TakesLeadAnswer,
    /// The header of a snapshot.
    SnapshotHeader,
    /// The answer to a snapshot.
    SnapshotAnswer,
    /// The newest rules that a node knows; the question has an empty body.
    RulesAnswer,
    /// A gossip message.
    GossipMessage,
    /// The answer to a gossip message.
    GossipResponse,
    /// A request to join.
    JoinRequest,
    /// A request to the leader of group 0.
    Catalog,
    /// The answer of the leader of group 0.
    CatalogAnswer,
    /// A pulse.
    Pulse,
    /// The answer to a pulse.
    PulseAnswer,
}

impl PeerBody {
    /// Every kind.
    pub const ALL: [PeerBody; 18] = [
        PeerBody::Vote,
        PeerBody::VoteAnswer,
        PeerBody::Append,
        PeerBody::AppendAnswer,
        PeerBody::Transfer,
        PeerBody::TransferAnswer,
        PeerBody::TakesLead,
        PeerBody::TakesLeadAnswer,
        PeerBody::SnapshotHeader,
        PeerBody::SnapshotAnswer,
        PeerBody::RulesAnswer,
        PeerBody::GossipMessage,
        PeerBody::GossipResponse,
        PeerBody::JoinRequest,
        PeerBody::Catalog,
        PeerBody::CatalogAnswer,
        PeerBody::Pulse,
        PeerBody::PulseAnswer,
    ];

    /// Decodes a body of this kind and encodes it again.
    ///
    /// # Errors
    ///
    /// The status sent to the peer.
    pub fn rewrite(self, version: u32, bytes: &[u8]) -> Result<Bytes, Status> {
        fn again<T: Serialize + DeserializeOwned>(v: u32, bytes: &[u8]) -> Result<Bytes, Status> {
            body::encode(&body::decode::<T>(v, bytes)?, bytes.len())
        }
        match self {
            PeerBody::Vote => again::<VoteMessage>(version, bytes),
            PeerBody::VoteAnswer => again::<VoteResponse>(version, bytes),
            PeerBody::Append => {
                let request: AppendRequest = body::decode(version, bytes)?;
                append::check(&request)?;
                body::encode(&request, bytes.len())
            }
            PeerBody::AppendAnswer => again::<AppendAnswer>(version, bytes),
            PeerBody::Transfer => again::<TransferRequest>(version, bytes),
            PeerBody::TransferAnswer => again::<TransferResponse>(version, bytes),
            PeerBody::TakesLead => again::<()>(version, bytes),
            PeerBody::TakesLeadAnswer => again::<bool>(version, bytes),
            PeerBody::SnapshotHeader => again::<Header>(version, bytes),
            PeerBody::SnapshotAnswer => again::<SnapshotResponse>(version, bytes),
            PeerBody::RulesAnswer => again::<u32>(version, bytes),
            PeerBody::GossipMessage => again::<GossipMessage>(version, bytes),
            PeerBody::GossipResponse => again::<GossipResponse>(version, bytes),
            PeerBody::JoinRequest => again::<JoinRequest>(version, bytes),
            PeerBody::Catalog => again::<catalog::Request>(version, bytes),
            PeerBody::CatalogAnswer => again::<catalog::Answer>(version, bytes),
            PeerBody::Pulse => again::<Pulse>(version, bytes),
            PeerBody::PulseAnswer => again::<Vec<bool>>(version, bytes),
        }
    }
}

/// The entries of an append request.
///
/// # Errors
///
/// The status sent to the peer.
pub fn appended(version: u32, bytes: &[u8]) -> Result<Vec<Entry>, Status> {
    let request: AppendRequest = body::decode(version, bytes)?;
    append::check(&request)?;
    Ok(request.entries)
}

/// Checks an envelope as node 1 of cluster `c`, whose three nodes all have directory id 1.
///
/// # Errors
///
/// The status sent to the peer.
pub fn check_envelope(envelope: &Envelope) -> Result<NodeId, Status> {
    let me = PeerIdentity::seam();
    let _ = me.check_answer(envelope, NodeId(2));
    me.check(envelope)
}

/// Receives a snapshot in chunks and returns the state's bytes. The first envelope holds the header.
///
/// # Errors
///
/// The status sent to the peer.
pub async fn receive_snapshot(first: &Envelope, chunks: Vec<Envelope>) -> Result<Bytes, Status> {
    let chunks = stream::iter(chunks.into_iter().map(Ok));
    let check = |chunk: &Envelope| check_envelope(chunk).map(|_| ());
    let (_, snapshot) = receive(first, chunks, check).await?;
    Ok(snapshot.snapshot)
}

/// A body of each kind as nodes write them, with this `batch` in an entry and this `state` in a snapshot.
///
/// # Errors
///
/// A body cannot be encoded.
pub fn samples(batch: Bytes, state: &[u8]) -> Result<Vec<(PeerBody, Bytes)>, Status> {
    let id = |index| LogId::new_term_index(3, index);
    let vote = Vote::new_committed(3, 2);
    let members = || openraft::Membership::new_with_defaults(vec![[1, 2, 3].into()], []);
    let entry = |index, payload| Entry {
        log_id: id(index),
        payload,
    };
    let append = AppendRequest {
        vote,
        prev_log_id: Some(id(6)),
        entries: vec![
            entry(7, Payload::Normal(Batch(batch))),
            entry(8, Payload::Blank),
            entry(9, Payload::Membership(members())),
        ],
        leader_commit: Some(id(7)),
    };
    let header = Header {
        vote,
        meta: SnapshotMeta {
            last_log_id: Some(id(9)),
            last_membership: StoredMembership::new(Some(id(1)), members()),
        },
        bytes: state.len() as u64,
        crc: crc32fast::hash(state),
    };
    Ok(vec![
        (
            PeerBody::Vote,
            body::encode(&VoteMessage::from(VoteRequest::new(vote, Some(id(9)))), 0)?,
        ),
        (
            PeerBody::VoteAnswer,
            body::encode(&VoteResponse::new(vote, Some(id(9)), true), 0)?,
        ),
        (PeerBody::Append, body::encode(&append, 0)?),
        (
            PeerBody::AppendAnswer,
            body::encode::<AppendAnswer>(&Ok(Some(id(9))), 0)?,
        ),
        (
            PeerBody::Transfer,
            body::encode(&TransferRequest::new(vote, 2, Some(id(9))), 0)?,
        ),
        (PeerBody::TakesLeadAnswer, body::encode(&true, 0)?),
        (PeerBody::RulesAnswer, body::encode(&2_u32, 0)?),
        (PeerBody::SnapshotHeader, body::encode(&header, 0)?),
        (
            PeerBody::SnapshotAnswer,
            body::encode(&SnapshotResponse::new(vote), 0)?,
        ),
    ])
}

/// The version of the bodies from [`samples`].
pub const VERSION: u32 = BODY_VERSION;
