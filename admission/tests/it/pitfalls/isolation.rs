//! One tenant fills each table whose keys callers choose, and another goes on as before.

use super::bounds::{Shard, limit};
use crate::make::{amounts, principal, priority, target, tenant};
use std::collections::BTreeMap;
use std::ops::Range;
use weir_admission::limits::{
    ACCOUNTS_MAX, ACCOUNTS_PER_STEP_MAX, ADJUSTMENTS_MAX, BLOCKED_MAX, FINISHED_CALLS_MAX,
    IDS_PER_TARGET_MAX, LEDGER_ROWS_MAX, OPEN_BOOKINGS_MAX, PROVIDER_ACCOUNTS_MAX,
    SCOPED_LIMITS_MAX, TICKETS_PER_TARGET_MAX,
};
use weir_admission::{
    AdjustTenant, AdjustmentId, AdminOutcome, Admit, AdmitOutcome, Billing, CalendarUnit, Clearing,
    DimensionName, EnforcedBy, EstimateCause, Extend, ExtendOutcome, LabelName, LabelValue, Labels,
    Operation, Outcome, Policy, ProviderName, Rejected, Report, ReportOutcome, ScopedKind,
    ScopedLimit, TenantOutcome, TenantRefusal, TenantTable, WalkTenant, WorkerOutcome,
};

const SECOND: u64 = 1_000_000;

fn label(name: &str) -> LabelName {
    LabelName::new(name).unwrap()
}

fn labels(list: &[(&str, usize)]) -> Labels {
    let pair = |(name, number): &(&str, usize)| {
        (label(name), LabelValue::new(&number.to_string()).unwrap())
    };
    Labels::new(list.iter().map(pair).collect()).unwrap()
}

fn ask(of: &str, id: usize, labels: Labels) -> Operation {
    Operation::from(Admit {
        target: target("t"),
        tenant: tenant(of),
        principal: principal(),
        priority: priority("p"),
        admission_id: id.to_le_bytes().into(),
        attempt: 1,
        ask: 1,
        cost: amounts(&[("calls", 1)]),
        cost_max: amounts(&[]),
        labels_digest: 0,
        labels,
        deadline: None,
        dry_run: false,
        wake: false,
        answer_within: 0,
        calls: 0,
        routing: None,
        asker: Default::default(),
    })
}

fn report(of: &str, id: usize, labels: Labels, estimated: Option<EstimateCause>) -> Operation {
    Operation::from(Report {
        target: target("t"),
        tenant: tenant(of),
        principal: principal(),
        priority: priority("p"),
        admission_id: id.to_le_bytes().into(),
        attempt: 1,
        actual: amounts(&[("calls", 1)]),
        age: 0,
        labels,
        outcome: Default::default(),
        cost: Default::default(),
        cost_max: Default::default(),
        billing: Billing {
            estimated,
            ..Billing::default()
        },
    })
}

fn per(each: &str, name: &str, cap: u64) -> ScopedLimit {
    ScopedLimit {
        each: Some(label(each)),
        ..limit(name, cap)
    }
}

fn priced() -> Policy {
    let each = BTreeMap::from([(DimensionName::new("calls").unwrap(), 7)]);
    let all = BTreeMap::from([(LabelValue::new("*").unwrap(), each)]);
    Policy {
        prices: BTreeMap::from([(label("model"), all)]),
        ledger_label: Some(label("user")),
        ..Policy::default()
    }
}

impl Shard {
    fn flood(&mut self, now: u64, numbers: Range<usize>, operation: impl Fn(usize) -> Operation) {
        for chunk in Vec::from_iter(numbers).chunks(256) {
            self.apply(now, &Vec::from_iter(chunk.iter().copied().map(&operation)));
        }
    }

    fn decide(&mut self, now: u64, ask: Operation) -> AdmitOutcome {
        match self.apply(now, &[ask]).remove(0) {
            Outcome::Worker(WorkerOutcome::Admit(answer)) => answer,
            other => panic!("{other:?}"),
        }
    }
}

