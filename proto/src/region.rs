//! What workers and branches agree on. All of it is part of the wire contract.

use std::ops::RangeInclusive;
use weir_admission::ShardId;

/// The header in which a worker names its region, in UTF-8. A node of that region then serves it as a branch.
pub const REGION_HEADER: &str = "weir-region-bin";

/// An ask whose number is a multiple of this may start on a block: its caller has skipped the numbers since the
/// multiple before, and the branch asks the leader with those. So the caller's next ask or cancel supersedes all that
/// the branch has sent, whichever node it reaches. It is enough for a call that waits at the leader for hours.
pub const ASK_STRIDE: u32 = 1024;

/// The number after `last` that leaves a branch its numbers; `None` if there is none.
pub fn next_stride(last: u32) -> Option<u32> {
    last.checked_add(ASK_STRIDE)?
        .checked_next_multiple_of(ASK_STRIDE)
}

/// The numbers with which a branch may ask the leader for a worker's ask, if it leaves any.
pub fn spare_numbers(ask: u32) -> Option<RangeInclusive<u32>> {
    let before = ask.checked_sub(ASK_STRIDE)?;
    ask.is_multiple_of(ASK_STRIDE).then(|| before + 1..=ask)
}

/// Among the nodes of a region, the one with the highest rank is the branch of a shard: SplitMix64's finalizer of
/// the node's id XOR the shard in the upper half.
pub fn branch_rank(node: u64, shard: ShardId) -> u64 {
    let mut z = node ^ (u64::from(shard.0) << 32);
    z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    z ^ (z >> 31)
}
