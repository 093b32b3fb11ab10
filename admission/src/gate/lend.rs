//! How a loan is extended, and how the meters count it.

use super::Target;
use crate::limits::RECALL_TAKES;
use crate::loans::{Loan, Metered, Offer};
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
        let (policy, policy_version) = (self.policies.settings(), self.policies.version());
        let is_contended = self.fair_queue.is_anyone_waiting();
        let logged: Vec<u64> = self.meters.used(now).collect();
        let mut blocks: BTreeMap<&DimensionName, (u64, u64)> = BTreeMap::new();
        for (of, logged) in self.meters.metered().zip(&logged) {
            let taken = [*logged, self.loans.lent(now, of), loan.kept(now, of.limit)];
            let room = taken.into_iter().fold(of.limit.cap, u64::saturating_sub);
            let dimension = &of.limit.dimension;
            let call = renew.call.get(dimension).unwrap_or(0);
            let wanted = self.loans.wanted(now, of, (room, call), is_contended);
            let size = wanted.min(room.max(loan.retained(now, policy_version, dimension)));
            let least = blocks.entry(dimension).or_insert((wanted, size));
            *least = (least.0.min(wanted), least.1.min(size));
        }
        let mut kept = renew.kept((policy, policy_version), &logged);
        let logged = match self.rules.keeps_use_by_age() {
            true => renew.bound_by_ages(now, policy, &mut kept),
            false => Vec::new(),
        };
        Offer {
            policy_version,
            wanted: Amounts::without_zeros(blocks.iter().map(|(it, (wanted, _))| (*it, *wanted))),
            size: Amounts::without_zeros(blocks.iter().map(|(it, (_, size))| (*it, *size))),
            kept,
            logged,
        }
    }

    /// Tells the meters what the loans count from now on.
    pub(super) fn count_loans(&mut self, now: Time) {
        let limits: Vec<_> = self.meters.metered().collect();
        self.loans.review(now, &limits, self.policies.version());
        self.meters.set_lent(|of| self.loans.lent(now, of));
    }

    /// Recalls all blocks if a call that is `due` back then would never fit beside them.
    pub(super) fn make_way(&mut self, cost: &Units, due: Time) {
        let is_too_large = |of: Metered<'_>| {
            let cost = self.dimensions.units_of(cost, &of.limit.dimension);
            cost.saturating_add(of.busy_blocks()) > of.limit.cap
        };
        if !self.loans.is_empty() && self.meters.metered().any(is_too_large) {
            self.loans
                .recall(due.after(self.timing().lapse()).after(RECALL_TAKES));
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
        self.count_ungated(now, start, (&units, |_, index| at(&units, index)), None);
    }
}
