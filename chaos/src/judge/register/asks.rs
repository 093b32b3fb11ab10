//! Enters the decisions of asks.

use super::accounts::Caller;
use super::{At, Charge, Entered, Register, Status, require};
use crate::judge::Check;
use std::collections::BTreeMap;
use weir_admission::limits::{EXPIRE_MIN, RELEASED_MEMORY};
use weir_admission::{Admit, AdmitOutcome, Admitted, Deferred, DimensionName, Rejected, WhenFull};

impl<'a> Register<'a> {
    pub(super) fn ask(&mut self, at: At, ask: &'a Admit, outcome: &'a AdmitOutcome) -> Entered {
        match outcome {
            AdmitOutcome::Admitted(admitted) if admitted.grant == Some(at.position) => {
                self.decide(at, ask).and(self.grant(at, ask, admitted))
            }
            AdmitOutcome::Admitted(admitted) => self.grant_again(at, ask, admitted),
            AdmitOutcome::Deferred(deferred) => self.defer(at, ask, deferred),
            AdmitOutcome::Rejected(Rejected::Stale | Rejected::IdConflict) => Ok(()),
            AdmitOutcome::Rejected(rejected) => self.reject(at, ask, rejected),
        }
    }

    /// A rejected ask takes back the grant or the place of an earlier one.
    fn reject(&mut self, at: At, ask: &'a Admit, rejected: &Rejected) -> Entered {
        let admission = self.admission(at, &ask.admission_id);
        (admission.place, admission.is_granted) = (None, false);
        let (_, charge) = self.attempt(&ask.admission_id, ask.attempt);
        if let Some(charge) = charge.filter(|it| it.status == Status::Open) {
            charge.end(Status::Refunded, at.now_us);
        }
        let policy = self.policy;
        let is_allowed = match rejected {
            Rejected::QueueMax { limit: None, .. } => policy.queue_max.is_some(),
            Rejected::QueueMax {
                limit: Some(name), ..
            } => (policy.scoped_limits.iter())
                .any(|it| it.name == *name && it.enforce && it.queue_max.is_some()),
            Rejected::Shed => match policy.when_full {
                WhenFull::Refuse => false,
                WhenFull::DropOldest => true,
                WhenFull::ShedLowest => {
                    (policy.priorities.first()).is_some_and(|it| it.name != ask.priority)
                }
            },
            // Their callers know whether to expect these.
            Rejected::NeverFits { .. } | Rejected::Stale | Rejected::IdConflict => true,
            Rejected::Deadline { .. } => ask.deadline.is_some(),
            Rejected::QueueFull { .. }
            | Rejected::AccountsFull { .. }
            | Rejected::ModelsFull { .. } => false,
        };
        require(
            is_allowed,
            Check::Expected,
            "the policy gives no reason to reject",
        )
    }

    /// An ask is decided anew, which takes back a grant that its attempt owns.
    fn decide(&mut self, at: At, ask: &'a Admit) -> Entered {
        let (attempt, charge) = self.attempt(&ask.admission_id, ask.attempt);
        let (is_newest, may_be_forgotten) =
            (ask.ask > attempt.ask, at.now_us >= attempt.known_until_us);
        (attempt.ask, attempt.known_until_us) = (ask.ask, at.now_us + RELEASED_MEMORY);
        if may_be_forgotten {
            attempt.forgotten = attempt.charge;
        }
        let stays_charged = charge.is_some_and(|charge| {
            if is_newest && charge.status == Status::Open {
                charge.end(Status::Refunded, at.now_us);
            }
            charge.status != Status::Refunded
        });
        require(
            may_be_forgotten || is_newest,
            Check::OneEffect,
            "an old ask is decided anew",
        )?;
        require(
            !stays_charged || attempt.forgotten == attempt.charge,
            Check::OneEffect,
            "an attempt that was sent is decided anew",
        )
    }

