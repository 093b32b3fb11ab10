//! Transfer of snapshots between peers: a header with length and checksum, then chunks.

use super::body;
use super::connection::Connection;
use crate::limits::{PEER_CHUNK_BYTES, PEER_CHUNK_WITHIN, SNAPSHOT_BYTES};
use crate::types::{Snapshot, SnapshotMeta, Vote};
use bytes::BytesMut;
use futures::{Stream, StreamExt, stream};
use serde::{Deserialize, Serialize};
use tonic::Status;
use weir_proto::peer::v1::Envelope;

const HEADER_BYTES: usize = 512;
/// Initial buffer size; the claimed length is not trusted until the data arrives.
const RECEIVED_BYTES: usize = 4 * PEER_CHUNK_BYTES;

/// Sent before the chunks.
#[derive(Serialize, Deserialize)]
pub(super) struct Header {
    pub(super) vote: Vote,
    pub(super) meta: SnapshotMeta,
    pub(super) bytes: u64,
    pub(super) crc: u32,
}

/// The messages that carry a snapshot.
pub(super) fn chunks(
    connection: &Connection,
    group: u32,
    vote: Vote,
    snapshot: Snapshot,
) -> Result<impl Stream<Item = Envelope> + Send + 'static, Status> {
    let Snapshot {
        meta,
        snapshot: state,
    } = snapshot;
    let header = Header {
        vote,
        meta,
        bytes: state.len() as u64,
        crc: crc32fast::hash(&state),
    };
    let header = body::encode(&header, HEADER_BYTES)?;
    let (sender, to) = (connection.sender.clone(), connection.to);
    let chunks = stream::unfold(state, |mut rest| async move {
        let chunk = rest.split_to(rest.len().min(PEER_CHUNK_BYTES));
        (!chunk.is_empty()).then_some((chunk, rest))
    });
    let bodies = stream::iter([header]).chain(chunks).enumerate();
    Ok(bodies.map(move |(number, body)| sender.envelope(to, group, number as u64, body)))
}

/// Receives a snapshot. `first` holds the header and is already checked; `check` validates each further envelope.
pub(super) async fn receive(
    first: &Envelope,
    mut rest: impl Stream<Item = Result<Envelope, Status>> + Unpin,
    check: impl Fn(&Envelope) -> Result<(), Status>,
) -> Result<(Vote, Snapshot), Status> {
    let header: Header = body::decode(first.version, &first.body)?;
    if header.bytes > SNAPSHOT_BYTES {
        let text = format!("a snapshot of {} bytes is too large", header.bytes);
        return Err(Status::resource_exhausted(text));
    }
    let mut state = BytesMut::with_capacity(RECEIVED_BYTES.min(header.bytes as usize));
    let mut number = 0;
    while let Some(chunk) = next(&mut rest).await? {
        check(&chunk)?;
        number += 1;
        if chunk.sequence != number || chunk.group != first.group {
            return Err(Status::data_loss("a chunk of the snapshot is missing"));
        }
        if state.len() as u64 + chunk.body.len() as u64 > header.bytes {
            return Err(Status::data_loss("the snapshot is longer than announced"));
        }
        state.extend_from_slice(&chunk.body);
    }
    if state.len() as u64 != header.bytes || crc32fast::hash(&state) != header.crc {
        return Err(Status::data_loss("the snapshot was damaged in transit"));
    }
    Ok((
        header.vote,
        Snapshot {
            meta: header.meta,
            snapshot: state.freeze(),
        },
    ))
}

async fn next(
    chunks: &mut (impl Stream<Item = Result<Envelope, Status>> + Unpin),
) -> Result<Option<Envelope>, Status> {
    match tokio::time::timeout(PEER_CHUNK_WITHIN, chunks.next()).await {
        Ok(chunk) => chunk.transpose(),
        Err(_) => Err(Status::deadline_exceeded(
            "the rest of the snapshot did not arrive in time",
        )),
    }
}
