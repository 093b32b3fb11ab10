//! One walk over a shard's state, in slices.

use crate::limits::{WORK_PER_LIMIT, WORK_PER_QUOTA, WORK_PER_SLICE, WORK_PER_TARGET};
use crate::request::shards::Shards;
use weir_admission::{Policy, Stamp, State, TargetView};
use weir_raft::Group;

/// Reads a shard piece by piece, and counts the work. The state may change between two pieces.
pub(super) struct Pass {
    shards: Shards,
    group: Group,
    /// The shard's time at the beginning of this slice.
    now: Stamp,
    work: u64,
    /// The work at which this slice ends.
    slice_until: u64,
}

impl Pass {
    pub(super) fn new(shards: &Shards, group: &Group) -> Pass {
        Pass {
            shards: shards.clone(),
            group: group.clone(),
            now: group.now(),
            work: 0,
            slice_until: WORK_PER_SLICE,
        }
    }

    /// Reads one piece. `read` gets the shard's time, and adds its work to the last argument.
    pub(super) async fn read<R>(&mut self, read: impl FnOnce(&State, Stamp, &mut u64) -> R) -> R {
        if self.work >= self.slice_until {
            tokio::task::yield_now().await;
            (self.now, self.slice_until) = (self.group.now(), self.work + WORK_PER_SLICE);
        }
        let (now, work) = (self.now, &mut self.work);
        (self.group).peek(|state| read(state, now.max(state.now()), work))
    }

    /// All work so far.
    pub(super) fn work(&self) -> u64 {
        self.work
    }

    pub(super) fn shards(&self) -> &Shards {
        &self.shards
    }
}

/// The work that a view has taken.
pub(super) fn work_of_view(view: &TargetView<&Policy>) -> u64 {
    let providers = view.provider_accounts.iter();
    let followed: usize = providers
        .map(|it| 1 + it.limits.len() + it.models.len())
        .sum();
    let own = view.limits.len() + view.accounts.limits.len() + view.priorities.len();
    WORK_PER_TARGET + WORK_PER_LIMIT * (own + followed + view.loans.len()) as u64
}

/// The work of one quota under a policy.
pub(super) fn work_of_quota(policy: &Policy) -> u64 {
    let rows = policy.limits.len() + policy.scoped_limits.len() + policy.tiers.len();
    WORK_PER_QUOTA + WORK_PER_LIMIT * rows as u64
}
