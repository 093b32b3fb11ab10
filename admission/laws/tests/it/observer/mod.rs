//! Works out from a log alone who waits, what each call has cost, and what each account has left.
//!
//! Of the rules' code it uses only the accessors of policies and labels. Where the rules may choose, as with an estimate or a
//! margin, it knows only a range. `calls.rs` follows the attempts, `limits.rs` the limits and what operators do to them, and
//! `accounts.rs` adds the two up.

mod accounts;
mod calls;
mod limits;

pub(crate) use accounts::Range;
pub(crate) use calls::{AttemptKey, Caller, Charge, Waiter};
pub(crate) use limits::Watched;

use crate::fleet::WallClock;
use crate::log::Entry;
use std::collections::BTreeMap;
use weir_admission::{
    AdminOperation, AdminOutcome, GrantId, Micros, Operation, Outcome, Policy, PolicyOutcome,
    SystemOperation, TenantName, TenantOutcome, TierName,
};

/// When an operation was applied: its time, and its number in the log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Moment {
    pub(crate) time: Micros,
    number: usize,
}

#[derive(Default)]
pub(crate) struct Observer {
    pub(crate) now: Moment,
    /// The policy in force, or the last one while the target is deleted.
    pub(crate) policy: Policy,
    last_put: Micros,
    pub(crate) limits: Vec<Watched>,
    pub(crate) waiting: BTreeMap<AttemptKey, Waiter>,
    /// The attempts that have a grant or were reported.
    pub(crate) charges: BTreeMap<AttemptKey, Charge>,
    grants: BTreeMap<GrantId, AttemptKey>,
    /// The tiers that operators have given to tenants outside the policy.
    tiers: BTreeMap<TenantName, TierName>,
    /// True once an operator has given a tenant a cap of its own, which a new limit may inherit.
    has_own_caps: bool,
    /// True once the wall clock has jumped, after which resets may come at other times.
    has_clock_jumped: bool,
    /// The time of the last release that has told of a refusal or a failure.
    pub(crate) last_refusal: Option<Micros>,
}

impl Observer {
    /// Lets time pass without an operation.
    pub(crate) fn advance(&mut self, time: Micros) {
        self.now.time = time;
    }

    pub(crate) fn observe_entry(&mut self, entry: &Entry) {
        self.advance(entry.now);
        (entry.answered()).for_each(|(operation, outcome)| self.observe(operation, outcome));
    }

    pub(crate) fn observe(&mut self, operation: &Operation, outcome: &Outcome) {
        self.now.number += 1;
        match (operation, outcome) {
            (Operation::Worker(operation), _) => self.observe_call(operation, outcome),
            (Operation::Admin(operation), Outcome::Admin(outcome)) => {
                self.observe_operator(operation, outcome);
            }
            (Operation::System(SystemOperation::Calendar(calendar)), _) => {
                self.has_clock_jumped |= calendar.wall != WallClock::default().at(self.now.time);
            }
            (Operation::System(SystemOperation::Renew(_)), _) => self.note_loan(),
            (Operation::System(SystemOperation::UnwakeInherited(_)), _) => {
                (self.waiting.values_mut()).for_each(|it| it.is_wakeable = false);
            }
            _ => {}
        }
    }

    fn observe_operator(&mut self, operation: &AdminOperation, outcome: &AdminOutcome) {
        use AdminOperation::{
            AdjustTenant, DeletePolicy, PutPolicy, ResetLimit, UpdateTenant, WalkTenant,
        };
        use AdminOutcome::{Policy, Tenant};
        match (operation, outcome) {
            (PutPolicy(put), Policy(PolicyOutcome::Put { changed: true, .. })) => {
                self.put(&put.policy);
            }
            (DeletePolicy(_), Policy(PolicyOutcome::Deleted)) => {
                self.limits.clear();
                self.waiting.clear();
            }
            (UpdateTenant(update), Tenant(TenantOutcome::Updated(_))) => self.update(update),
            (AdjustTenant(adjust), Tenant(TenantOutcome::Adjusted { is_new: true })) => {
                self.adjust(adjust);
            }
            (WalkTenant(walk), Tenant(TenantOutcome::Walked { .. })) => self.walk(walk),
            (ResetLimit(reset), Tenant(TenantOutcome::Reset)) => self.reset_limit(&reset.limit),
            _ => {}
        }
    }
}
