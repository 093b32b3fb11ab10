//! Entry points for the fuzz targets and crash tests: the log's stored formats.

use super::engine::last_hard_state;
use super::record::{self, HardState};
use crate::types::Entry;

/// Decodes a stored entry and encodes it again; `None` if it is refused.
pub fn rewrite_record(record: Vec<u8>, index: u64) -> Option<Vec<u8>> {
    let entry = record::decode(record, index).ok()?;
    record::encode(&entry).ok()
}

/// Encodes an entry; `None` if it is refused.
pub fn record_of(entry: &Entry) -> Option<Vec<u8>> {
    record::encode(entry).ok()
}

/// Decodes a group's hard state and encodes it again; `None` if it is refused.
pub fn rewrite_hard_state(bytes: &[u8]) -> Option<Vec<u8>> {
    HardState::decode(bytes).ok()?.encode().ok()
}

/// Encodes an empty hard state.
pub fn hard_state() -> Option<Vec<u8>> {
    HardState::default().encode().ok()
}

/// The log of a shard after a write.
#[derive(Clone, Copy, Debug)]
pub struct LogWrite {
    /// The term of the shard's vote; 0 without one.
    pub term: u64,
    /// The node that the shard's vote is for.
    pub voted_for: Option<u64>,
    /// True if that node is known to have won.
    pub elected: bool,
    /// Index of the first entry.
    pub start: u64,
    /// Index after the last entry.
    pub end: u64,
}

/// Reads the bytes of one write to the log file of a node with one shard; `None` if they are something else.
pub fn read_log_write(written: &[u8]) -> Option<LogWrite> {
    let hard = HardState::decode(last_hard_state(written)?).ok()?;
    Some(LogWrite {
        term: hard.vote.map_or(0, |vote| vote.leader_id.term),
        voted_for: hard.vote.map(|vote| vote.leader_id.voted_for),
        elected: hard.vote.is_some_and(|vote| vote.committed),
        start: hard.start,
        end: hard.end,
    })
}
