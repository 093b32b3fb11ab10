//! Under limits whose use expires, a caller that keeps asking is admitted or rejected in the end.

use super::accounts::{anew, either, is_ask};
use crate::history::{History, Scope, TENANTS, cases, describe, labels, tenant};
use crate::make;
use proptest::prelude::*;
use std::collections::BTreeMap;
use weir_admission::{
    Admit, AdmitOutcome, Calendar, CallOutcome, Deferred, DimensionName, EnforcedBy, LabelName,
    LabelValue, LimitName, Operation, Outcome, Policy, Release, ScopedKind, ScopedLimit, Stamp,
    State, WorkerOperation, WorkerOutcome,
};

/// Asks in which 16 calls have to come to an end.
const ASKS_MAX: usize = 20_000;
const ASKS_SHOWN: usize = 16;
const MINUTE: u64 = 60_000_000;
const PRIORITIES: [&str; 3] = ["high", "mid", "low"];
/// The number for which [`labels`] names no model.
const NO_MODEL: usize = 5;
/// The largest cost of a call, and the smallest cap.
const COST_MAX: u64 = 3;
/// A budget whose period outlasts all asks, and in which a call is a small part of a minute's worth.
const BUDGET: u64 = 1_000_000;
const BUDGET_PERIOD: u64 = 30 * 24 * 60 * MINUTE;

/// Each caller's next operation, by its time and the caller's number.
type Due = BTreeMap<(u64, u8), Operation>;

/// Lets callers return when they are told, and take 4 s for a call. Each one's timer is `drift` microseconds slower than
/// that of the one before. Returns the number of rejections, or the last asks if some calls never end. It stops early
/// once grants have taken `enough` requests.
fn serve_all(
    mut state: State,
    first_index: u64,
    mut due: Due,
    drift: u64,
    mut enough: u64,
) -> Result<usize, String> {
    state.apply(0, state.now(), &[Calendar::default().into()]);
    let (mut rejected, mut last_asks) = (0, String::new());
    for (index, left) in (first_index..).zip((0..ASKS_MAX).rev()) {
        let Some(((now, number), operation)) = due.pop_first().filter(|_| enough > 0) else {
            return Ok(rejected);
        };
        let outcome = state
            .apply(
                index,
                Stamp::from_micros(now),
                std::slice::from_ref(&operation),
            )
            .remove(0);
        let (
            Operation::Worker(WorkerOperation::Admit(mut admit)),
            Outcome::Worker(WorkerOutcome::Admit(answer)),
        ) = (operation, outcome)
        else {
            continue;
        };
        match answer {
            AdmitOutcome::Deferred(deferred) => {
                admit.ask += 1;
                if left < ASKS_SHOWN {
                    last_asks += &explain(&state, &admit, &deferred);
                }
                let late = drift * u64::from(number);
                due.insert(
                    (now + deferred.retry_in + late, number),
                    Operation::from(*admit),
                );
            }
            AdmitOutcome::Admitted(admitted) => {
                enough = enough.saturating_sub(admit.cost.iter().map(|(_, units)| units).sum());
                let release = Release {
                    target: admit.target,
                    principal: admit.principal,
                    grant: admitted.grant.unwrap(),
                    actual: admitted.charged,
                    outcome: CallOutcome::Ok,
                    sent_late: None,
                    response: None,
                    prepaid: None,
                    billing: Default::default(),
                };
                due.insert((now + 4_000_000, number), release.into());
            }
            AdmitOutcome::Rejected(_) => rejected += 1,
        }
    }
    Err(last_asks)
}

/// An ask and its answer, with the use of each account and the cost that is ahead there.
fn explain(state: &State, ask: &Admit, deferred: &Deferred) -> String {
    let Admit {
        admission_id,
        tenant,
        priority,
        labels,
        cost,
        ..
    } = ask;
    let limits = state.explain(ask).unwrap().scoped_limits;
    let limits = Vec::from_iter(limits.iter().map(|it| (&it.name, it.used, it.ahead)));
    let now = state.now().as_micros();
    format!(
        "\n{now} {admission_id:?} {tenant} {priority} {labels:?} {cost:?} {limits:?} {deferred:?}"
    )
}

/// All callers of a history have died, and new ones make its last asks again.
fn every_call_gets_an_end(history: &History, drift: u64) -> Result<(), TestCaseError> {
    let (entries, state) = history.run();
    let asks = entries
        .iter()
        .flat_map(|entry| &entry.batch)
        .filter(|it| is_ask(it));
    let mut due = Due::new();
    for (number, ask) in (0..16u8).zip(asks.rev()) {
        let admit = Admit {
            admission_id: [number].into(),
            deadline: None,
            wake: number % 3 == 0,
            ..anew(ask)
        };
        due.insert((state.now().as_micros(), number), admit.into());
    }
    serve_all(state, entries.len() as u64 + 1, due, drift, u64::MAX).map_err(|waiting| {
        let log: String = entries.iter().map(describe).collect();
        TestCaseError::fail(log + &waiting)
    })?;
    Ok(())
}

