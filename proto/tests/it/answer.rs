//! Conversion of outcomes into responses.

use crate::fixtures::amounts;
use weir_admission::{
    AdminOutcome, AdmitOutcome, Admitted, Amounts, BranchId, CancelOutcome, Deferred,
    DimensionName, ExtendOutcome, Extent, GrantId, LabelName, LimitName, LimitUse, LoanView,
    Outcome, PolicyOutcome, PriorityName, PriorityUse, Refusal, RegionName, Rejected,
    ReleaseOutcome, ReportOutcome, ShardId, TargetName, TargetView, WorkerOutcome,
};
use weir_proto::call;
use weir_proto::convert;
use weir_proto::error::{Reason, WireError};
use weir_proto::v1;
use weir_proto::v1::admit_response::Decision;

const SHARD: ShardId = ShardId(5);

fn target() -> TargetName {
    TargetName::new("openai/gpt-5").unwrap()
}

fn limit() -> LimitName {
    LimitName::new("rpm").unwrap()
}

fn answered(outcome: AdmitOutcome) -> v1::AdmitResponse {
    convert::admit::answer(
        Outcome::Worker(WorkerOutcome::Admit(outcome)),
        &target(),
        SHARD,
    )
    .unwrap()
}

#[test]
fn admitted_is_converted() {
    let admitted = |grant| Admitted {
        grant,
        start_in: 1,
        reply_window: 2,
        charged: amounts(&[("requests", 1), ("tokens", 9)]),
        policy_version: 3,
        confirm_after: 0,
        extend_every: 0,
        would_hold: None,
        calls: 0,
        validity: 0,
        expires_in: 0,
        upstream: None,
    };
    let expected = |grant| v1::AdmitResponse {
        home_within_us: 0,
        policy_version: 3,
        decision: Some(Decision::Admitted(v1::Admitted {
            start_in_us: 1,
            reply_window_us: 2,
            grant,
            charged: [("requests".into(), 1), ("tokens".into(), 9)].into(),
            confirm_after_us: 0,
            extend_every_us: 0,
            would_hold: String::new(),
            calls: 0,
            validity_us: 0,
            usage_rules: None,
            expires_in_us: 0,
            remaining: Vec::new(),
            upstream: String::new(),
        })),
    };
    let grant = GrantId {
        index: 7,
        offset: 8,
    };
    assert_eq!(
        answered(AdmitOutcome::Admitted(admitted(Some(grant)))),
        expected(Some(v1::Grant {
            shard: 5,
            index: 7,
            offset: 8
        }))
    );
    assert_eq!(
        answered(AdmitOutcome::Admitted(admitted(None))),
        expected(None)
    );
}

#[test]
fn deferred_is_converted() {
    let deferred = |limit| Deferred {
        retry_in: 1,
        earliest_in: 2,
        place: 3,
        limit,
        place_until: 4,
        ticket: Some(5),
        policy_version: 5,
        own_limit: None,
    };
    let expected = |limit: &str| v1::AdmitResponse {
        home_within_us: 0,
        policy_version: 5,
        decision: Some(Decision::Deferred(v1::Deferred {
            retry_in_us: 1,
            earliest_in_us: 2,
            place: 3,
            limit: limit.into(),
            place_until_us: 4,
            own_limit: None,
        })),
    };
    assert_eq!(
        answered(AdmitOutcome::Deferred(deferred(Some(limit())))),
        expected("rpm")
    );
    assert_eq!(
        answered(AdmitOutcome::Deferred(deferred(None))),
        expected("")
    );
}

#[test]
fn rejections_are_converted() {
    let rejected = |rejected| match answered(AdmitOutcome::Rejected(rejected)).decision {
        Some(Decision::Rejected(rejected)) => rejected,
        other => panic!("{other:?}"),
    };
    let never = Rejected::NeverFits {
        limit: limit(),
        cap: 5,
        cost: 6,
        policy_version: 9,
    };
    assert_eq!(
        answered(AdmitOutcome::Rejected(never.clone())).policy_version,
        9
    );
    assert_eq!(
        rejected(never),
        v1::Rejected {
            reason: v1::RejectReason::NeverFits.into(),
            limit: "rpm".into(),
            message: "the cost of 6 is above the cap of 5 of limit \"rpm\"".into(),
            cap: 5,
            cost: 6,
            earliest_in_us: 0,
            cause: Default::default(),
            own_limit: None,
            spent: None,
            money: Some(false),
        }
    );
    let late = rejected(Rejected::Deadline {
        of_provider: None,
        earliest_in: 77,
        own_limit: None,
    });
    assert_eq!(
        (late.reason(), late.earliest_in_us),
        (v1::RejectReason::Deadline, 77)
    );
    let table = [
        (
            Rejected::QueueFull { tenant: false },
            v1::RejectReason::QueueFull,
        ),
        (
            Rejected::QueueFull { tenant: true },
            v1::RejectReason::TenantQueueFull,
        ),
        (Rejected::IdConflict, v1::RejectReason::IdConflict),
        (Rejected::Stale, v1::RejectReason::Stale),
    ];
    for (outcome, reason) in table {
        let rejected = rejected(outcome);
        assert_eq!(rejected.reason(), reason);
        assert!(!rejected.message.is_empty());
    }
}