#[test]
fn accounts_have_a_reserve_and_a_large_tenant_is_deleted_in_steps() {
    // Each scope has accounts of its own, so one report opens many.
    let of_model = |number: usize| {
        let values = ["0".to_owned(), format!("x{number}")].map(|it| LabelValue::new(&it).unwrap());
        ScopedLimit {
            only: [(label("model"), values.into())].into(),
            ..per("user", &format!("l{number}"), 5)
        }
    };
    let mut shard = Shard::new(
        (0..SCOPED_LIMITS_MAX).map(of_model).collect(),
        Policy::default(),
    );
    let user = |number| labels(&[("model", 0), ("user", number)]);
    shard.flood(0, 0..ACCOUNTS_MAX / SCOPED_LIMITS_MAX + 9, |it| {
        report("large", it, user(it), None)
    });
    assert_eq!(shard.view().accounts, ACCOUNTS_MAX as u64);
    let refused = shard.decide(0, ask("large", usize::MAX, user(usize::MAX)));
    assert!(matches!(
        refused,
        AdmitOutcome::Rejected(Rejected::AccountsFull { .. })
    ));
    assert!(matches!(
        shard.decide(0, ask("small", 0, user(0))),
        AdmitOutcome::Admitted(_)
    ));

    let (mut from, mut steps) = (Some(0), 0);
    while let Some(cursor) = from {
        let clearing = Some(Clearing::Delete { drop_credit: false });
        let walk = WalkTenant {
            target: target("t"),
            tenant: tenant("large"),
            clearing,
            from: cursor,
        };
        let Outcome::Admin(AdminOutcome::Tenant(TenantOutcome::Walked { next })) =
            shard.apply(0, &[walk.into()]).remove(0)
        else {
            panic!("a deletion goes on");
        };
        (from, steps) = (next, steps + 1);
    }
    assert_eq!(steps, 1_024);
    assert_eq!(
        shard.state.tenant_names(&target("t"), None, 9),
        Some(vec![&tenant("small")])
    );
}

#[test]
fn the_credit_of_many_members_is_found_in_steps() {
    let credit = ScopedLimit {
        kind: ScopedKind::Fixed,
        per: None,
        calendar: Some(CalendarUnit::Never),
        ..per("user", "credit", 1)
    };
    let mut shard = Shard::new(vec![credit], Policy::default());
    let (members, user) = (3 * ACCOUNTS_PER_STEP_MAX, |it| labels(&[("user", it)]));
    shard.flood(0, 0..members, |it| report("large", it, user(it), None));
    let (of, large) = (target("t"), tenant("large"));
    let check = |shard: &Shard| {
        let (mut from, mut steps) = (Some(0), 0);
        while let Some(cursor) = from {
            steps += 1;
            match shard
                .state
                .check_deletion(&of, (&large, cursor), shard.state.now())
            {
                Some(TenantOutcome::Walked { next }) => from = next,
                other => return (steps, other),
            }
        }
        (steps, None)
    };
    assert_eq!(check(&shard), (3, None));

    let all = shard
        .state
        .members(&of, &large, (0, members), shard.state.now());
    let last = all.unwrap().items.pop().unwrap().value.unwrap();
    let in_debt = user(last.as_str().parse().unwrap());
    shard.apply(0, &[report("large", members, in_debt, None)]);
    let (steps, refused) = check(&shard);
    assert_eq!(steps, 3);
    assert!(matches!(
        refused,
        Some(TenantOutcome::Refused(TenantRefusal::HasCredit(_)))
    ));
}

#[test]
fn places_in_the_queue_have_a_reserve() {
    // A tenant has a queue for each model with a limit of its own, so it can take more than the places of one queue.
    let of_model = |number: usize| ScopedLimit {
        only: [(
            label("model"),
            [LabelValue::new(&number.to_string()).unwrap()].into(),
        )]
        .into(),
        kind: ScopedKind::Fixed,
        ..limit(&format!("m{number}"), 1)
    };
    for (own, most) in [
        (None, TICKETS_PER_TARGET_MAX),
        (Some(per("tenant", "own", 1)), BLOCKED_MAX),
    ] {
        let mut shard = Shard::new(
            (0..12).map(of_model).chain(own).collect(),
            Policy::default(),
        );
        let model = |number: usize| labels(&[("model", number % 12)]);
        shard.decide(0, ask("small", 0, model(0)));
        shard.flood(0, 0..most as usize + 99, |it| ask("large", it, model(it)));
        let refused = shard.decide(0, ask("large", usize::MAX, model(0)));
        assert_eq!(
            refused,
            AdmitOutcome::Rejected(Rejected::QueueFull { tenant: false })
        );
        assert!(matches!(
            shard.decide(0, ask("small", 1, model(0))),
            AdmitOutcome::Deferred(_)
        ));
    }
}

