//! Tenants and priorities that always have waiting calls are served in proportion to their weights.
//!
//! Let `W` be the share that a tenant was served and `w` its part of the weights. Consider the ticket of
//! tenant `k` with the largest start tag that was served. When it was served, the tickets before it could
//! start within the horizon `H`, so their total share was at most `H + L`, where `L` is the lag of the pacer:
//! while a log bucket expires nothing starts, and the pacer stands still. So at most `H + L` of any other
//! tenant `j` with enough waiting calls was unserved before that ticket: `W_j / w_j` is at most `(H + L) /
//! w_j` below the ticket's tag, and `W_k / w_k` at most one call above it.
//!
//! Hence `W_k / w_k - W_j / w_j <= call_k / w_k + (H + L) / w_j` at all times. The same holds among
//! priorities. `L` is measured from outside, as the longest delay of a start beyond what the calls before it
//! explain at the pace of the cap.
//!
//! The argument is about calls that start in order. One that finds the cap idle may pass callers that sleep, so it
//! is left out of `W_k` until its tenant's next start. By then the others must have caught up.

use crate::history::{cases, target};
use crate::make;
use proptest::prelude::*;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};
use weir_admission::{
    Admit, AdmitOutcome, Amounts, CallOutcome, DimensionName, GrantId, Headroom, Limit, Operation,
    Outcome, Policy, Principal, Priority, PriorityName, PutPolicy, Release, Stamp, State,
    TenantName, WorkerOutcome,
};

const CAP: u64 = 400;
const PER: u64 = 10_000_000;
const HORIZON: u64 = 30_000;
/// Waiting calls per tenant. They exceed H + L as long as no call costs less than 1/400 of the cap.
const TICKETS: usize = 8;

/// A tenant of a priority: its weight and the cost of its calls.
type Tenant = (u32, u64);

#[derive(Clone, Debug)]
struct Fleet {
    /// Weight and tenants of each priority.
    priorities: Vec<(u32, Vec<Tenant>)>,
}

/// Share in ns that each tenant was served, the time up to which the cap is spent, and the longest lag.
#[derive(Default)]
struct Served {
    of: BTreeMap<(usize, usize), u64>,
    /// The share of each tenant's last call if that found the cap idle, and else 0.
    unordered: BTreeMap<(usize, usize), u64>,
    spent_ns: u64,
    lag_ns: u64,
}

fn name(priority: usize, tenant: usize) -> TenantName {
    TenantName::new(&format!("{priority}-{tenant}")).unwrap()
}

impl Fleet {
    fn policy(&self) -> Policy {
        let limit = Limit {
            burst: Some(0),
            ..make::limit("tokens", CAP, PER)
        };
        let priorities = self.priorities.iter().enumerate();
        let tenants = priorities.clone().flat_map(|(place, (_, tenants))| {
            let tenants = tenants.iter().enumerate();
            tenants.map(move |(tenant, (weight, _))| (name(place, tenant), *weight))
        });
        Policy {
            limits: vec![limit],
            tenant_weights: tenants.collect(),
            priorities: priorities
                .map(|(place, (weight, _))| (place, *weight))
                .chain([(self.priorities.len(), 1)])
                .map(|(place, weight)| {
                    Priority::new(PriorityName::new(&format!("p{place}")).unwrap(), weight)
                })
                .collect(),
            horizon: HORIZON,
            headroom: Headroom::Auto,
            ..Policy::default()
        }
    }

    /// Share of a call in ns.
    fn share(&self, (priority, tenant): (usize, usize)) -> u64 {
        self.priorities[priority].1[tenant].1 * PER * 1_000 / CAP
    }

