//! Encoding of batches of operations, the content of log entries.

use super::fault::Fault;
use super::reader::Reader;
use super::writer::Writer;
use super::{StoredError, batch_v1, batch_v2, batch_v3, codec};
use crate::limits::STORED_BATCH_BYTES_MAX;
use crate::name_cache::NameCache;
use bytes::Bytes;
use weir_admission::limits::BATCH_OPERATIONS_MAX;
use weir_admission::{Operation, Stamp};

const WHAT: &str = "batch";

/// The newest format of batches that this version reads.
pub const BATCH_FORMAT: u32 = BatchFormat::NEWEST.number();

/// Initial buffer size per operation: that of a typical ask.
const OPERATION_CAPACITY: usize = 192;

/// All batch formats ever released.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum BatchFormat {
    V1,
    V2,
    V3,
}

impl BatchFormat {
    const OLDEST: BatchFormat = BatchFormat::V1;
    const NEWEST: BatchFormat = BatchFormat::V3;

    const fn number(self) -> u32 {
        match self {
            BatchFormat::V1 => 1,
            BatchFormat::V2 => 2,
            BatchFormat::V3 => 3,
        }
    }

    fn from_number(found: u32) -> Result<BatchFormat, StoredError> {
        codec::check_format(WHAT, found, Self::OLDEST.number(), Self::NEWEST.number())?;
        Ok(match found {
            1 => Self::V1,
            2 => Self::V2,
            _ => Self::V3,
        })
    }

    /// The oldest format that holds all of these operations.
    fn of(operations: &[Operation]) -> BatchFormat {
        if operations.iter().any(batch_v3::is_needed) {
            BatchFormat::V3
        } else if operations.iter().any(batch_v2::is_needed) {
            BatchFormat::V2
        } else {
            BatchFormat::V1
        }
    }

    fn write(self, w: &mut Writer, operation: &Operation) -> Result<(), Fault> {
        match self {
            BatchFormat::V1 => batch_v1::write(w, operation),
            BatchFormat::V2 => batch_v2::write(w, operation),
            BatchFormat::V3 => batch_v3::write(w, operation),
        }
    }

    fn read(self, r: &mut Reader<'_>, names: &mut NameCache) -> Result<Operation, Fault> {
        let kind = r.u32("kind")?;
        match self {
            BatchFormat::V1 => batch_v1::read(kind, r, names),
            BatchFormat::V2 => batch_v2::read(kind, r, names),
            BatchFormat::V3 => batch_v3::read(kind, r, names),
        }
    }
}

/// Encodes a batch with its stamp, in the oldest format that holds all of it: earlier versions can read a batch
/// that uses nothing new.
///
/// # Errors
/// [`StoredError::Invalid`] for more than [`BATCH_OPERATIONS_MAX`] operations and for anything else that
/// [`decode_batch`] would refuse, so that no unreadable entry enters the log; [`StoredError::TooLong`] above
/// [`STORED_BATCH_BYTES_MAX`].
pub fn encode_batch(stamp: Stamp, operations: &[Operation]) -> Result<Bytes, StoredError> {
    let count = operations.len();
    if count > BATCH_OPERATIONS_MAX {
        let rule = format!("must be at most {BATCH_OPERATIONS_MAX}, is {count}");
        return Err(Fault::invalid("operations", rule).of(WHAT));
    }
    let mut w = Writer::with_capacity(OPERATION_CAPACITY.saturating_mul(count.saturating_add(1)));
    let format = BatchFormat::of(operations);
    w.u32(format.number());
    w.u64(stamp.as_micros());
    w.length(count);
    for (i, operation) in operations.iter().enumerate() {
        format
            .write(&mut w, operation)
            .map_err(|fault| at(i, fault))?;
        if w.len() > STORED_BATCH_BYTES_MAX {
            return Err(StoredError::TooLong {
                what: WHAT,
                max: STORED_BATCH_BYTES_MAX,
            });
        }
    }
    Ok(w.into_bytes())
}

/// Decodes a batch written by this or any earlier version.
///
/// Safe for untrusted bytes: invalid ones give an error and allocate no more memory than a full batch does. Names,
/// amounts and policies are checked again, so all values are valid. The encoding is canonical: decoding and
/// encoding again gives the same bytes.
///
/// # Errors
/// All of [`StoredError`].
pub fn decode_batch(bytes: &[u8]) -> Result<(Stamp, Vec<Operation>), StoredError> {
    if bytes.len() > STORED_BATCH_BYTES_MAX {
        return Err(StoredError::TooLong {
            what: WHAT,
            max: STORED_BATCH_BYTES_MAX,
        });
    }
    let mut r = Reader::new(bytes);
    let found = r.u32("format").map_err(|fault| fault.of(WHAT))?;
    let format = BatchFormat::from_number(found)?;
    let (stamp, count) = read_head(&mut r).map_err(|fault| fault.of(WHAT))?;
    let mut names = NameCache::default();
    let mut operations = Vec::with_capacity(count);
    for i in 0..count {
        operations.push(
            format
                .read(&mut r, &mut names)
                .map_err(|fault| at(i, fault))?,
        );
    }
    if format != BatchFormat::of(&operations) {
        return Err(Fault::malformed("format", "is newer than the batch needs").of(WHAT));
    }
    match r.left() {
        0 => Ok((stamp, operations)),
        bytes => Err(StoredError::TrailingBytes { what: WHAT, bytes }),
    }
}

fn read_head(r: &mut Reader<'_>) -> Result<(Stamp, usize), Fault> {
    let us = r.u64("stamp")?;
    let stamp = Stamp::from_micros(us);
    if stamp.as_micros() != us {
        let rule = format!("must be at most {}", Stamp::MAX.as_micros());
        return Err(Fault::invalid("stamp", rule));
    }
    Ok((stamp, r.length("operations", BATCH_OPERATIONS_MAX)?))
}

fn at(index: usize, fault: Fault) -> StoredError {
    fault.within(&format!("operations[{index}]")).of(WHAT)
}