#[test]
fn release_cancel_and_extend_outcomes_are_converted() {
    use v1::{CancelStatus, ExtendStatus, ReleaseStatus};
    let release = |o| {
        convert::release::answer(Outcome::Worker(WorkerOutcome::Release(o)), &target())
            .unwrap()
            .status()
    };
    assert_eq!(
        release(ReleaseOutcome::Applied.into()),
        ReleaseStatus::Applied
    );
    assert_eq!(
        release(ReleaseOutcome::Already.into()),
        ReleaseStatus::Already
    );
    assert_eq!(
        release(ReleaseOutcome::Expired.into()),
        ReleaseStatus::Expired
    );
    assert_eq!(
        release(ReleaseOutcome::Unknown.into()),
        ReleaseStatus::Unknown
    );
    let cancel = |o| {
        convert::cancel::answer(Outcome::Worker(WorkerOutcome::Cancel(o)), &target())
            .unwrap()
            .status()
    };
    assert_eq!(
        cancel(CancelOutcome::PlaceDropped),
        CancelStatus::PlaceDropped
    );
    assert_eq!(
        cancel(CancelOutcome::GrantRefunded),
        CancelStatus::GrantRefunded
    );
    assert_eq!(cancel(CancelOutcome::Nothing), CancelStatus::Nothing);
    assert_eq!(cancel(CancelOutcome::Stale), CancelStatus::Stale);
    let extend =
        |o| convert::extend::answer(Outcome::Worker(WorkerOutcome::Extend(o)), &target()).unwrap();
    let extended = extend(ExtendOutcome::Extended { expires_in: 4 });
    assert_eq!(
        (extended.status(), extended.expires_in_us),
        (ExtendStatus::Extended, 4)
    );
    assert_eq!(extend(ExtendOutcome::Ended).status(), ExtendStatus::Ended);
    assert_eq!(
        extend(ExtendOutcome::Unknown).status(),
        ExtendStatus::Unknown
    );
}

#[test]
fn report_outcomes_are_converted() {
    let report = |o| convert::report::answer(o, &target()).unwrap();
    let table = [
        (
            Outcome::Worker(WorkerOutcome::Report(ReportOutcome::Charged)),
            v1::ReportStatus::Charged,
        ),
        (
            Outcome::Worker(WorkerOutcome::Report(ReportOutcome::Settled)),
            v1::ReportStatus::Settled,
        ),
        (
            Outcome::Worker(WorkerOutcome::Report(ReportOutcome::Already)),
            v1::ReportStatus::Already,
        ),
        (
            Outcome::Refused(Refusal::TargetUnknown),
            v1::ReportStatus::Dropped,
        ),
        (
            Outcome::Refused(Refusal::NotOwner),
            v1::ReportStatus::Dropped,
        ),
    ];
    for (outcome, status) in table {
        assert_eq!(report(outcome), status);
    }
}

fn refused(outcome: PolicyOutcome) -> WireError {
    convert::target::answer_put(Outcome::Admin(AdminOutcome::Policy(outcome)), &target())
        .unwrap_err()
}

