//! Codec for stored votes, log positions and memberships. Operations and states have their own.
//!
//! Each stored value is an enum with one variant per format, so its first byte is the format number: old formats
//! stay readable, newer ones are refused.

use crate::limits::STORED_META_BYTES;
use serde::{Serialize, de::DeserializeOwned};

const CONFIG: bincode::config::Configuration<
    bincode::config::LittleEndian,
    bincode::config::Varint,
    bincode::config::Limit<STORED_META_BYTES>,
> = bincode::config::standard().with_limit::<STORED_META_BYTES>();

/// Why stored bytes were refused.
#[derive(Debug, thiserror::Error)]
pub(crate) enum StoredError {
    /// Malformed, or of a format newer than this program.
    #[error("not readable by this version: {0}")]
    Unreadable(#[from] bincode::error::DecodeError),
    /// Bytes follow the end of the value.
    #[error("{0} trailing bytes")]
    Trailing(usize),
    /// The value cannot be encoded.
    #[error("cannot be stored: {0}")]
    Unwritable(#[from] bincode::error::EncodeError),
}

/// Encodes a value of at most [`STORED_META_BYTES`].
pub(crate) fn encode<T: Serialize>(value: &T) -> Result<Vec<u8>, StoredError> {
    Ok(bincode::serde::encode_to_vec(value, CONFIG)?)
}

/// Decodes a value that must use all of the bytes.
pub(crate) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, StoredError> {
    let (value, read) = bincode::serde::decode_from_slice(bytes, CONFIG)?;
    match bytes.len() - read {
        0 => Ok(value),
        more => Err(StoredError::Trailing(more)),
    }
}
