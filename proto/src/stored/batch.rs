//! Encoding of batches of operations, the content of log entries.

use super::fault::Fault;
use super::reader::Reader;
use super::values::Stored;
use super::writer::{Buffer, Discard, UpperBound, Writer};
use super::{StoredError, codec, operations};
use crate::limits::STORED_BATCH_BYTES_MAX;
use bytes::Bytes;
use std::cmp::Ordering;
use weir_admission::limits::BATCH_OPERATIONS_MAX;
use weir_admission::{Operation, Rules, Stamp};

const WHAT: &str = "batch";

/// The newest format of batches that this version reads. A format has the number of the version of the rules that brought
/// it, so this rises only with a version that adds an operation, a field or a key.
pub const BATCH_FORMAT: u32 = Rules::V6.number();

/// Initial buffer size per operation: that of a typical ask.
const OPERATION_CAPACITY: usize = 192;

/// The oldest format that holds all of these operations. A node reads it if it knows that version of the rules.
pub fn batch_format(operations: &[Operation]) -> Rules {
    let mut w = Writer::new(Discard, Rules::NEWEST);
    for operation in operations {
        operations::write(&mut w, operation);
    }
    w.needed()
}

/// The most bytes that a valid operation takes in a batch of any format. Cheap enough to be asked for every ask.
pub fn stored_bytes_max(operation: &Operation) -> usize {
    let mut w = Writer::new(UpperBound(0), Rules::NEWEST);
    operations::write(&mut w, operation);
    w.output.0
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
    let capacity = OPERATION_CAPACITY.saturating_mul(count.saturating_add(1));
    let format = batch_format(operations);
    let mut w = Writer::new(Buffer::with_capacity(capacity), format);
    w.u32(format.number());
    w.u64(stamp.as_micros());
    w.length(count, BATCH_OPERATIONS_MAX);
    for (i, operation) in operations.iter().enumerate() {
        operations::write(&mut w, operation);
        if let Some(fault) = w.output.fault.take() {
            return Err(at(i, fault));
        }
        if w.output.bytes.len() > STORED_BATCH_BYTES_MAX {
            return Err(StoredError::TooLong {
                what: WHAT,
                max: STORED_BATCH_BYTES_MAX,
            });
        }
    }
    // A copy without the spare capacity, which the log's cache would hold but not count.
    Ok(Bytes::copy_from_slice(&w.output.bytes))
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
    codec::check_format(WHAT, found, Rules::V1.number(), BATCH_FORMAT)?;
    r.format = Rules::from_number(found).unwrap_or(Rules::NEWEST);
    let (stamp, count) = read_head(&mut r).map_err(|fault| fault.of(WHAT))?;
    let mut operations = Vec::with_capacity(count);
    for i in 0..count {
        operations.push(operations::read(&mut r).map_err(|fault| at(i, fault))?);
    }
    let misfit = |detail| Err(Fault::malformed("format", detail).of(WHAT));
    match r.format.cmp(&batch_format(&operations)) {
        Ordering::Greater => return misfit("is newer than the batch needs"),
        // An old key of a policy has a new choice.
        Ordering::Less => return misfit("is older than the batch needs"),
        Ordering::Equal => {}
    }
    match r.left() {
        0 => Ok((stamp, operations)),
        bytes => Err(StoredError::TrailingBytes { what: WHAT, bytes }),
    }
}

fn read_head(r: &mut Reader<'_>) -> Result<(Stamp, usize), Fault> {
    let stamp = Stamp::read(r, "stamp")?;
    Ok((stamp, r.length("operations", BATCH_OPERATIONS_MAX)?))
}

fn at(index: usize, fault: Fault) -> StoredError {
    fault.within(&format!("operations[{index}]")).of(WHAT)
}
