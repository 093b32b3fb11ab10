//! Stored bytes of the catalog, its log entries and its snapshots: the format's number in one byte, then bincode.

use crate::limits::CATALOG_STATE_BYTES;
use serde::{Serialize, de::DeserializeOwned};
use std::io;

const FORMAT: u8 = 1;

fn config() -> impl bincode::config::Config {
    bincode::config::standard().with_limit::<CATALOG_STATE_BYTES>()
}

pub(crate) fn encode<T: Serialize>(value: &T) -> io::Result<Vec<u8>> {
    bincode::serde::encode_to_vec((FORMAT, value), config()).map_err(io::Error::other)
}

/// Decodes a value that must use all of the bytes.
pub(crate) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> io::Result<T> {
    let invalid = |why: String| {
        io::Error::new(
            io::ErrorKind::InvalidData,
            format!("the catalog cannot be read: {why}"),
        )
    };
    let rest = match bytes.split_first() {
        Some((&FORMAT, rest)) => rest,
        Some((found, _)) => {
            return Err(invalid(format!(
                "format {found}; this version reads {FORMAT}"
            )));
        }
        None => return Err(invalid("it is empty".to_owned())),
    };
    let (value, read) = bincode::serde::decode_from_slice(rest, config())
        .map_err(|error| invalid(error.to_string()))?;
    match rest.len() - read {
        0 => Ok(value),
        more => Err(invalid(format!("{more} trailing bytes"))),
    }
}
