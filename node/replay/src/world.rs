//! A state with one target and its own time.

use crate::demand::{ReplayedCall, Ungated, scaled};
use crate::record::event::{Caller, Ending, Wish};
use crate::{Present, ReplayError};
use weir_admission::lean::IntoTree as _;
use weir_admission::limits::{ADJUSTMENT_MAX, CALENDAR_EVERY, VALUE_CAPS_PER_UPDATE_MAX};
use weir_admission::{
    AdjustTenant, AdjustmentId, AdminOutcome, Admit, Amounts, AskName, Billing, Calendar,
    CalendarPeriod, CallOutcome, GrantId, LimitName, Micros, Operation, Outcome, Policy,
    PolicyOutcome, PrepaidUse, Principal, PutPolicy, Release, Report, Response, ScopedKind, Stamp,
    State, SystemOperation, TargetName, UpdateTenant, ValueCap, WallTime, WorkerOperation,
};

pub(crate) struct World<'a> {
    pub(crate) state: State,
    pub(crate) present: &'a Present,
    pub(crate) principal: Principal,
    pub(crate) now: Micros,
    /// The time of the [`Present`].
    end: Micros,
    index: u64,
    /// When the state last got a calendar.
    calendar_at: Micros,
    /// True if the policy in force has the prices under which the calls were recorded.
    has_same_prices: bool,
}

impl<'a> World<'a> {
    /// A state without a policy, long before the `present`, which is at the time `end`.
    pub(crate) fn new(present: &'a Present, end: Micros) -> Result<World<'a>, ReplayError> {
        let principal = Principal::new(Principal::ANONYMOUS).map_err(ReplayError::broken)?;
        Ok(World {
            state: State::with_rules(present.rules),
            present,
            principal,
            now: 0,
            end,
            index: 0,
            calendar_at: 0,
            has_same_prices: false,
        })
    }

    pub(crate) fn copy(&self) -> Result<World<'a>, ReplayError> {
        Ok(World {
            state: State::decode(&self.state.encode()).map_err(ReplayError::broken)?,
            principal: self.principal.clone(),
            ..*self
        })
    }

