//! A sequence of events as bytes, in chunks that can be dropped from its front.
//!
//! A chunk needs no other to be read. Numbers have as many bytes as they need. A name is spelt out where a chunk first has it,
//! and is later a reference to that place, as long as a small table of recent names still knows it.

use super::event::Event;
use crate::limits::{CHUNK_BYTES_MAX, CHUNK_BYTES_MIN, ORIGIN};
use std::collections::{BTreeMap, VecDeque};
use std::hash::BuildHasher;
use std::sync::Arc;
use weir_admission::limits::NAME_BYTES_MAX;
use weir_admission::{DimensionName, Micros, same_bytes};

/// Begins the events of another entry.
const ENTRY: u8 = 0;
/// Set in the first byte of a reference. A name that is spelt out begins with its length less one.
const REFERENCE: u8 = 0x80;
const RECENT_NAMES: usize = 128;
/// Room for the event that fills a chunk. Only unusually long ones make its allocation grow.
const SLACK_BYTES: usize = 256;

const _: () = assert!(NAME_BYTES_MAX <= REFERENCE as usize);
const _: () = assert!(2 * CHUNK_BYTES_MAX <= 1 << 15);

/// The index and the stamp of a log entry.
pub(super) type Position = (u64, Micros);

/// Cheap to clone.
#[derive(Clone, Debug)]
pub(super) struct Chunk {
    bytes: Arc<[u8]>,
    events: usize,
    /// The latest stamp in the chunk.
    until: Micros,
}

#[derive(Debug)]
pub(super) struct EventBuffer {
    closed: VecDeque<Chunk>,
    closed_bytes: usize,
    closed_events: usize,
    open: Vec<u8>,
    open_events: usize,
    /// The entry of the last event in `open`.
    position: Position,
    until: Micros,
    /// The offsets at which `open` spells out recent names, by the hash of each name.
    names: [u16; RECENT_NAMES],
    /// The latest stamp of the events that were dropped.
    pub(super) lost_until: Option<Micros>,
}

impl EventBuffer {
    pub(super) fn new() -> EventBuffer {
        EventBuffer {
            closed: VecDeque::new(),
            closed_bytes: 0,
            closed_events: 0,
            open: Vec::new(),
            open_events: 0,
            position: (0, 0),
            until: 0,
            names: [0; RECENT_NAMES],
            lost_until: None,
        }
    }

    /// The memory that is allocated for the events, in bytes.
    pub(super) fn size(&self) -> usize {
        self.closed_bytes + self.closed.capacity() * size_of::<Chunk>() + self.open.capacity()
    }

    pub(super) fn events(&self) -> usize {
        self.closed_events + self.open_events
    }

    /// Chunks grow with the buffer, so that dropping one loses a small part of it.
    fn chunk_bytes(&self) -> usize {
        (self.closed_bytes / 8).clamp(CHUNK_BYTES_MIN, CHUNK_BYTES_MAX)
    }

    /// Begins an event of the entry at this position.
    pub(super) fn begin(&mut self, position: Position) -> &mut EventBuffer {
        if self.open.len() >= self.chunk_bytes() {
            self.close();
        }
        if self.open_events == 0 || position != self.position {
            self.byte(ENTRY);
            self.difference(self.position.0, position.0);
            self.difference(self.position.1, position.1);
            (self.position, self.until) = (position, self.until.max(position.1));
        }
        self.open_events += 1;
        self
    }

    fn open_chunk(&self) -> Chunk {
        Chunk {
            bytes: self.open.as_slice().into(),
            events: self.open_events,
            until: self.until,
        }
    }

    fn close(&mut self) {
        self.closed.push_back(self.open_chunk());
        self.closed_bytes += self.open.len();
        self.closed_events += std::mem::take(&mut self.open_events);
        (self.position, self.names) = ((0, 0), [0; RECENT_NAMES]);
        let capacity = self.chunk_bytes() + SLACK_BYTES;
        self.open.clear();
        self.open.shrink_to(capacity);
        self.open.reserve_exact(capacity);
    }

    /// Drops the oldest chunk, which may be the open one. False if there is none.
    pub(super) fn drop_oldest(&mut self) -> bool {
        if self.closed.is_empty() && self.open_events > 0 {
            self.close();
            self.open = Vec::new();
        }
        let Some(chunk) = self.closed.pop_front() else {
            self.open = Vec::new();
            return false;
        };
        self.closed_bytes -= chunk.bytes.len();
        self.closed_events -= chunk.events;
        self.lost_until = self.lost_until.max(Some(chunk.until));
        if self.closed.len() < self.closed.capacity() / 4 {
            self.closed.shrink_to_fit();
        }
        // A buffer that has to shrink must not keep the allocation of its better days.
        if self.open.capacity() > 2 * (self.chunk_bytes() + SLACK_BYTES) {
            self.open.shrink_to_fit();
        }
        true
    }

    /// Drops the chunks that have only events before a stamp.
    pub(super) fn drop_before(&mut self, stamp: Micros) {
        while self.closed.front().map_or(self.until, |it| it.until) < stamp && self.drop_oldest() {}
    }

