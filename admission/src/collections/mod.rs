//! Containers for the hundreds of thousands of records that a busy target remembers.
//!
//! Those of the standard library fall short in two ways: the order of a hash table differs between replicas, and none
//! can be copied in steps while it changes. [`digest_map`] is a hash table whose order never shows, and [`paged_queue`]
//! a FIFO queue that grows without being copied. Both take part in [checkpoints](crate::encoding::checkpoint). [`hash`]
//! makes the keyed digests that stand for names. It is written out here because its results are stored, so they must
//! never change. [`by_tenant`] finds the entries of one tenant, and keeps any tenant from filling a table.
//!
//! [`lean`] fills and sorts the standard containers with less code to compile, for all crates.

pub(crate) mod by_tenant;
pub(crate) mod digest_map;
pub(crate) mod hash;
pub mod lean;
pub(crate) mod paged_queue;