/// A limit that a few calls fill, for `each` value of a label or `only` for some models.
fn tight_limit(
    name: &'static str,
    each: Option<&'static str>,
    only: &'static [&str],
) -> impl Strategy<Value = ScopedLimit> {
    let kinds = prop::sample::select(&[ScopedKind::Sliding, ScopedKind::Bucket, ScopedKind::Fixed]);
    let caps = prop::sample::select(&[COST_MAX, COST_MAX + 1, 99]);
    let periods = prop::sample::select(&[MINUTE / 6, MINUTE, 2 * MINUTE]);
    (kinds, caps, periods).prop_map(move |(kind, cap, per)| {
        let models = only.iter().map(|it| LabelValue::new(it).unwrap()).collect();
        let filter = (!only.is_empty()).then(|| (LabelName::new("model").unwrap(), models));
        let (name, dimension) = (LimitName::new(name), DimensionName::new("requests"));
        ScopedLimit {
            kind,
            per: Some(per),
            burst: (kind == ScopedKind::Bucket).then_some(per),
            each: each.map(|it| LabelName::new(it).unwrap()),
            only: filter.into_iter().collect(),
            enforced_by: EnforcedBy::Us,
            ..ScopedLimit::new(name.unwrap(), dimension.unwrap(), cap)
        }
    })
}

/// A policy under which the calls of one account go on to different others, so that it has several queues.
fn forking_policy() -> impl Strategy<Value = Policy> {
    let limits = vec![
        tight_limit("own", Some("tenant"), &[]),
        tight_limit("first", None, &["m0", "m1"]),
        tight_limit("second", None, &["m1", "m2"]),
    ];
    (limits, [1..10u32, 1..10, 1..10], prop::bool::weighted(0.2)).prop_map(
        |(scoped_limits, weights, is_strict)| {
            let priorities = Vec::from_iter(PRIORITIES.into_iter().zip(weights));
            let mut policy = Policy {
                scoped_limits,
                ..make::policy(Vec::new(), &priorities)
            };
            if is_strict {
                (policy.priorities[0].strict, policy.priorities[0].weight) = (true, 1);
            }
            policy
        },
    )
}

/// The first ask of a call, for the tenant and the model with these numbers.
fn call(of: usize, priority: &str, model: usize, cost: u64) -> Admit {
    Admit {
        tenant: tenant(of),
        priority: make::priority(priority),
        labels: labels(model),
        ..crate::branch::ask(0, cost)
    }
}

/// A first ask and its time.
fn arrival() -> impl Strategy<Value = (u64, Admit)> {
    let times = prop_oneof![Just(0), 0..MINUTE];
    let tenants = prop_oneof![Just(0), 0..TENANTS];
    (
        times,
        tenants,
        prop::sample::select(&PRIORITIES),
        0..6usize,
        1..=COST_MAX,
    )
        .prop_map(|(at, of, priority, model, cost)| (at, call(of, priority, model, cost)))
}

/// Applies the operations `before`, and serves the arrivals without a rejection.
fn serve_arrivals(
    before: &[Operation],
    arrivals: Vec<(u64, Admit)>,
    drift: u64,
    enough: u64,
) -> Result<(), TestCaseError> {
    let mut state = State::default();
    for outcome in state.apply(0, state.now(), before) {
        let is_applied = matches!(
            outcome,
            Outcome::Admin(_)
                | Outcome::System(_)
                | Outcome::Worker(WorkerOutcome::Admit(AdmitOutcome::Admitted(_)))
        );
        prop_assert!(is_applied, "{outcome:?}");
    }
    let due = (0..).zip(arrivals).map(|(number, (at, admit))| {
        (
            (at, number),
            Admit {
                admission_id: [number].into(),
                ..admit
            }
            .into(),
        )
    });
    let rejected =
        serve_all(state, 1, due.collect(), drift, enough).map_err(TestCaseError::fail)?;
    prop_assert_eq!(rejected, 0);
    Ok(())
}

fn budget_kind() -> impl Strategy<Value = ScopedKind> {
    prop::sample::select(&[ScopedKind::Fixed, ScopedKind::Sliding])
}

/// Serves the arrivals from the `rest` of one tenant's budget. No time makes room in it, so only the order of the queues
/// can end a wait.
fn use_up_budget(
    mut policy: Policy,
    mut arrivals: Vec<(u64, Admit)>,
    (kind, rest): (ScopedKind, u64),
    drift: u64,
) -> Result<(), TestCaseError> {
    let own = &mut policy.scoped_limits[0];
    (own.kind, own.per, own.burst, own.cap) = (kind, Some(BUDGET_PERIOD), None, BUDGET);
    for (_, admit) in &mut arrivals {
        admit.tenant = tenant(0);
    }
    let spent = call(0, PRIORITIES[0], NO_MODEL, BUDGET - rest);
    let before = [
        make::put("api/x", policy),
        Calendar::default().into(),
        spent.into(),
    ];
    serve_arrivals(&before, arrivals, drift, rest - COST_MAX + 1)
}