    fn judge(&self, served: &Served) -> Result<(), TestCaseError> {
        let early = HORIZON * 1_000 + served.lag_ns;
        let unordered = |tenant| served.unordered.get(&tenant).copied().unwrap_or(0);
        for (place, (_, tenants)) in self.priorities.iter().enumerate() {
            let lanes: Vec<Lane> = (0..tenants.len())
                .map(|tenant| Lane {
                    weight: tenants[tenant].0,
                    served: served.of.get(&(place, tenant)).copied().unwrap_or(0),
                    unordered: unordered((place, tenant)),
                    call: self.share((place, tenant)),
                })
                .collect();
            balanced(&lanes, early)?;
        }
        let lanes: Vec<Lane> = self
            .priorities
            .iter()
            .enumerate()
            .map(|(place, (weight, tenants))| {
                let each = || 0..tenants.len();
                let of = |tenant| served.of.get(&(place, tenant)).copied().unwrap_or(0);
                Lane {
                    weight: *weight,
                    served: each().map(of).sum(),
                    unordered: each().map(|tenant| unordered((place, tenant))).sum(),
                    call: each()
                        .map(|tenant| self.share((place, tenant)))
                        .max()
                        .unwrap_or(0),
                }
            })
            .collect();
        balanced(&lanes, early)
    }
}

/// A tenant or a priority.
#[derive(Debug)]
struct Lane {
    weight: u32,
    served: u64,
    unordered: u64,
    call: u64,
}

fn balanced(lanes: &[Lane], early: u64) -> Result<(), TestCaseError> {
    for k in lanes {
        for j in lanes {
            // Multiplied by both weights to avoid division.
            let (w_k, w_j) = (i128::from(k.weight), i128::from(j.weight));
            let ahead = i128::from(k.served - k.unordered) * w_j - i128::from(j.served) * w_k;
            let bound = i128::from(k.call) * w_j + i128::from(early) * w_k;
            prop_assert!(
                ahead <= bound,
                "{k:?} is ahead of {j:?} by {ahead}, not {bound}"
            );
        }
    }
    Ok(())
}

/// When a call asks again, its number, its priority and tenant, and the number of its ask.
type Due = (u64, usize, (usize, usize), u32);

/// A simulation of the fleet.
struct Run<'a> {
    fleet: &'a Fleet,
    state: State,
    index: u64,
    served: Served,
    due: BinaryHeap<Reverse<Due>>,
    calls: usize,
    /// The period with margin.
    period: u64,
}

impl Run<'_> {
    /// Delays all starts until every caller is in the queue: a throttled call, of a lowest priority that is not
    /// used otherwise, holds the target for a little longer than the horizon.
    fn hold(&mut self) {
        let admit = self.admit(
            name(self.fleet.priorities.len(), 0),
            self.fleet.priorities.len(),
            1,
        );
        let throttled = Operation::from(Release {
            target: target(0),
            principal: admit.principal.clone(),
            grant: GrantId {
                index: 2,
                offset: 0,
            },
            actual: Amounts::default(),
            outcome: CallOutcome::Throttled {
                retry_after: HORIZON + 1_000,
            },
            sent_late: None,
            response: None,
            prepaid: None,
            billing: Default::default(),
        });
        self.index = 2;
        let batch = [Operation::from(admit), throttled];
        self.state.apply(2, Stamp::ZERO, &batch);
    }

    fn admit(&self, tenant: TenantName, priority: usize, cost: u64) -> Admit {
        let tokens = DimensionName::new("tokens").unwrap();
        Admit {
            target: target(0),
            tenant,
            principal: Principal::new("fleet").unwrap(),
            priority: PriorityName::new(&format!("p{priority}")).unwrap(),
            admission_id: "hold".as_bytes().into(),
            attempt: 1,
            ask: 1,
            cost: Amounts::new(vec![(tokens, cost)]).unwrap(),
            cost_max: Amounts::default(),
            labels_digest: 0,
            labels: weir_admission::Labels::NONE,
            deadline: None,
            dry_run: false,
            wake: false,
            answer_within: 0,
            calls: 0,
            routing: None,
            asker: Default::default(),
        }
    }

    fn ask(
        &mut self,
        now: u64,
        call: usize,
        tenant: (usize, usize),
        number: u32,
    ) -> Result<(), TestCaseError> {
        let cost = self.fleet.priorities[tenant.0].1[tenant.1].1;
        let mut admit = self.admit(name(tenant.0, tenant.1), tenant.0, cost);
        admit.admission_id = format!("{call}").into_bytes().into();
        admit.ask = number;
        let operation = Operation::from(admit);
        self.index += 1;
        let outcomes = self
            .state
            .apply(self.index, Stamp::from_micros(now), &[operation]);
        match &outcomes[0] {
            Outcome::Worker(WorkerOutcome::Admit(AdmitOutcome::Admitted(admitted))) => {
                let start = now + admitted.start_in;
                let served = &mut self.served;
                let start_ns = start * 1_000;
                served.lag_ns = served.lag_ns.max(start_ns.saturating_sub(served.spent_ns));
                let found_idle = admitted.start_in == 0;
                let unordered = self.fleet.share(tenant) * u64::from(found_idle);
                served.unordered.insert(tenant, unordered);
                let pace = cost * self.period * 1_000 / CAP;
                served.spent_ns = served.spent_ns.max(start_ns) + pace;
                *served.of.entry(tenant).or_default() += self.fleet.share(tenant);
                // The tenant's next call takes a place immediately.
                self.calls += 1;
                self.due.push(Reverse((now, self.calls, tenant, 1)));
                self.fleet.judge(&self.served)
            }
            Outcome::Worker(WorkerOutcome::Admit(AdmitOutcome::Deferred(deferred))) => {
                let back = now + deferred.retry_in;
                self.due.push(Reverse((back, call, tenant, number + 1)));
                Ok(())
            }
            other => {
                prop_assert!(false, "an ask was answered {other:?}");
                Ok(())
            }
        }
    }
}

