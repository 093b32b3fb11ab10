//! The model's auditor allows an addition to a cap and a reset after a downtime, but only if it was told of them.

use weir_admission::{
    AdjustTenant, AdjustmentId, Admit, AdmitOutcome, Amounts, Calendar, DimensionName, EnforcedBy,
    InitialUse, LabelName, Labels, LimitName, Operation, Outcome, Policy, Principal, Priority,
    PriorityName, PutPolicy, ScopedKind, ScopedLimit, Stamp, State, TargetName, TenantName,
    WorkerOutcome,
};
use weir_model::Auditor;

const SECOND: u64 = 1_000_000;
const ADDITION: usize = 3;
const DOWNTIME: usize = 8;

fn first_ask() -> Admit {
    Admit {
        target: TargetName::new("t").unwrap(),
        tenant: TenantName::new("a").unwrap(),
        principal: Principal::new("b").unwrap(),
        priority: PriorityName::new("p").unwrap(),
        admission_id: Box::default(),
        attempt: 1,
        ask: 1,
        cost: Amounts::new(vec![(DimensionName::new("calls").unwrap(), 1)]).unwrap(),
        cost_max: Amounts::default(),
        labels_digest: 0,
        labels: Labels::NONE,
        deadline: None,
        dry_run: false,
        wake: false,
        answer_within: 0,
        calls: 0,
        routing: None,
        asker: Default::default(),
    }
}

/// Operations with their times in seconds, under a cap of one call in each window of 100 seconds.
fn script(first: &Admit) -> [(u64, Operation); 11] {
    let name = LimitName::new("c").unwrap();
    let limit = ScopedLimit {
        kind: ScopedKind::Fixed,
        per: Some(100 * SECOND),
        each: LabelName::new(LabelName::TENANT).ok(),
        enforced_by: EnforcedBy::Us,
        initial_use: InitialUse::Empty,
        queue_max: Some(0),
        ..ScopedLimit::new(name.clone(), DimensionName::new("calls").unwrap(), 1)
    };
    let put = PutPolicy {
        target: first.target.clone(),
        principal: first.principal.clone(),
        policy: Policy {
            scoped_limits: vec![limit],
            ..Policy::new(Vec::new(), vec![Priority::new(first.priority.clone(), 1)])
        },
        expected_version: None,
        drop_credit: false,
    };
    let add = AdjustTenant {
        target: first.target.clone(),
        tenant: first.tenant.clone(),
        id: AdjustmentId::new("f").unwrap(),
        principal: first.principal.clone(),
        at: 0,
        add: [(name, 1)].into(),
        transfer: None,
        labels: Labels::NONE,
    };
    let ask = |id: u8| {
        Operation::from(Admit {
            admission_id: Box::from([id]),
            ..first.clone()
        })
    };
    [
        (0, put.into()),
        (0, calendar(0, false)),
        (1, ask(1)),
        (1, add.into()),
        (1, ask(2)),
        (1, ask(3)),
        (101, ask(4)),
        (101, ask(5)),
        (102, calendar(250, true)),
        (102, ask(6)),
        (102, ask(7)),
    ]
}

fn calendar(wall_s: u64, ends_downtime: bool) -> Operation {
    Operation::from(Calendar {
        wall: wall_s * SECOND,
        ends_downtime,
        ..Calendar::default()
    })
}

/// Which calls the rules admit, or else the objection of an auditor that is told this in place of one operation.
fn audit(instead: Option<(usize, Operation)>) -> Result<Vec<bool>, String> {
    let first = first_ask();
    let (mut state, mut auditor) = (State::default(), Auditor::new(first.target.clone()));
    let mut admitted = Vec::new();
    for (index, (at_s, operation)) in script(&first).into_iter().enumerate() {
        auditor.advance(at_s * SECOND, |_| false, |_, _| true);
        let (stamp, batch) = (Stamp::from_micros(at_s * SECOND), [operation]);
        let outcome = state.apply(index as u64 + 1, stamp, &batch).remove(0);
        let told = instead.as_ref().filter(|it| it.0 == index);
        auditor.judge(told.map_or(&batch[0], |it| &it.1), &outcome)?;
        if let Outcome::Worker(WorkerOutcome::Admit(answer)) = outcome {
            admitted.push(matches!(answer, AdmitOutcome::Admitted(_)));
        }
    }
    Ok(admitted)
}

#[test]
fn an_addition_and_the_end_of_a_downtime_each_excuse_one_call() {
    assert_eq!(
        audit(None),
        Ok(vec![true, true, false, true, false, true, false])
    );
    for instead in [
        (ADDITION, calendar(1, false)),
        (DOWNTIME, calendar(250, false)),
    ] {
        assert_eq!(audit(Some(instead)), Err("the call exceeds c".to_owned()));
    }
}
