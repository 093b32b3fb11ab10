//! openraft's types with our parameters; the rest of the crate uses these aliases.

use crate::consensus::reply::Reply;
use crate::consensus::state_machine::Machine;
use crate::host::HostRuntime;
use bytes::Bytes;
use openraft::type_config::alias;
use openraft::vote::RaftLeaderId;
use openraft::{OptionalSend, RaftTypeConfig};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::fmt;
use weir_admission::{Operation, Outcome, Settlement, Stamp};

/// The type parameters of Weir's Raft groups.
///
/// A term has at most one leader (`leader_id_std`), so terms alone order leaderships.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct TypeConfig;

impl RaftTypeConfig for TypeConfig {
    type D = Batch;
    type R = Applied;
    type NodeId = u64;
    type Node = openraft::BasicNode;
    type Term = u64;
    type LeaderId = openraft::impls::leader_id_std::LeaderId<u64, u64>;
    type Vote = openraft::impls::Vote<Self::LeaderId>;
    type Membership = openraft::Membership<u64, openraft::BasicNode>;
    type MembershipEdit = openraft::ChangeMembers<u64, openraft::BasicNode>;
    type Payload = openraft::EntryPayload<Batch, Self::Membership>;
    type Entry = openraft::Entry<<Self::LeaderId as RaftLeaderId>::Committed, Self::Payload>;
    type AsyncRuntime = HostRuntime;
    type Responder<T>
        = Reply<T>
    where
        T: OptionalSend + 'static;
    type Batch<T>
        = openraft::impls::InlineBatch<T>
    where
        T: OptionalSend + 'static;
    type ErrorSource = openraft::impls::BoxedErrorSource;
}

/// A vote.
pub type Vote = alias::VoteOf<TypeConfig>;
/// Position in a log: the index, and the term that wrote the entry.
pub type LogId = alias::LogIdOf<TypeConfig>;
/// A log entry.
pub type Entry = alias::EntryOf<TypeConfig>;
/// Payload of a log entry.
pub type Payload = alias::EntryPayloadOf<TypeConfig>;
/// A membership and the log position that set it.
pub type StoredMembership = alias::StoredMembershipOf<TypeConfig>;
/// Position and membership of a snapshot.
pub type SnapshotMeta = alias::SnapshotMetaOf<TypeConfig>;
/// A snapshot: meta and the state's bytes.
pub type Snapshot = alias::SnapshotOf<TypeConfig, Bytes>;

pub(crate) type Raft = openraft::Raft<TypeConfig, Machine>;
pub(crate) type WriteResult = openraft::raft::ClientWriteResult<TypeConfig>;
pub(crate) type WriteError = openraft::errors::ClientWriteError<TypeConfig>;
pub(crate) type ForwardToLeader = openraft::errors::ForwardToLeader<TypeConfig>;
pub(crate) type ReadError = openraft::errors::LinearizableReadError<TypeConfig>;
pub(crate) type RaftError<E> = openraft::errors::RaftError<TypeConfig, E>;
pub(crate) type CommittedLeaderId = alias::CommittedLeaderIdOf<TypeConfig>;
pub(crate) type Metrics = openraft::RaftMetrics<TypeConfig>;
pub(crate) type ServerMetrics = openraft::metrics::RaftServerMetrics<TypeConfig>;

pub(crate) type AppendRequest = openraft::raft::AppendEntriesRequest<TypeConfig>;
pub(crate) type AppendResult = openraft::raft::AppendResult<TypeConfig>;
/// An [`AppendResult`] on the wire, where a conflict has no hint.
pub(crate) type AppendAnswer = openraft::raft::StreamAppendResult<TypeConfig>;
pub(crate) type VoteRequest = openraft::raft::VoteRequest<TypeConfig>;
pub(crate) type VoteResponse = openraft::raft::VoteResponse<TypeConfig>;
pub(crate) type TransferRequest = openraft::raft::TransferLeaderRequest<TypeConfig>;
pub(crate) type TransferResponse = openraft::raft::TransferLeaderResponse<TypeConfig>;
pub(crate) type SnapshotResponse = openraft::raft::SnapshotResponse<TypeConfig>;
pub(crate) type RpcError = openraft::errors::RPCError<TypeConfig>;
pub(crate) type StreamingError = openraft::errors::StreamingError<TypeConfig>;

/// The operations of one log entry and their stamp, encoded once: the log and all peers get the same bytes.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Batch(pub Bytes);

impl fmt::Debug for Batch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Batch({} bytes)", self.0.len())
    }
}

impl fmt::Display for Batch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

/// Result of applying one entry; empty for entries without a batch.
#[derive(Debug, Default)]
pub struct Applied {
    /// The entry's stamp.
    pub stamp: Stamp,
    /// The operations, as they were applied.
    pub operations: Vec<Operation>,
    /// One outcome per operation.
    pub outcomes: Vec<Outcome>,
    /// The settlement of each outcome, if this node proposed the entry; otherwise empty.
    pub settlements: Vec<Option<Settlement>>,
}

// openraft requires results to be serialisable. Ours never leave the node, so both directions fail.
impl Serialize for Applied {
    fn serialize<S: Serializer>(&self, _: S) -> Result<S::Ok, S::Error> {
        Err(serde::ser::Error::custom(
            "results stay on the node that asked",
        ))
    }
}

impl<'de> Deserialize<'de> for Applied {
    fn deserialize<D: Deserializer<'de>>(_: D) -> Result<Self, D::Error> {
        Err(serde::de::Error::custom(
            "results stay on the node that asked",
        ))
    }
}