#[test]
fn policy_outcomes_are_converted() {
    let put = Outcome::Admin(AdminOutcome::Policy(PolicyOutcome::Put {
        version: 3,
        changed: false,
    }));
    let response = convert::target::answer_put(put, &target()).unwrap();
    assert_eq!(
        response,
        v1::PutTargetResponse {
            version: 3,
            changed: false
        }
    );
    let deleted = Outcome::Admin(AdminOutcome::Policy(PolicyOutcome::Deleted));
    convert::target::answer_delete(deleted, &target()).unwrap();

    let conflict = refused(PolicyOutcome::Conflict { version: 8 });
    assert_eq!(
        (conflict.reason, conflict.version),
        (Reason::VersionConflict, Some(8))
    );
    assert_eq!(
        refused(PolicyOutcome::Conflict { version: 0 }).version,
        Some(0)
    );
    assert_eq!(refused(PolicyOutcome::Full).reason, Reason::Full);
    let invalid = refused(PolicyOutcome::Invalid {
        violation: "limits[1].cap: must be".into(),
    });
    assert_eq!(invalid.reason, Reason::Malformed);
    assert_eq!(invalid.violations[0].field, "policy.limits[1].cap");
    assert_eq!(invalid.violations[0].description, "must be");
}

#[test]
fn refusals_and_mismatched_outcomes_become_errors() {
    let refused = || Outcome::Refused(Refusal::TargetUnknown);
    let release = || Outcome::Worker(WorkerOutcome::Release(ReleaseOutcome::Applied.into()));
    let of_kind = |outcome: fn() -> Outcome| {
        [
            convert::admit::answer(outcome(), &target(), SHARD)
                .map(|_| ())
                .err(),
            convert::cancel::answer(outcome(), &target())
                .map(|_| ())
                .err(),
            convert::extend::answer(outcome(), &target())
                .map(|_| ())
                .err(),
            convert::target::answer_put(outcome(), &target())
                .map(|_| ())
                .err(),
            convert::target::answer_delete(outcome(), &target())
                .map(|_| ())
                .err(),
        ]
    };
    for error in of_kind(|| Outcome::Refused(Refusal::TargetUnknown)) {
        assert_eq!(error.unwrap().reason, Reason::TargetUnknown);
    }
    for error in of_kind(|| Outcome::Worker(WorkerOutcome::Release(ReleaseOutcome::Applied.into())))
    {
        assert_eq!(error.unwrap().reason, Reason::Internal);
    }
    let error = convert::release::answer(refused(), &target()).unwrap_err();
    assert_eq!(error.resource.unwrap().name, "openai/gpt-5");
    let error = convert::report::answer(release(), &target()).unwrap_err();
    assert_eq!(error.reason, Reason::Internal);
    let deleted = Outcome::Admin(AdminOutcome::Policy(PolicyOutcome::Deleted));
    let error = convert::target::answer_put(deleted, &target()).unwrap_err();
    assert_eq!(error.reason, Reason::Internal);
}

fn a_loan() -> (LoanView, v1::Loan) {
    let size = vec![(DimensionName::new("requests").unwrap(), 3)];
    let loan = LoanView {
        branch: BranchId { node: 1, start: 2 },
        region: RegionName::new("eu").unwrap(),
        size: Amounts::new(size).unwrap(),
        counts: vec![11],
        silent_for: 4,
        alone: true,
        ends_in: 5,
    };
    let written = v1::Loan {
        node_id: 1,
        start: 2,
        region: "eu".into(),
        size: [("requests".into(), 3)].into(),
        counts: vec![11],
        silent_for_us: 4,
        alone: true,
        ends_in_us: 5,
    };
    (loan, written)
}

fn a_limit_use() -> LimitUse {
    LimitUse {
        name: limit(),
        used: 3,
        cap: 500,
        guard: 4,
        lent: 11,
    }
}

#[test]
fn a_target_is_converted() {
    let (loan, written) = a_loan();
    let view = TargetView {
        name: target(),
        version: 2,
        policy: crate::fixtures::put_policy().policy,
        limits: vec![a_limit_use()],
        priorities: vec![PriorityUse {
            name: PriorityName::new("batch").unwrap(),
            waiting: 1,
            admitted: 2,
            deferred: 3,
            rejected: 4,
            throttled: 5,
            served_ns: 6,
            here: 0,
            late: 0,
            late_unnamed: 0,
        }],
        tenants: 7,
        grants: 8,
        waiting: 9,
        held_for: 10,
        returns_percent: 0,
        reply_window: 0,
        reply_window_max: 0,
        loans: vec![loan],
        accounts: Default::default(),
        provider_accounts: Vec::new(),
        waits: Vec::new(),
        upstreams: Vec::new(),
    };
    let expected = v1::Target {
        name: "openai/gpt-5".into(),
        version: 2,
        policy: Some(convert::policy::write(&view.policy)),
        shard: 5,
        limits: vec![v1::LimitUse {
            name: "rpm".into(),
            used: 3,
            cap: 500,
            guard_us: 4,
            lent: 11,
        }],
        priorities: vec![v1::PriorityUse {
            name: "batch".into(),
            waiting: 1,
            admitted: 2,
            deferred: 3,
            rejected: 4,
            throttled: 5,
            served_ns: 6,
            here: 0,
            late: 0,
            late_unnamed: 0,
        }],
        tenants: 7,
        grants: 8,
        waiting: 9,
        held_for_us: 10,
        returns_percent: Some(0),
        reply_window_us: 0,
        reply_window_max_us: 0,
        loans: vec![written],
        accounts: None,
        provider_accounts: Vec::new(),
        waits: Vec::new(),
        upstreams: Vec::new(),
        weights: Vec::new(),
    };
    assert_eq!(convert::target::write(&view, SHARD), expected);
}

