//! TODO-TEACH

pub(crate) mod amounts;
pub(crate) mod name;
pub(crate) mod owner;
pub(crate) mod shard;
pub(crate) mod time;
pub(crate) mod units;
