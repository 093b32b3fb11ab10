//! Balances of credit against a bookkeeper who only adds up payments and calls, and the notices of a low balance.

use crate::history::cases;
use crate::make::{self, amounts, principal, priority, target, tenant};
use proptest::prelude::*;
use std::collections::{BTreeMap, BTreeSet};
use weir_admission::{
    AdjustTenant, AdjustmentId, AdminOutcome, Admit, AdmitOutcome, CalendarUnit, Clearing,
    Delivered, DimensionName, EnforcedBy, GrantId, LabelName, Labels, LimitName, Operation,
    Outcome, Policy, Release, ScopedKind, ScopedLimit, Stamp, State, TenantOutcome, TenantRefusal,
    Threshold, WalkTenant, WorkerOutcome,
};

const TENANTS: [&str; 2] = ["a", "b"];
const START: i64 = 3;
const LOW: i64 = 5;

#[derive(Clone, Debug)]
enum Step {
    Pay { whose: usize, id: u8, units: i64 },
    Call { whose: usize, cost: u64, used: u64 },
    Rename,
    ResetAll { whose: usize },
    Restore,
    Wait { hours: u64 },
    Deliver,
}

fn step() -> impl Strategy<Value = Step> {
    let (whose, units) = (0..TENANTS.len(), prop::sample::select(vec![-7, 4, 10]));
    prop_oneof![
        4 => (whose.clone(), 0..12u8, units).prop_map(|(whose, id, units)| Step::Pay { whose, id, units }),
        6 => (whose.clone(), 1..5u64, 0..8u64).prop_map(|(whose, cost, used)| Step::Call { whose, cost, used }),
        1 => Just(Step::Rename),
        1 => whose.prop_map(|whose| Step::ResetAll { whose }),
        1 => Just(Step::Restore),
        1 => (1..12u64).prop_map(|hours| Step::Wait { hours }),
        2 => Just(Step::Deliver),
    ]
}

fn policy(name: &LimitName) -> Policy {
    let credit = ScopedLimit {
        kind: ScopedKind::Fixed,
        calendar: Some(CalendarUnit::Never),
        each: LabelName::new("tenant").ok(),
        enforced_by: EnforcedBy::Us,
        queue_max: Some(0),
        notify_below: Some(LOW as u64),
        ..ScopedLimit::new(
            name.clone(),
            DimensionName::new("calls").unwrap(),
            START as u64,
        )
    };
    Policy {
        scoped_limits: vec![credit],
        ..make::policy(Vec::new(), &[("p", 1)])
    }
}

struct Shop {
    state: State,
    index: u64,
    now: u64,
    limit: LimitName,
}

impl Shop {
    fn apply(&mut self, operation: impl Into<Operation>) -> Outcome {
        self.index += 1;
        let batch = [operation.into()];
        self.state
            .apply(self.index, Stamp::from_micros(self.now), &batch)
            .remove(0)
    }

    fn ask(&mut self, whose: usize, cost: u64) -> Option<GrantId> {
        let outcome = self.apply(Admit {
            target: target("t"),
            tenant: tenant(TENANTS[whose]),
            principal: principal(),
            priority: priority("p"),
            admission_id: self.index.to_le_bytes().into(),
            attempt: 1,
            ask: 1,
            cost: amounts(&[("calls", cost)]),
            cost_max: amounts(&[]),
            labels_digest: 0,
            labels: Labels::NONE,
            deadline: None,
            dry_run: false,
            wake: false,
            answer_within: 0,
            calls: 0,
            routing: None,
            asker: Default::default(),
        });
        match outcome {
            Outcome::Worker(WorkerOutcome::Admit(AdmitOutcome::Admitted(it))) => it.grant,
            _ => None,
        }
    }

    fn release(&mut self, grant: GrantId, used: u64) {
        self.apply(Release {
            target: target("t"),
            principal: principal(),
            grant,
            actual: amounts(&[("calls", used)]),
            outcome: Default::default(),
            sent_late: None,
            response: None,
            prepaid: None,
            billing: Default::default(),
        });
    }

    fn pay(&mut self, whose: usize, id: u8, units: i64) -> Outcome {
        self.apply(AdjustTenant {
            target: target("t"),
            tenant: tenant(TENANTS[whose]),
            id: AdjustmentId::new(&id.to_string()).unwrap(),
            principal: principal(),
            at: self.now,
            add: [(self.limit.clone(), units)].into(),
            transfer: None,
            labels: Labels::NONE,
        })
    }

