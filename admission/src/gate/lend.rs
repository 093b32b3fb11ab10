//! How a loan is extended: the size of a block, and what is kept for a branch that may go on alone.

use super::Target;
use crate::limits::{BLOCK_IDLE_MILLI, BLOCKS_BUSY_MILLI, PACED_PERIOD_MAX, RECALL_TAKES};
use crate::loans::{Loan, Logged, Metered, Offer};
use crate::types::time::Time;
use crate::types::units::{Units, at};
use crate::{Amounts, DimensionName, Lent, Renew, RenewOutcome};
use std::collections::BTreeMap;

impl Target {
    /// Answers a valid request to extend a loan. The target has a policy.
    pub(crate) fn extend_loan(&mut self, now: Time, renew: &Renew) -> RenewOutcome {
        match self.loans.get(renew.branch) {
            Some(loan) if renew.number <= loan.number() => return RenewOutcome::Stale,
            None if self.loans.is_full() => return RenewOutcome::Full,
            Some(_) | None => {}
        }
        let known = self.loans.take_out(now, renew.branch);
        let mut loan = known.unwrap_or_else(|| Loan::new(now, renew));
        loan.note_extension(renew);
        let policy = self.policies.settings();
        let lends = policy.lends_blocks() && !renew.call.is_zero();
        let offer = if lends && self.traffic.held_for(now) == 0 {
            self.offer(now, renew, &loan)
        } else {
            Offer::nothing(self.policies.version())
        };
        loan.answer(now, &offer, policy);
        // Versions begin anew once a deleted target is forgotten, and so do its loans.
        let has_policy =
            renew.policy_version == offer.policy_version && (!lends || loan.is_known_to(renew));
        let policy = (!has_policy).then(|| policy.clone());
        let is_given_back = renew.call.is_zero() && renew.holds.is_zero() && !renew.alone;
        if lends || !(is_given_back || loan.is_unused()) {
            self.loans.insert(renew.branch, loan);
        }
        self.count_loans(now);
        RenewOutcome::Lent(Box::new(Lent {
            number: renew.number,
            size: offer.size,
            kept: offer.kept,
            policy_version: offer.policy_version,
            policy,
        }))
    }

    /// The block to offer a branch: in each dimension, the least that any of its limits allows. The `loan` is not among
    /// the target's at this point.
    fn offer(&self, now: Time, renew: &Renew, loan: &Loan) -> Offer {
        let policy_version = self.policies.version();
        let logged: Vec<u64> = self.meters.used(now).collect();
        let mut blocks: BTreeMap<&DimensionName, (u64, u64)> = BTreeMap::new();
        for (of, logged) in self.meters.metered().zip(&logged) {
            let taken = [*logged, self.loans.lent(now, of), loan.kept(now, of.limit)];
            let room = taken.into_iter().fold(of.limit.cap, u64::saturating_sub);
            let dimension = &of.limit.dimension;
            let wanted = self.wanted(now, of, room, renew.call.get(dimension).unwrap_or(0));
            let size = wanted.min(room.max(loan.retained(now, policy_version, dimension)));
            let least = blocks.entry(dimension).or_insert((wanted, size));
            *least = (least.0.min(wanted), least.1.min(size));
        }
        let mut kept = self.kept(renew, &logged);
        let logged = self.bound_by_ages(now, renew, &mut kept);
        Offer {
            policy_version,
            wanted: Amounts::without_zeros(blocks.iter().map(|(it, (wanted, _))| (*it, *wanted))),
            size: Amounts::without_zeros(blocks.iter().map(|(it, (_, size))| (*it, *size))),
            kept,
            logged,
        }
    }

    /// The block that a limit would give to one more branch, whose calls cost about `call`.
    fn wanted(&self, now: Time, of: Metered<'_>, room: u64, call: u64) -> u64 {
        if !of.limit.kind.allows_blocks() || self.loans.are_recalled(now) {
            return 0;
        }
        let branches = self.loans.count(now, of).saturating_add(1);
        let least = part(milli(of.limit.cap, BLOCKS_BUSY_MILLI), 1, branches);
        // What a dead branch has of a budget is lost for a long time.
        if self.fair_queue.is_anyone_waiting() || of.limit.per > PACED_PERIOD_MAX {
            return least;
        }
        // At most half of the room, because the grants that restore the block need as much again.
        let spare = part(room, 1, branches.max(2));
        least.max(spare.min(milli(of.limit.cap, BLOCK_IDLE_MILLI).max(call)))
    }

    /// The units to keep for a branch in each limit: its reported use, as far as the logs bear it out. Under a lowered
    /// cap they shrink in proportion.
    fn kept(&self, renew: &Renew, logged: &[u64]) -> Vec<u64> {
        let policy = self.policies.settings();
        let applies = renew.policy_version == self.policies.version()
            && renew.used.len() == policy.limits.len();
        if policy.alone_for == 0 || !applies {
            return Vec::new();
        }
        let each = policy.limits.iter().zip(logged).zip(&renew.used);
        each.map(|((limit, logged), used)| {
            part(*used.min(logged), limit.cap, limit.cap.max(*logged))
        })
        .collect()
    }

    /// Keeps no more than will still be in the logs when the branch counts as silent, if it tells the ages of its starts.
    fn bound_by_ages(&self, now: Time, renew: &Renew, kept: &mut [u64]) -> Vec<Logged> {
        if !self.rules.keeps_use_by_age() {
            return Vec::new();
        }
        let limits = self.policies.settings().limits.iter();
        let each = limits.zip(&renew.used_by_age).zip(kept);
        each.map(|((limit, by_age), kept)| {
            let logged = Logged::new(now, limit.per, by_age);
            *kept = logged.units().min(*kept);
            logged
        })
        .collect()
    }

    /// Tells the meters what the loans count from now on.
    pub(super) fn count_loans(&mut self, now: Time) {
        let limits: Vec<_> = self.meters.metered().collect();
        self.loans.review(now, &limits, self.policies.version());
        self.meters.set_lent(|of| self.loans.lent(now, of));
    }

    /// Recalls all blocks if a call that is `due` back then would never fit beside them.
    pub(super) fn make_way(&mut self, cost: &Units, due: Time) {
        let is_too_large = |Metered { limit, .. }: Metered<'_>| {
            let cost = self
                .dimensions
                .index_of(&limit.dimension)
                .map_or(0, |index| at(cost, index));
            cost.saturating_add(milli(limit.cap, BLOCKS_BUSY_MILLI)) > limit.cap
        };
        if !self.loans.is_empty() && self.meters.metered().any(is_too_large) {
            self.loans
                .recall(due.after(self.lapse()).after(RECALL_TAKES));
        }
    }

    /// Counts a start against the limits, but to no tenant.
    pub(crate) fn assume_start(
        &mut self,
        now: Time,
        start: Time,
        dimension: &DimensionName,
        units: u64,
    ) {
        let index = self.dimensions.index_of(dimension);
        let units = std::array::from_fn(|it| if Some(it) == index { units } else { 0 });
        self.count_ungated(now, start, &units, None);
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
