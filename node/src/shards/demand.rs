//! Counts in which regions the admitted calls are, so that a shard's leader can be moved to its callers.

use super::batch::Decided;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use weir_admission::{
    AdmitOutcome, Operation, Outcome, RegionName, ShardId, WorkerOperation, WorkerOutcome,
};

/// Admitted calls by the region of their branch, which is a member; `None` for workers that asked directly.
pub(crate) type CallsByRegion = BTreeMap<Option<RegionName>, u64>;

/// The calls that this node has admitted in the current round, by shard. Clones share them.
#[derive(Clone, Default)]
pub(crate) struct Demand(Arc<Mutex<BTreeMap<ShardId, CallsByRegion>>>);

impl Demand {
    /// Counts grants, not asks: how often a waiting call asks depends on its distance.
    pub(crate) fn count(&self, shard: ShardId, region: Option<&RegionName>, decided: &Decided) {
        let is_grant = |decided: &&_| matches!(decided, (Operation::Worker(WorkerOperation::Admit(ask)), Outcome::Worker(WorkerOutcome::Admit(AdmitOutcome::Admitted(_)))) if !ask.dry_run);
        let grants = decided.iter().filter(is_grant).count() as u64;
        *self
            .lock()
            .entry(shard)
            .or_default()
            .entry(region.cloned())
            .or_default() += grants;
    }

    /// Ends the current round of a shard, and returns its calls.
    pub(crate) fn take(&self, shard: ShardId) -> CallsByRegion {
        self.lock().remove(&shard).unwrap_or_default()
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<ShardId, CallsByRegion>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
