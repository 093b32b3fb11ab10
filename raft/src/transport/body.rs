//! Encoding of message bodies: openraft's messages in bincode.

use super::envelope::BODY_VERSION;
use crate::limits::PEER_MESSAGE_BYTES;
use crate::types::{AppendRequest, Payload};
use bytes::{BufMut, Bytes, BytesMut};
use serde::{Serialize, de::DeserializeOwned};
use tonic::Status;

/// Limits what the decoder allocates: only a corrupt message claims more than this.
const CONFIG: bincode::config::Configuration<
    bincode::config::LittleEndian,
    bincode::config::Varint,
    bincode::config::Limit<{ 4 * PEER_MESSAGE_BYTES }>,
> = bincode::config::standard().with_limit::<{ 4 * PEER_MESSAGE_BYTES }>();

/// Bytes of an append without its batches, and of each entry besides its batch.
const REQUEST_BYTES: usize = 64;
const ENTRY_BYTES: usize = 16;

/// About the encoded size of an append.
pub(crate) fn append_bytes(request: &AppendRequest) -> usize {
    let batches = request.entries.iter().map(|entry| match &entry.payload {
        Payload::Normal(batch) => batch.0.len() + ENTRY_BYTES,
        Payload::Blank | Payload::Membership(_) => ENTRY_BYTES,
    });
    REQUEST_BYTES + batches.sum::<usize>()
}

/// Encodes a message; `capacity` is the expected size.
pub(crate) fn encode<T: Serialize>(value: &T, capacity: usize) -> Result<Bytes, Status> {
    let mut writer = BytesMut::with_capacity(capacity).writer();
    bincode::serde::encode_into_std_write(value, &mut writer, CONFIG)
        .map_err(|error| Status::internal(format!("message cannot be encoded: {error}")))?;
    Ok(writer.into_inner().freeze())
}

/// Decodes exactly these bytes.
pub(crate) fn decode<T: DeserializeOwned>(version: u32, bytes: &[u8]) -> Result<T, Status> {
    if version != BODY_VERSION {
        let known = BODY_VERSION;
        let text = format!("message version {version}, this node speaks {known}");
        return Err(Status::failed_precondition(text));
    }
    let (value, read) = bincode::serde::decode_from_slice(bytes, CONFIG)
        .map_err(|error| Status::invalid_argument(format!("message cannot be read: {error}")))?;
    if read != bytes.len() {
        return Err(Status::invalid_argument(
            "bytes follow the end of the message",
        ));
    }
    Ok(value)
}
