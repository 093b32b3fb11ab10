//! TODO-TEACH

pub(crate) mod branches;
pub(crate) mod distance;
pub(crate) mod latency;
pub(crate) mod leaders;
pub(crate) mod shard_backoff;
pub(crate) mod shard_table;
