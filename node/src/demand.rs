//! Where the asks come from that this node decides as a leader.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use weir_admission::{RegionName, ShardId};

/// Asks by shard and by the region of their branch, if they came through one. Dry runs do not count.
pub type Asks = BTreeMap<(ShardId, Option<RegionName>), u64>;

/// Counts asks, under one key for each shard and region of a member.
#[derive(Debug, Default)]
pub struct Demand(Mutex<Asks>);

impl Demand {
    fn asks(&self) -> MutexGuard<'_, Asks> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn count(&self, shard: ShardId, region: Option<&RegionName>, more: usize) {
        *self.asks().entry((shard, region.cloned())).or_default() += more as u64;
    }

    /// The asks since the last call.
    pub fn take(&self) -> Asks {
        std::mem::take(&mut self.asks())
    }
}