fn run(fleet: &Fleet) -> Result<(), TestCaseError> {
    let mut run = Run {
        fleet,
        state: State::default(),
        index: 1,
        served: Served::default(),
        due: BinaryHeap::new(),
        calls: 0,
        period: PER,
    };
    let put = Operation::from(PutPolicy {
        target: target(0),
        principal: Principal::new("anonymous").unwrap(),
        policy: fleet.policy(),
        expected_version: None,
        drop_credit: false,
    });
    run.state.apply(1, Stamp::ZERO, &[put]);
    run.period += run.state.view(&target(0), run.state.now()).unwrap().limits[0].guard;
    run.hold();
    for _ in 0..TICKETS {
        for (place, (_, tenants)) in fleet.priorities.iter().enumerate() {
            for tenant in 0..tenants.len() {
                run.calls += 1;
                run.due.push(Reverse((0, run.calls, (place, tenant), 1)));
            }
        }
    }
    while let Some(Reverse((now, call, tenant, number))) = run.due.pop() {
        if now > 3 * PER {
            break;
        }
        run.ask(now, call, tenant, number)?;
    }
    prop_assert!(
        run.served.of.values().sum::<u64>() > 2 * PER * 1_000,
        "little was served"
    );
    Ok(())
}

fn fleet() -> impl Strategy<Value = Fleet> {
    let tenant = (1..20u32, 1..20u64);
    let priority = (1..10u32, prop::collection::vec(tenant, 1..4));
    prop::collection::vec(priority, 1..4).prop_map(|priorities| Fleet { priorities })
}

proptest! {
    #![proptest_config(cases(12))]

    #[test]
    fn backlogged_tenants_are_served_by_weight(fleet in fleet()) {
        run(&fleet)?;
    }
}

/// The small calls of the second priority overtake the first one within the horizon. If a priority that waits could
/// fall no further behind than an idle one, it would lose a little of its share each time.
#[test]
fn a_priority_that_is_overtaken_keeps_its_claim() {
    let priorities = vec![(1, vec![(1, 2)]), (1, vec![(5, 1), (2, 16)])];
    run(&Fleet { priorities }).unwrap();
}

/// Large calls are active long before they are due. If small calls ahead had to leave room for them, a third of the
/// cap would stay unused.
#[test]
fn a_large_call_that_is_early_delays_nobody_ahead_of_it() {
    let priorities = vec![(2, vec![(10, 1), (1, 10)]), (1, vec![(1, 7), (10, 1)])];
    run(&Fleet { priorities }).unwrap();
}

/// Later small calls push a large one of the other priority back, so the cap is free before the next callers are due.
#[test]
fn a_caller_whose_turn_comes_sooner_than_it_was_told_catches_up() {
    let priorities = vec![(3, vec![(2, 1), (1, 10)]), (5, vec![(1, 11), (2, 9)])];
    run(&Fleet { priorities }).unwrap();
}
