//! Reads the history of use. A read writes nothing: its `source` is the store together with what is not written yet.
//!
//! `fold` sums rows into steps, and finds the times that this node knows. Steps that are over do not change, so the `cache`
//! keeps them for whoever polls a chart. `sums` adds up each tenant over a whole range, for the shares.

mod cache;
mod fold;
mod source;
mod sums;

pub(super) use self::cache::Cache;
pub(super) use self::source::Source;
pub(super) use self::sums::tenant_sums;

use super::store::StoreError;
use super::store::row::RowError;
use weir_proto::v1 as wire;

/// The name that stands for all entries without a row of their own.
pub const OTHER: &str = "(other)";

/// Why a read failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReadError {
    /// More points or rows than one answer may have.
    #[error("too many points")]
    TooManyPoints,
    /// Too many other reads are waiting.
    #[error("too many reads are waiting")]
    Busy,
    /// The node is stopping.
    #[error("the node is stopping")]
    Stopped,
}

/// The result of a read.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Answer {
    /// Ordered by step and name.
    pub points: Vec<wire::HistoryPoint>,
    /// The parts of the range in which this node led the target's shard, and of which it has all counts.
    pub recorded: Vec<wire::TimeSpan>,
    /// The first minute of the stored history.
    pub oldest_minute: Option<u32>,
    /// Why the store is unavailable; empty if it works.
    pub trouble: String,
}

/// Why a scan ended early.
#[derive(Debug)]
pub(super) enum Failure {
    TooMany,
    Store(StoreError),
}

impl From<StoreError> for Failure {
    fn from(error: StoreError) -> Failure {
        Failure::Store(error)
    }
}

impl From<RowError> for Failure {
    fn from(error: RowError) -> Failure {
        Failure::Store(error.into())
    }
}