    fn grant(&mut self, at: At, ask: &'a Admit, admitted: &'a Admitted) -> Entered {
        let caller = Caller {
            tenant: &ask.tenant,
            priority: ask.priority.as_str(),
            labels: &ask.labels,
        };
        let (mut charge, accounts) = (
            Charge::granted(at, caller, (ask, admitted), self.policy),
            self.accounts_of(at, caller),
        );
        charge.accounts.clone_from(&accounts);
        let price = charge.price_of(|_| None);
        self.charges.insert(at.position, charge);
        self.attempt(&ask.admission_id, ask.attempt).0.charge = Some(at.position);
        let admission = self.admission(at, &ask.admission_id);
        admission.place = None;
        admission.is_granted = true;
        admission.grants.push((at.position, at.applied_us));
        self.advance(at, |it| it.admitted += 1);
        // Policies of the workload reserve the upper bound.
        let mut cost: BTreeMap<_, _> = ask.cost.iter().chain(ask.cost_max.iter()).collect();
        let money = DimensionName::new(DimensionName::MICRO_USD).ok();
        cost.extend(money.as_ref().zip(price.map(|it| it.micro_usd())));
        // From version 5, that holds only in the dimensions of the limits that count the call.
        let scoped = accounts
            .iter()
            .filter_map(|(it, _)| self.policy.scoped_limits.get(it.limit));
        let plain = self.policy.limits.iter().map(|it| &it.dimension);
        let reserved = Vec::from_iter(plain.chain(scoped.map(|it| &it.dimension)));
        let is_cost =
            |((dimension, units), (due, upper)): ((&DimensionName, u64), (&DimensionName, u64))| {
                let is_free = at.rules.tells_estimates_apart() && !reserved.contains(&due);
                let lower = ask.cost.get(due).filter(|_| is_free).unwrap_or(upper);
                dimension == due && (lower..=upper).contains(&units)
            };
        require(
            admitted.charged.len() == cost.len() && admitted.charged.iter().zip(cost).all(is_cost),
            Check::AllOrNothing,
            "the charge is not the cost",
        )
        .and(self.check_slots(at, &accounts))
    }

    fn grant_again(&mut self, at: At, ask: &'a Admit, admitted: &Admitted) -> Entered {
        let (attempt, charge) = self.attempt(&ask.admission_id, ask.attempt);
        let is_own = attempt.charge == admitted.grant && ask.ask >= attempt.ask;
        let charge = charge.filter(|it| is_own && it.status == Status::Open);
        let charge = charge.ok_or((
            Check::OneEffect,
            "an ask gets a grant that it does not hold",
        ))?;
        // An election in between may have held cluster time back.
        let told_us = at.applied_us + admitted.start_in;
        charge.starts_after_us = charge.starts_after_us.min(told_us);
        charge.started_by_us = charge.started_by_us.max(told_us);
        attempt.ask = ask.ask;
        Ok(())
    }

    fn defer(&mut self, at: At, ask: &'a Admit, deferred: &Deferred) -> Entered {
        let mut unenforced = self.policy.scoped_limits.iter().filter(|it| !it.enforce);
        require(
            !unenforced.any(|it| deferred.limit.as_ref() == Some(&it.name)),
            Check::Expected,
            "a limit that is not enforced holds a call",
        )?;
        let is_duplicate = self.attempt(&ask.admission_id, ask.attempt).0.ask == ask.ask;
        let admission = self.admission(at, &ask.admission_id);
        admission.is_granted = false;
        let is_same = |(ticket, _)| deferred.ticket == Some(ticket);
        if is_duplicate && admission.place.is_some_and(is_same) {
            return Ok(());
        }
        let kept = admission
            .place
            .filter(|(_, until_us)| at.now_us < *until_us);
        // Not `place_until`: the end of a session shortens that.
        admission.place = deferred
            .ticket
            .map(|ticket| (ticket, at.now_us + EXPIRE_MIN));
        require(
            kept.is_none_or(is_same),
            Check::OnePlace,
            "a waiting call gets another place",
        )
        .and(self.decide(at, ask))
    }
}