#[test]
fn a_cost_above_a_budget_is_in_dollars_also_behind_a_link() {
    let never = Rejected::NeverFits {
        limit: LimitName::new("budget").unwrap(),
        cap: 5_000_000,
        cost: 6_250_000,
        policy_version: 1,
    };
    let mut decision = call::Decision::new(AdmitOutcome::Rejected(never), SHARD);
    decision.is_above_budget = true;
    let Some(Decision::Rejected(rejected)) = convert::admit::write(decision.clone()).decision
    else {
        panic!("{decision:?}")
    };
    // A follower of version 1.1 passes dollars on only after exactly these words.
    let message = r#"the cost of $6.25 is above the cap of $5.00 of limit "budget""#;
    assert_eq!((&*rejected.message, rejected.cap), (message, 5_000_000));
    assert_eq!(rejected.money, Some(true));
    let answer = Ok(call::Answer::Admit(decision));
    let sent = convert::session::write_answer(1, answer.clone());
    assert_eq!(convert::link::read_answer(sent, SHARD), Some(answer));
}

#[test]
fn a_link_learns_of_money_from_the_field_and_only_from_an_older_leader_by_its_words() {
    let dollars = r#"the cost of $6.25 is above the cap of $5.00 of limit "budget""#;
    let units = r#"the cost of 6250000 is above the cap of 5000000 of limit "budget""#;
    for (money, message, is_above_budget) in [
        (Some(true), "too dear", true),
        (Some(true), units, true),
        (Some(false), "too dear", false),
        (Some(false), dollars, false),
        // What released leaders send.
        (None, dollars, true),
        (None, units, false),
    ] {
        let rejected = v1::Rejected {
            reason: v1::RejectReason::NeverFits.into(),
            limit: "budget".into(),
            message: message.into(),
            cap: 5_000_000,
            cost: 6_250_000,
            money,
            ..v1::Rejected::default()
        };
        let sent = v1::SessionAnswer {
            answer: Some(v1::session_answer::Answer::Admit(v1::AdmitResponse {
                decision: Some(Decision::Rejected(rejected)),
                ..v1::AdmitResponse::default()
            })),
            ..v1::SessionAnswer::default()
        };
        let Some(Ok(call::Answer::Admit(read))) = convert::link::read_answer(sent, SHARD) else {
            panic!("{money:?} {message}")
        };
        assert_eq!(read.is_above_budget, is_above_budget, "{money:?} {message}");
    }
}

#[test]
fn a_limit_that_lets_no_calls_wait_tells_what_it_lacks_and_for_how_long() {
    let (money, room) = (
        "less money left for this tenant than the call may cost",
        "too little room left for this tenant",
    );
    for (dimension, lack, earliest_in, wait) in [
        ("tokens", room, 1, "1 s"),
        ("tokens", room, 119_000_001, "2 min"),
        ("micro_usd", money, 7_199_000_000, "2 h 0 min"),
        ("micro_usd", money, 30_000_000_000, "8 h 20 min"),
        ("micro_usd", money, 2_000_000_000_000, "23 days 4 h"),
    ] {
        let full = Rejected::QueueMax {
            limit: Some(limit()),
            own_limit: Some(Extent {
                each: LabelName::new("tenant").ok(),
                only: None,
                room_in: None,
                dimension: DimensionName::new(dimension).ok(),
                reservation: None,
                refuse_with: None,
                is_credit: false,
                is_restored: false,
            }),
            earliest_in,
        };
        let Some(Decision::Rejected(it)) = answered(AdmitOutcome::Rejected(full)).decision else {
            panic!("it is rejected")
        };
        let expected = format!(
            "limit \"rpm\" has {lack}, and lets no more calls wait; the earliest start is in {wait}"
        );
        assert_eq!(it.message, expected);
    }
}