    /// The chunks with all recorded events. Only the open chunk is copied.
    pub(super) fn chunks(&self) -> Vec<Chunk> {
        let closed = self.closed.iter().cloned();
        closed.chain([self.open_chunk()]).collect()
    }

    pub(super) fn index(&self) -> u64 {
        self.position.0
    }

    pub(super) fn byte(&mut self, byte: u8) {
        self.open.push(byte);
    }

    pub(super) fn bytes<const N: usize>(&mut self, bytes: [u8; N]) {
        self.open.extend_from_slice(&bytes);
    }

    pub(super) fn number(&mut self, mut number: u64) {
        while number >= 0x80 {
            self.byte(number as u8 | 0x80);
            number >>= 7;
        }
        self.byte(number as u8);
    }

    /// Entries that are in flight together may return in any order, so the sign is kept, in the lowest bit.
    fn difference(&mut self, from: u64, to: u64) {
        let difference = to.wrapping_sub(from).cast_signed();
        self.number(((difference << 1) ^ (difference >> 63)).cast_unsigned());
    }

    pub(super) fn name(&mut self, name: &str) {
        let name = name.as_bytes();
        let slot = foldhash::fast::FixedState::default().hash_one(name) as usize % RECENT_NAMES;
        let at = self.names[slot];
        if at > 0 && spelt_at(&self.open, at.into()).is_some_and(|it| same_bytes(it, name)) {
            let [high, low] = at.to_be_bytes();
            return self.bytes([high | REFERENCE, low]);
        }
        self.spell(slot, name);
    }

    #[inline(never)]
    fn spell(&mut self, slot: usize, name: &[u8]) {
        self.names[slot] = self.open.len() as u16;
        self.byte((name.len() - 1) as u8);
        self.open.extend_from_slice(name);
    }
}

fn spelt_at(bytes: &[u8], at: usize) -> Option<&[u8]> {
    let (length, rest) = bytes.get(at..)?.split_first()?;
    rest.get(..=usize::from(*length))
}

/// Reads the events of a buffer, each with its time in a replay.
pub(super) struct Reader<'a> {
    chunks: std::slice::Iter<'a, Chunk>,
    bytes: &'a [u8],
    at: usize,
    position: Position,
    /// Every call names the same few, and so they share their memory.
    dimensions: BTreeMap<&'a str, DimensionName>,
}

impl<'a> Reader<'a> {
    pub(super) fn new(chunks: &'a [Chunk]) -> Reader<'a> {
        Reader {
            chunks: chunks.iter(),
            bytes: &[],
            at: 0,
            position: (0, 0),
            dimensions: BTreeMap::new(),
        }
    }

    pub(super) fn index(&self) -> u64 {
        self.position.0
    }

    pub(super) fn byte(&mut self) -> Option<u8> {
        self.bytes().map(|[byte]| byte)
    }

    pub(super) fn bytes<const N: usize>(&mut self) -> Option<[u8; N]> {
        let bytes = *self.bytes.get(self.at..)?.first_chunk()?;
        self.at += N;
        Some(bytes)
    }

    pub(super) fn number(&mut self) -> Option<u64> {
        let mut number = 0;
        for shift in (0..u64::BITS).step_by(7) {
            let byte = self.byte()?;
            number |= u64::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                break;
            }
        }
        Some(number)
    }

    fn after(&mut self, from: u64) -> Option<u64> {
        let number = self.number()?;
        Some(from.wrapping_add((number >> 1) ^ (number & 1).wrapping_neg()))
    }

    pub(super) fn name(&mut self) -> Option<&'a str> {
        let name = if *self.bytes.get(self.at)? & REFERENCE == 0 {
            let name = spelt_at(self.bytes, self.at)?;
            self.at += 1 + name.len();
            name
        } else {
            let [high, low] = self.bytes()?;
            let at = u16::from_be_bytes([high & !REFERENCE, low]);
            spelt_at(self.bytes, at.into())?
        };
        str::from_utf8(name).ok()
    }

    pub(super) fn dimension(&mut self) -> Option<DimensionName> {
        let text = self.name()?;
        if let Some(known) = self.dimensions.get(text) {
            return Some(known.clone());
        }
        let name = DimensionName::new(text).ok()?;
        self.dimensions.insert(text, name.clone());
        Some(name)
    }
}

impl Iterator for Reader<'_> {
    type Item = (Micros, Event);

    fn next(&mut self) -> Option<(Micros, Event)> {
        loop {
            match self.byte() {
                None => {
                    self.bytes = &self.chunks.next()?.bytes;
                    (self.at, self.position) = (0, (0, 0));
                }
                Some(ENTRY) => {
                    self.position = (self.after(self.position.0)?, self.after(self.position.1)?);
                }
                Some(tag) => {
                    let event = self.event(tag);
                    debug_assert!(event.is_some(), "what was written can be read");
                    return Some((self.position.1 + ORIGIN, event?));
                }
            }
        }
    }
}
