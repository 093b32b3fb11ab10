//! Histograms of waits that can be added up.
//!
//! Each doubling of a wait has 16 buckets, so the middle of a bucket is at most 1/32 away from any wait in it. A bucket is
//! named by its upper bound in microseconds, which belongs to it.

use crate::v1;
use std::collections::BTreeMap;

/// Bits of a wait that select its bucket within one doubling.
const BITS: u32 = 4;
/// The first bucket after that of no wait at all. Nobody tells shorter waits apart.
const SHORTEST_US: u64 = 1024;
/// The last bucket: 203 days.
const LONGEST_US: u64 = 1 << 44;

/// The upper bound of a wait's bucket; 0 for a call that started at once.
pub fn bucket_us(wait_us: u64) -> u64 {
    if wait_us == 0 {
        return 0;
    }
    let wait_us = wait_us.clamp(SHORTEST_US, LONGEST_US);
    wait_us.next_multiple_of(width_us(wait_us))
}

fn width_us(wait_us: u64) -> u64 {
    let doubling = wait_us.saturating_sub(1).checked_ilog2().unwrap_or(0);
    1 << doubling.saturating_sub(BITS)
}

/// Calls by bucket with their percentiles; `None` without any call.
pub fn summary(buckets: BTreeMap<u64, u64>) -> Option<v1::Waits> {
    let calls: u128 = buckets.values().map(|it| u128::from(*it)).sum();
    let percentile = |percent: u128| {
        let (rank, mut seen) = ((calls * percent).div_ceil(100), 0);
        let (bound_us, _) = buckets.iter().find(|(_, calls)| {
            seen += u128::from(**calls);
            seen >= rank.max(1)
        })?;
        Some(bound_us - width_us(*bound_us) / 2)
    };
    Some(v1::Waits {
        p50_us: percentile(50)?,
        p95_us: percentile(95)?,
        buckets,
    })
}
