//! The small values from which everything else is built. Each is checked when it is made, so the rules never meet an
//! invalid one.
//!
//! Callers speak of [`name`]s, of [`labels`] and of [`amounts`] by dimension. Inside a target, a cost is an array of [`units`] by the
//! dimension's index, and a principal is the digest of an [`owner`]. All [`time`] is in whole microseconds of cluster
//! time. There are no floats, and arithmetic saturates, so every replica computes the same result and none can panic.
//! [`shard`] says which shard a target belongs to; clients compute that too. [`text`] compares and checks the bytes of names.
//! [`home`] says which upstream a conversation belongs to, also for nodes and clients in an outage.

pub(crate) mod amounts;
pub(crate) mod home;
pub(crate) mod labels;
pub(crate) mod name;
pub(crate) mod owner;
pub(crate) mod pattern;
pub(crate) mod shard;
pub(crate) mod text;
pub(crate) mod time;
pub(crate) mod units;