    pub(crate) fn target(&self) -> &'a TargetName {
        &self.present.target
    }

    pub(crate) fn stamp(&self) -> Stamp {
        Stamp::from_micros(self.now)
    }

    pub(crate) fn wall_at(&self, time: Micros) -> WallTime {
        (self.present.wall + time).saturating_sub(self.end)
    }

    pub(crate) fn time_of(&self, wall: WallTime) -> Micros {
        (self.end + wall).saturating_sub(self.present.wall)
    }

    /// Lets time pass, and tells the fixed windows of it as a leader does.
    pub(crate) fn advance(&mut self, to: Micros) {
        self.now = self.now.max(to);
        if self.now >= self.calendar_at + CALENDAR_EVERY {
            self.tell_calendar();
        }
    }

    fn tell_calendar(&mut self) {
        self.calendar_at = self.now;
        let Some(periods) = self.state.calendar_periods() else {
            return;
        };
        let wall = self.wall_at(self.now);
        let ends =
            |period: CalendarPeriod| (self.present.ends)(&period, wall).map(|it| (period, it));
        let ends = periods.into_iter().filter_map(ends).into_tree();
        self.apply(Calendar {
            wall,
            ends,
            ends_downtime: false,
        });
    }

    pub(crate) fn apply(&mut self, operation: impl Into<Operation>) -> Option<Outcome> {
        self.index += 1;
        let batch = [operation.into()];
        self.state.apply(self.index, self.stamp(), &batch).pop()
    }

    pub(crate) fn put(&mut self, policy: Policy) -> Result<(), ReplayError> {
        if !self.state.rules().includes(policy.rules_needed()) {
            self.apply(Operation::System(SystemOperation::Upgrade(
                policy.rules_needed(),
            )));
        }
        self.has_same_prices = has_same_prices(&policy, &self.present.policy);
        let has_windows = (policy.scoped_limits.iter()).any(|it| it.kind == ScopedKind::Fixed);
        let outcome = self.apply(PutPolicy {
            target: self.target().clone(),
            principal: self.principal.clone(),
            policy,
            expected_version: None,
            drop_credit: true,
        });
        let Some(Outcome::Admin(AdminOutcome::Policy(PolicyOutcome::Put { .. }))) = outcome else {
            return Err(ReplayError::broken(outcome));
        };
        if has_windows {
            self.tell_calendar();
        }
        Ok(())
    }

    /// Gives the tenants those of their terms that the policy in force has a use for. Terms outlast their tiers and limits,
    /// so another policy may bring more of them to life.
    pub(crate) fn set_terms(&mut self, policy: &Policy) {
        let has_each = |name: &LimitName| {
            let mut limits = policy.scoped_limits.iter();
            limits.any(|it| it.name == *name && it.each.is_some())
        };
        for (tenant, terms) in &self.present.terms {
            let tier = terms
                .tier
                .clone()
                .filter(|it| policy.tiers.contains_key(it));
            let caps = terms.caps.iter().filter(|(name, _)| has_each(name));
            self.apply(UpdateTenant {
                tier: tier.map(Some),
                caps: caps
                    .map(|(name, cap)| (name.clone(), Some(*cap)))
                    .into_tree(),
                billing_day: terms.billing_day.map(Some),
                ..UpdateTenant::new(self.target().clone(), tenant.clone())
            });
        }
        let has_members = |cap: &&ValueCap| {
            let mut limits = policy.scoped_limits.iter();
            limits.any(|it| it.name == cap.limit && it.member_label().is_some())
        };
        for (tenant, caps) in &self.present.value_caps {
            for some in caps.chunks(VALUE_CAPS_PER_UPDATE_MAX) {
                let some = some.iter().filter(has_members);
                let some = some.map(|it| ((it.limit.clone(), it.value.clone()), Some(it.cap)));
                self.apply(UpdateTenant {
                    value_caps: some.into_tree(),
                    ..UpdateTenant::new(self.target().clone(), tenant.clone())
                });
            }
        }
    }

    /// Raises or lowers the cap of a caller's account in a fixed window.
    pub(crate) fn add(&mut self, caller: &Caller, limit: &LimitName, mut units: i64) {
        let most = ADJUSTMENT_MAX.cast_signed();
        while units != 0
            && let Ok(id) = AdjustmentId::new(&self.unused_id().to_string())
        {
            let part = units.clamp(-most, most);
            units -= part;
            self.apply(AdjustTenant {
                target: self.target().clone(),
                tenant: caller.tenant.clone(),
                id,
                principal: self.principal.clone(),
                at: self.wall_at(self.now),
                add: [(limit.clone(), part)].into(),
                transfer: None,
                labels: caller.labels.clone(),
            });
        }
    }

    /// An id that no recorded call has.
    pub(crate) fn unused_id(&self) -> u64 {
        u64::MAX - self.index
    }

    /// The ask with this `number` of the call `id`.
    pub(crate) fn ask_of(&self, (id, number): (u64, u32), caller: &Caller, wish: &Wish) -> Admit {
        Admit {
            target: self.target().clone(),
            tenant: caller.tenant.clone(),
            principal: self.principal.clone(),
            priority: caller.priority.clone(),
            admission_id: id.to_le_bytes().into(),
            attempt: 1,
            ask: number,
            cost: wish.cost.clone(),
            cost_max: wish.cost_max.clone(),
            labels_digest: 0,
            deadline: None,
            dry_run: false,
            wake: wish.wake,
            answer_within: wish.answer_within,
            labels: caller.labels.clone(),
            calls: 0,
            routing: wish.routing.clone(),
            asker: Default::default(),
        }
    }

    pub(crate) fn cancel(&mut self, (id, number): (u64, u32), caller: &Caller) {
        let name = AskName {
            target: self.target().clone(),
            tenant: caller.tenant.clone(),
            principal: self.principal.clone(),
            admission_id: id.to_le_bytes().into(),
            attempt: 1,
            ask: number,
        };
        self.apply(Operation::Worker(WorkerOperation::Cancel(Box::new(name))));
    }

    pub(crate) fn release(&mut self, grant: GrantId, ending: &Ending, response: Option<Response>) {
        self.apply(self.release_of(grant, ending, response));
    }

    /// Ends a grant for this many of the prepaid calls that `call` stands for.
    pub(crate) fn release_prepaid(
        &mut self,
        (grant, calls): (GrantId, u32),
        call: &ReplayedCall,
        ending: &Ending,
        response: Option<Response>,
    ) {
        let calls = calls * u32::from(ending.outcome != CallOutcome::NotSent);
        let (wish, actual) = (&call.wish, call.use_of(calls, ending));
        let counted = ending.counted.as_ref().filter(|it| **it != ending.actual);
        let step = PrepaidUse {
            step: 1,
            started: calls,
            ended: calls,
            cost: scaled(&wish.cost, calls, 1),
            cost_max: scaled(&wish.cost_max, calls, 1),
            used: actual.clone(),
            counted: counted.map(|it| scaled(it, calls, 1)).unwrap_or_default(),
            ..PrepaidUse::default()
        };
        self.apply(Release {
            actual,
            prepaid: Some(Box::new(step)),
            ..self.release_of(grant, ending, response)
        });
    }

    fn release_of(&self, grant: GrantId, ending: &Ending, response: Option<Response>) -> Release {
        Release {
            target: self.target().clone(),
            principal: self.principal.clone(),
            grant,
            actual: ending.actual.clone(),
            outcome: ending.outcome,
            sent_late: ending.sent_late,
            response: response.map(Box::new),
            prepaid: None,
            billing: self.billing_of(ending),
        }
    }

    /// A recording has no responses to price anew, so under other prices a call gets their plain ones.
    fn billing_of(&self, ending: &Ending) -> Billing {
        Billing {
            price: ending.billing.price.filter(|_| self.has_same_prices),
            ..ending.billing
        }
    }

    /// Charges these units just now.
    pub(crate) fn report(&mut self, caller: &Caller, actual: Amounts) {
        self.apply(self.report_of(caller, &Ending::plain(CallOutcome::Ok, actual)));
    }

    /// Charges a recorded call that was sent without a decision, as if it had this `ending`.
    pub(crate) fn report_ungated(&mut self, caller: &Caller, call: &Ungated, ending: &Ending) {
        let (cost, cost_max) = call.costs.clone();
        self.apply(Report {
            age: call.age,
            cost,
            cost_max,
            ..self.report_of(caller, ending)
        });
    }

    fn report_of(&self, caller: &Caller, ending: &Ending) -> Report {
        Report {
            target: self.target().clone(),
            tenant: caller.tenant.clone(),
            principal: self.principal.clone(),
            priority: caller.priority.clone(),
            admission_id: self.unused_id().to_le_bytes().into(),
            attempt: 1,
            actual: ending.actual.clone(),
            age: 0,
            labels: caller.labels.clone(),
            outcome: ending.outcome,
            cost: Amounts::default(),
            cost_max: Amounts::default(),
            billing: self.billing_of(ending),
        }
    }
}

/// True if two policies give every call the same price, apart from those that have the prices of an upstream.
fn has_same_prices(one: &Policy, other: &Policy) -> bool {
    one.prices == other.prices
        && one.price_details == other.price_details
        && one.price_aliases == other.price_aliases
        && one.use_stated_cost == other.use_stated_cost
}
