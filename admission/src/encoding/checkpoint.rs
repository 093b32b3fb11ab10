//! Checkpoints: the canonical encoding of a state as of one moment, produced while the state keeps changing.
//!
//! Encoding half a gibibyte at once would block decisions for a second. So a checkpoint copies a few records
//! at a time, between log entries. A record that changes or is removed before its turn is copied first ("copy
//! on update": M. Vaz Salles et al., "An Evaluation of Checkpoint Recovery for Massively Multiplayer Online
//! Games", 2009, here by record instead of by page). A full copy would block as long, and persistent trees would slow
//! every decision.
//!
//! Records are copied in any order and sorted at the end, when the live state is no longer needed.

use crate::encoding::codec::{Canonical, Writer};
use crate::{GrantId, Rules};

/// Size of a chunk. A single buffer would block decisions whenever it had to grow.
const CHUNK_BYTES: usize = 256 << 10;

/// A collection that a checkpoint copies in steps.
pub(crate) trait Incremental {
    /// Begins a checkpoint of the current content, and abandons any other.
    fn begin_checkpoint(&mut self, format: Rules);

    /// Copies about `budget` more records and deducts them from it. True if none are left.
    fn continue_checkpoint(&mut self, budget: &mut usize) -> bool;

    /// Ends the checkpoint; `None` if there is none. The copy is complete only if [`Self::continue_checkpoint`]
    /// returned true.
    fn end_checkpoint(&mut self) -> Option<Copied>;
}

/// The copy of one field.
#[derive(Debug)]
pub(crate) enum Copied {
    Bytes(Vec<u8>),
    ByDigest(EncodedRecords<u128>),
    ByGrant(EncodedRecords<GrantId>),
    /// The parts of a field, in the order of their bytes.
    Parts(Vec<Copied>),
}

impl Copied {
    /// Appends the field's canonical encoding.
    pub(crate) fn put(self, out: &mut Writer) {
        match self {
            Copied::Bytes(bytes) => out.extend_from_slice(&bytes),
            Copied::ByDigest(records) => records.put(out),
            Copied::ByGrant(records) => records.put(out),
            Copied::Parts(parts) => parts.into_iter().for_each(|part| part.put(out)),
        }
    }

    /// Upper bound of the bytes that [`Self::put`] appends.
    pub(crate) fn size(&self) -> usize {
        match self {
            Copied::Bytes(bytes) => bytes.len(),
            Copied::ByDigest(records) => records.size(),
            Copied::ByGrant(records) => records.size(),
            Copied::Parts(parts) => parts
                .iter()
                .map(Copied::size)
                .fold(0, usize::saturating_add),
        }
    }
}

/// Encoded records by key.
#[derive(Debug)]
pub(crate) struct EncodedRecords<K> {
    format: Rules,
    chunks: Vec<Writer>,
    locations: Vec<Location<K>>,
}

/// Where a record is stored.
#[derive(Debug)]
struct Location<K> {
    key: K,
    chunk: u32,
    from: u32,
    to: u32,
}

impl<K: Copy + Ord + Canonical> EncodedRecords<K> {
    pub(crate) fn new(format: Rules, records: usize) -> EncodedRecords<K> {
        EncodedRecords {
            format,
            chunks: Vec::new(),
            locations: Vec::with_capacity(records),
        }
    }

    /// Encodes one record.
    pub(crate) fn add(&mut self, key: K, value: &impl Canonical) {
        if self
            .chunks
            .last()
            .is_none_or(|chunk| chunk.bytes().len() >= CHUNK_BYTES)
        {
            // The last record may exceed the chunk size.
            let room = CHUNK_BYTES.saturating_add(CHUNK_BYTES / 8);
            self.chunks.push(Writer::new(self.format, room));
        }
        let chunk = to_u32(self.chunks.len().saturating_sub(1));
        if let Some(out) = self.chunks.last_mut() {
            let from = to_u32(out.bytes().len());
            value.put(out);
            let to = to_u32(out.bytes().len());
            self.locations.push(Location {
                key,
                chunk,
                from,
                to,
            });
        }
    }

    /// Appends all records in the encoding of a map.
    pub(crate) fn put(mut self, out: &mut Writer) {
        self.locations.sort_unstable_by_key(|location| location.key);
        self.locations.len().put(out);
        for location in &self.locations {
            location.key.put(out);
            let chunk = self.chunks.get(location.chunk as usize);
            let bytes = chunk.and_then(|chunk| {
                chunk
                    .bytes()
                    .get(location.from as usize..location.to as usize)
            });
            out.extend_from_slice(bytes.unwrap_or_default());
        }
    }

    /// Upper bound of the bytes that [`Self::put`] appends.
    pub(crate) fn size(&self) -> usize {
        let bytes = self.chunks.iter().map(|chunk| chunk.bytes().len());
        let keys = self.locations.len().saturating_mul(size_of::<K>());
        bytes
            .fold(keys, usize::saturating_add)
            .saturating_add(size_of::<u64>())
    }
}

/// Chunk numbers and offsets are far below 2^32.
fn to_u32(of: usize) -> u32 {
    u32::try_from(of).unwrap_or(u32::MAX)
}