    fn balance(&self, whose: usize) -> i64 {
        let view = self
            .state
            .tenant(&target("t"), &tenant(TENANTS[whose]), self.state.now());
        let limit = &view.unwrap().limits[0];
        limit.cap as i64 - limit.used as i64
    }
}

proptest! {
    #![proptest_config(cases(300))]

    #[test]
    fn a_balance_is_its_payments_less_its_calls(steps in prop::collection::vec(step(), 1..60)) {
        let limit = LimitName::new("credit").unwrap();
        let mut shop = Shop { state: State::default(), index: 0, now: 0, limit };
        shop.apply(make::put("t", policy(&shop.limit)));
        let (mut balances, mut payments) = ([START; 2], BTreeMap::new());
        // Whether each tenant has run low since a payment last lifted it, and whether that was delivered.
        let (mut is_low, mut is_told, mut delivered) = ([false; 2], [false; 2], BTreeSet::new());
        for step in steps {
            match step {
                Step::Pay { whose, id, units } => {
                    let expected = match payments.get(&(whose, id)) {
                        None => TenantOutcome::Adjusted { is_new: true },
                        Some(known) if *known == (units, shop.limit.clone()) => TenantOutcome::Adjusted { is_new: false },
                        Some(_) => TenantOutcome::Refused(TenantRefusal::IdConflict),
                    };
                    payments.entry((whose, id)).or_insert_with(|| {
                        balances[whose] += units;
                        is_low[whose] = balances[whose] < LOW;
                        is_told[whose] &= is_low[whose];
                        (units, shop.limit.clone())
                    });
                    prop_assert_eq!(shop.pay(whose, id, units), Outcome::Admin(AdminOutcome::Tenant(expected)));
                }
                Step::Call { whose, cost, used } => {
                    let grant = shop.ask(whose, cost);
                    prop_assert_eq!(grant.is_some(), balances[whose] >= cost as i64);
                    if let Some(grant) = grant {
                        shop.release(grant, used);
                        is_low[whose] |= balances[whose] - (cost.max(used) as i64) < LOW;
                        balances[whose] -= used as i64;
                    }
                }
                Step::Rename => {
                    shop.limit = LimitName::new(&format!("credit{}", shop.index)).unwrap();
                    shop.apply(make::put("t", policy(&shop.limit)));
                    shop.apply(make::sweep(&target("t")));
                    for whose in 0..2 {
                        is_low[whose] &= balances[whose] < LOW;
                        is_told[whose] &= is_low[whose];
                    }
                }
                Step::ResetAll { whose } => {
                    let clearing = Some(Clearing::Reset { limits: BTreeSet::new(), all: true });
                    shop.apply(WalkTenant { target: target("t"), tenant: tenant(TENANTS[whose]), clearing, from: 0 });
                    is_low[whose] &= balances[whose] < LOW;
                    is_told[whose] &= is_low[whose];
                }
                Step::Restore => {
                    shop.state = State::decode(&shop.state.encode()).unwrap();
                    shop.state.assume_spent(u64::MAX);
                }
                Step::Wait { hours } => {
                    shop.now += hours * 3_600_000_000;
                    shop.apply(make::sweep(&target("t")));
                }
                Step::Deliver => {
                    let due = shop.state.notices(&target("t"), (0, 9), shop.state.now()).unwrap().items;
                    for whose in 0..2 {
                        let of_tenant = due.iter().filter(|it| it.tenant == Some(tenant(TENANTS[whose])));
                        let low = of_tenant.filter(|it| it.threshold == Threshold::Below(LOW as u64));
                        prop_assert_eq!(low.count(), usize::from(is_low[whose] && !is_told[whose]));
                        is_told[whose] = is_low[whose];
                    }
                    prop_assert!(due.iter().all(|it| delivered.insert(it.key.id)), "an id is used once");
                    shop.apply(Delivered { target: target("t"), notices: due.iter().map(|it| it.key).collect() });
                }
            }
            prop_assert_eq!([0, 1].map(|it| shop.balance(it)), balances);
            prop_assert_eq!(shop.state.check(), Ok(()));
        }
    }
}
