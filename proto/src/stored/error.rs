//! Errors of encoding and decoding stored values.

use bincode::error::{DecodeError, EncodeError};

/// Why a stored value could not be encoded or decoded. `what` names the kind of value.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum StoredError {
    /// Written by a later version of Weir. The bytes are fine, but this version is too old.
    #[error("{what} has format {found}, the newest known here is {known}")]
    NewerFormat {
        /// The kind of value.
        what: &'static str,
        /// The format of the bytes.
        found: u32,
        /// The newest format that this version reads.
        known: u32,
    },
    /// A format that this version no longer reads, or that never existed.
    #[error("{what} has format {found}, the oldest known here is {known}")]
    OlderFormat {
        /// The kind of value.
        what: &'static str,
        /// The format of the bytes.
        found: u32,
        /// The oldest format that this version reads.
        known: u32,
    },
    /// The bytes end before the value is complete.
    #[error("{what} is cut off: at least {missing} more bytes are needed")]
    Truncated {
        /// The kind of value.
        what: &'static str,
        /// Bytes missing in the field at which reading stopped.
        missing: usize,
    },
    /// There are bytes after the end of the value.
    #[error("{what} is followed by {bytes} bytes that do not belong to it")]
    TrailingBytes {
        /// The kind of value.
        what: &'static str,
        /// Number of trailing bytes.
        bytes: usize,
    },
    /// The value exceeds the maximum size, stored or in memory.
    #[error("{what} is too long, at most {max} bytes are allowed")]
    TooLong {
        /// The kind of value.
        what: &'static str,
        /// The maximum in bytes.
        max: usize,
    },
    /// The bytes do not encode such a value.
    #[error("{what} is malformed: {detail}")]
    Malformed {
        /// The kind of value.
        what: &'static str,
        /// What is wrong with the bytes.
        detail: String,
    },
    /// A field has a value that the rules do not allow.
    #[error("{what} is invalid: {field} {rule}")]
    Invalid {
        /// The kind of value.
        what: &'static str,
        /// Path of the field, for example `operations[3].tenant`.
        field: String,
        /// The rule that the field breaks.
        rule: String,
    },
}

impl StoredError {
    pub(super) fn from_decoder(what: &'static str, error: DecodeError) -> StoredError {
        // A foreign enum that may grow: everything not distinguished here is malformed.
        #[allow(clippy::wildcard_enum_match_arm)]
        match error {
            DecodeError::UnexpectedEnd { additional } => StoredError::Truncated {
                what,
                missing: additional,
            },
            DecodeError::LimitExceeded => StoredError::TooLong {
                what,
                max: crate::limits::DECODER_BYTES_MAX,
            },
            DecodeError::OtherString(detail) => StoredError::Malformed { what, detail },
            other => StoredError::Malformed {
                what,
                detail: other.to_string(),
            },
        }
    }

    pub(super) fn from_encoder(what: &'static str, error: &EncodeError) -> StoredError {
        StoredError::Malformed {
            what,
            detail: error.to_string(),
        }
    }
}