/// A case in which calls for two models contest both the rest of a budget and a limit that takes only one of them, so that
/// the turn could go round among them. Such cases are too rare for a usual run to draw one.
struct Circle {
    rest: u64,
    /// The kind, the cap and the period of the limit for both models.
    first: (ScopedKind, u64, u64),
    /// The time, the priority, the model and the cost of each call.
    calls: &'static [(u64, &'static str, usize, u64)],
}

/// The oldest call is blocked by the budget, and its caller falls asleep.
const AROUND_A_SLEEPER: Circle = Circle {
    rest: 19,
    first: (ScopedKind::Sliding, 4, 2 * MINUTE),
    calls: &[
        (30_463_062, "high", 0, 2),
        (0, "mid", 0, 2),
        (0, "low", 2, 3),
        (51_965_641, "low", NO_MODEL, 2),
        (41_217_851, "high", 1, 3),
        (31_170_753, "low", 0, 2),
        (25_787_093, "mid", 2, 1),
        (0, "low", 1, 3),
        (49_886_565, "mid", 0, 3),
        (0, "low", NO_MODEL, 3),
        (0, "low", 2, 1),
    ],
};

/// The oldest call is overtaken by one of its own queue, and so blocked by the limit.
const AROUND_AN_OVERTAKEN_CALL: Circle = Circle {
    rest: 9,
    first: (ScopedKind::Fixed, 3, MINUTE),
    calls: &[
        (11_393_693, "high", 1, 3),
        (0, "low", 1, 2),
        (0, "high", 1, 1),
        (0, "high", 1, 1),
        (7_697_945, "mid", 0, 1),
        (56_604_173, "high", 0, 3),
        (38_381_947, "mid", 1, 3),
    ],
};

impl Circle {
    /// Policies, arrivals and rests of the budget that differ a little from this case.
    fn variations(self) -> impl Strategy<Value = (Policy, Vec<(u64, Admit)>, u64)> {
        let Circle {
            rest,
            first: (kind, cap, per),
            calls,
        } = self;
        let arrivals = calls.iter().map(|&(at, priority, model, cost)| {
            prop_oneof![6 => Just((at, call(0, priority, model, cost))), 1 => arrival()]
        });
        let policy = forking_policy().prop_map(move |mut policy| {
            let first = &mut policy.scoped_limits[1];
            (first.kind, first.cap, first.per, first.burst) = (kind, cap, Some(per), None);
            policy
        });
        let rests = prop_oneof![Just(rest), rest - 4..=rest + 4];
        (policy, Vec::from_iter(arrivals), rests)
    }
}

proptest! {
    #![proptest_config(cases(256))]

    #[test]
    fn calls_that_keep_asking_are_admitted_or_rejected(mut history in either(Scope::Accounts, 30)) {
        for policy in &mut history.policies {
            policy.hold_max = Some(MINUTE);
            for limit in policy.limits.iter_mut().filter(|limit| limit.per > MINUTE) {
                (limit.per, limit.burst) = (MINUTE, None);
            }
            for limit in policy.scoped_limits.iter_mut().filter(|limit| limit.calendar.is_some()) {
                (limit.per, limit.calendar, limit.zone) = (Some(MINUTE), None, None);
            }
        }
        every_call_gets_an_end(&history, 0)?;
        every_call_gets_an_end(&history, 200)?;
    }
}

proptest! {
    // Few cases have queues that could wait for each other, and each case is quick.
    #![proptest_config(cases(4_000))]

    #[test]
    fn callers_on_timers_in_the_queues_of_one_account_all_get_their_turn(
        policy in forking_policy(),
        arrivals in prop::collection::vec(arrival(), 4..=16),
        drift in prop::sample::select(&[0, 200]),
    ) {
        serve_arrivals(&[make::put("api/x", policy)], arrivals, drift, u64::MAX)?;
    }

    #[test]
    fn callers_on_timers_use_up_the_rest_of_a_budget(
        policy in forking_policy(),
        arrivals in prop::collection::vec(arrival(), 4..=16),
        budget in (budget_kind(), COST_MAX..20),
        drift in prop::sample::select(&[0, 200]),
    ) {
        use_up_budget(policy, arrivals, budget, drift)?;
    }
}

proptest! {
    #![proptest_config(cases(1_000))]

    #[test]
    fn callers_on_timers_do_not_pass_the_turn_in_a_circle(
        (policy, arrivals, rest) in prop_oneof![AROUND_A_SLEEPER.variations(), AROUND_AN_OVERTAKEN_CALL.variations()],
        kind in budget_kind(),
    ) {
        use_up_budget(policy, arrivals, (kind, rest), 0)?;
    }
}