#[test]
fn a_flood_of_grants_ends_only_those_of_its_tenant() {
    let mut shard = Shard::new(
        vec![per("tenant", "own", u32::MAX.into())],
        Policy::default(),
    );
    let grants = ["small", "large"].map(|of| match shard.decide(0, ask(of, 0, Labels::NONE)) {
        AdmitOutcome::Admitted(it) => it.grant.unwrap(),
        other => panic!("{other:?}"),
    });
    shard.flood(0, 1..IDS_PER_TARGET_MAX + 999, |it| {
        ask("large", it, Labels::NONE)
    });
    let are_live = grants.map(|grant| {
        let extend = Extend {
            target: target("t"),
            principal: principal(),
            grant,
            sent_late: None,
        };
        let outcome = shard.apply(0, &[extend.into()]).remove(0);
        matches!(
            outcome,
            Outcome::Worker(WorkerOutcome::Extend(ExtendOutcome::Extended { .. }))
        )
    });
    assert_eq!(are_live, [true, false]);
}

#[test]
fn a_flood_of_reports_costs_only_its_tenant_rows_corrections_and_memory_of_ids() {
    let mut shard = Shard::new(vec![per("tenant", "own", u32::MAX.into())], priced());
    let of = |number| labels(&[("model", number), ("user", number)]);
    let running = Some(EstimateCause::Running);
    shard.apply(
        0,
        &[
            report("small", 0, of(0), running),
            report("small", 1, of(0), None),
        ],
    );
    let is_open = |number| running.filter(|_| number <= OPEN_BOOKINGS_MAX);
    shard.flood(SECOND, 0..FINISHED_CALLS_MAX + 9, |it| {
        report("large", it, of(it), is_open(it))
    });
    assert_eq!(shard.view().ledger_rows, LEDGER_ROWS_MAX as u64 + 1);
    assert_eq!(shard.view().ledger_overflow_calls, 0);

    let later = [0, 1, 2].map(|id| report("small", id, of(id), None));
    let expected = [
        ReportOutcome::Settled,
        ReportOutcome::Already,
        ReportOutcome::Charged,
    ];
    assert_eq!(
        shard.apply(60 * SECOND, &later),
        expected.map(Outcome::from)
    );
    let rows = shard
        .state
        .ledger_of(&target("t"), &tenant("small"), (0, 9))
        .unwrap()
        .items;
    let mut rows = Vec::from_iter(
        rows.iter()
            .map(|it| (it.label.as_ref().map(LabelValue::as_str), it.settled)),
    );
    rows.sort();
    assert_eq!(rows, [(Some("0"), 14), (Some("2"), 7)]);
}

#[test]
fn models_have_a_reserve_and_an_idle_one_of_a_single_tenant_makes_room() {
    let policy = Policy {
        provider: ProviderName::new("openai").ok(),
        ..Policy::default()
    };
    let mut shard = Shard::new(vec![limit("calls", u32::MAX.into())], policy);
    let model = |number| labels(&[("model", number)]);
    shard.flood(0, 0..PROVIDER_ACCOUNTS_MAX, |it| {
        report("large", it, model(it), None)
    });
    let AdmitOutcome::Rejected(Rejected::ModelsFull { room_in }) =
        shard.decide(0, ask("large", 999, model(999)))
    else {
        panic!("the table is full");
    };
    assert!(matches!(
        shard.decide(0, ask("small", 0, model(500))),
        AdmitOutcome::Admitted(_)
    ));
    let early = shard.decide(room_in - SECOND, ask("large", 1_000, model(999)));
    assert!(matches!(early, AdmitOutcome::Rejected(_)));
    assert!(matches!(
        shard.decide(room_in, ask("large", 1_001, model(999))),
        AdmitOutcome::Admitted(_)
    ));
}

#[test]
fn adjustments_have_a_reserve_and_none_is_forgotten_early() {
    let plan = ScopedLimit {
        kind: ScopedKind::Fixed,
        enforced_by: EnforcedBy::Us,
        ..per("tenant", "plan", 1)
    };
    let name = plan.name.clone();
    let mut shard = Shard::new(vec![plan], Policy::default());
    let pay = |of: &str, id: usize| {
        Operation::from(AdjustTenant {
            target: target("t"),
            tenant: tenant(of),
            id: AdjustmentId::new(&format!("{of}{id}")).unwrap(),
            principal: principal(),
            at: 0,
            add: [(name.clone(), 1)].into(),
            transfer: None,
            labels: Labels::NONE,
        })
    };
    shard.flood(0, 0..ADJUSTMENTS_MAX, |it| pay("large", it));
    let expected = [
        TenantOutcome::Refused(TenantRefusal::Full(TenantTable::Adjustments)),
        TenantOutcome::Adjusted { is_new: false },
        TenantOutcome::Adjusted { is_new: true },
    ];
    let outcomes = shard.apply(
        0,
        &[
            pay("large", ADJUSTMENTS_MAX),
            pay("large", 0),
            pay("small", 0),
        ],
    );
    assert_eq!(
        outcomes,
        expected.map(|it| Outcome::Admin(AdminOutcome::Tenant(it)))
    );
}
