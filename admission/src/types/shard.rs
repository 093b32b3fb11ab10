//! Maps targets to shards.

use crate::TargetName;

/// Number of a shard, from 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ShardId(pub u32);

/// The pool of a target: its name up to the first `/`.
pub fn pool_of(target: &TargetName) -> &str {
    let name = target.as_str();
    name.split_once('/').map_or(name, |(pool, _)| pool)
}

/// The shard of a target in a cluster of `shards` shards (0 counts as 1).
///
/// 64-bit FNV-1a of the pool's bytes, upper half XORed into the lower, modulo `shards`. Part of the wire
/// contract: clients in every language compute it.
pub fn shard_of(target: &TargetName, shards: u32) -> ShardId {
    let mut hash: u64 = 0xcbf2_9ce4_8422_2325;
    for byte in target.as_str().bytes().take_while(|byte| *byte != b'/') {
        hash = (hash ^ u64::from(byte)).wrapping_mul(0x0000_0100_0000_01b3);
    }
    let folded = hash ^ (hash >> 32);
    let shard = folded.checked_rem(u64::from(shards.max(1))).unwrap_or(0);
    ShardId(u32::try_from(shard).unwrap_or(0))
}
