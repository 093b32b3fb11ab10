//! The size of a block, and what is kept for a branch that may go on alone.

use super::{Loans, Logged, Metered};
use crate::limits::{BLOCK_IDLE_MILLI, BLOCKS_BUSY_MILLI, PACED_PERIOD_MAX};
use crate::types::time::Time;
use crate::{Policy, Renew};

impl Metered<'_> {
    /// The units that all blocks together get of a busy limit.
    pub(crate) fn busy_blocks(self) -> u64 {
        milli(self.limit.cap, BLOCKS_BUSY_MILLI)
    }
}

impl Loans {
    /// The block that a limit would give to one more branch, whose calls cost about `call`. It `is_contended` if calls wait.
    pub(crate) fn wanted(
        &self,
        now: Time,
        of: Metered<'_>,
        (room, call): (u64, u64),
        is_contended: bool,
    ) -> u64 {
        if !of.limit.kind.allows_blocks() || self.are_recalled(now) {
            return 0;
        }
        let branches = self.count(now, of).saturating_add(1);
        let least = part(of.busy_blocks(), 1, branches);
        // What a dead branch has of a budget is lost for a long time.
        if is_contended || of.limit.per > PACED_PERIOD_MAX {
            return least;
        }
        // At most half of the room, because the grants that restore the block need as much again.
        let spare = part(room, 1, branches.max(2));
        least.max(spare.min(milli(of.limit.cap, BLOCK_IDLE_MILLI).max(call)))
    }
}

impl Renew {
    /// The units to keep for a branch in each limit: its reported use, as far as the logs bear it out. Under a lowered
    /// cap they shrink in proportion.
    pub(crate) fn kept(&self, (policy, version): (&Policy, u64), logged: &[u64]) -> Vec<u64> {
        let applies = self.policy_version == version && self.used.len() == policy.limits.len();
        if policy.alone_for == 0 || !applies {
            return Vec::new();
        }
        let each = policy.limits.iter().zip(logged).zip(&self.used);
        each.map(|((limit, logged), used)| {
            part(*used.min(logged), limit.cap, limit.cap.max(*logged))
        })
        .collect()
    }

    /// Keeps no more than will still be in the logs when the branch counts as silent, if it tells the ages of its starts.
    pub(crate) fn bound_by_ages(
        &self,
        now: Time,
        policy: &Policy,
        kept: &mut [u64],
    ) -> Vec<Logged> {
        let each = policy.limits.iter().zip(&self.used_by_age).zip(kept);
        each.map(|((limit, by_age), kept)| {
            let logged = Logged::new(now, limit.per, by_age);
            *kept = logged.units().min(*kept);
            logged
        })
        .collect()
    }
}

/// `units * times / over`, rounded down; 0 if `over` is.
fn part(units: u64, times: u64, over: u64) -> u64 {
    let part = u128::from(units)
        .saturating_mul(times.into())
        .checked_div(over.into());
    part.map_or(0, |part| u64::try_from(part).unwrap_or(u64::MAX))
}

fn milli(cap: u64, thousandths: u64) -> u64 {
    part(cap, thousandths, 1_000)
}
