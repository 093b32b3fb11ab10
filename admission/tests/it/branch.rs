//! A branch and the leader, on one clock. That they keep the cap is a [law](crate::laws).

use crate::make::{self, amounts, limit, policy, principal, priority, target, tenant};
use weir_admission::branch::{Branch, Debt, Decider};
use weir_admission::limits::LOANS_MAX;
use weir_admission::{
    Admit, AdmitOutcome, Admitted, BranchId, CallOutcome, EnforcedBy, LabelName, LabelValue,
    Labels, Lent, Limit, Operation, Outcome, Policy, RegionName, Release, Renew, RenewOutcome,
    ReportOutcome, Stamp, State, SystemOperation, SystemOutcome, TargetView, WorkerOperation,
    WorkerOutcome,
};

pub(crate) const SECOND: u64 = 1_000_000;

/// One limit of requests, without margin or pace.
pub(crate) fn regional(cap: u64, per: u64, alone_for: u64) -> Policy {
    let limit = Limit {
        enforced_by: EnforcedBy::Us,
        burst: Some(per),
        ..limit("requests", cap, per)
    };
    Policy {
        alone_for,
        horizon: SECOND,
        ..policy(vec![limit], &[("high", 3), ("low", 1)])
    }
}

pub(crate) fn branch(node: u64, start: u64) -> Branch {
    Branch::new(
        target("api/x"),
        BranchId { node, start },
        RegionName::new("eu").unwrap(),
    )
}

pub(crate) fn ask(id: u64, cost: u64) -> Admit {
    Admit {
        target: target("api/x"),
        tenant: tenant("ann"),
        principal: principal(),
        priority: priority("high"),
        admission_id: id.to_le_bytes().into(),
        attempt: 1,
        ask: 1,
        cost: amounts(&[("requests", cost)]),
        cost_max: amounts(&[]),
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

#[derive(Default)]
pub(crate) struct Leader {
    state: State,
    index: u64,
    pub(crate) now: u64,
}

impl Leader {
    pub(crate) fn new(policy: Policy) -> Leader {
        let mut leader = Leader::default();
        leader.apply(make::put("api/x", policy));
        leader
    }

    pub(crate) fn stamp(&self) -> Stamp {
        Stamp::from_micros(self.now)
    }

    pub(crate) fn apply(&mut self, operation: Operation) -> Outcome {
        self.index += 1;
        self.state
            .apply(self.index, self.stamp(), &[operation])
            .remove(0)
    }

    pub(crate) fn lend(&mut self, renew: Renew) -> Option<Lent> {
        match self.apply(Operation::System(SystemOperation::Renew(renew.into()))) {
            Outcome::System(SystemOutcome::Renew(RenewOutcome::Lent(lent))) => Some(*lent),
            _ => None,
        }
    }

    pub(crate) fn grant(&mut self, admit: &Admit) -> Option<Admitted> {
        match self.apply(Operation::Worker(WorkerOperation::Admit(
            admit.clone().into(),
        ))) {
            Outcome::Worker(WorkerOutcome::Admit(AdmitOutcome::Admitted(admitted))) => {
                Some(admitted)
            }
            _ => None,
        }
    }

    fn view(&self) -> TargetView {
        self.state.view(&target("api/x"), self.stamp()).unwrap()
    }

    /// Answers the branch's extension at this second.
    fn renew(&mut self, second: u64, branch: &mut Branch) {
        self.now = second * SECOND;
        let lent = self.lend(branch.renew(self.stamp()).unwrap()).unwrap();
        assert!(branch.lent(self.stamp(), lent));
    }
}

fn at(second: u64) -> Stamp {
    Stamp::from_micros(second * SECOND)
}

/// 600 requests a minute, and a block of 30 from second 0.
fn connected(alone_for: u64) -> (Leader, Branch) {
    let (mut leader, mut branch) = (
        Leader::new(regional(600, 60 * SECOND, alone_for)),
        branch(1, 1),
    );
    assert_eq!(branch.ask(at(0), &ask(0, 1)), Decider::Home);
    leader.renew(0, &mut branch);
    (leader, branch)
}

fn borrow(branch: &mut Branch, second: u64, admit: &Admit) -> Option<Debt> {
    match branch.ask(at(second), admit) {
        Decider::Block { debt, .. } => Some(debt),
        _ => None,
    }
}

#[test]
fn only_calls_that_fit_and_that_the_leader_would_accept_start_on_the_block() {
    let of = |name, cost| Admit {
        priority: priority(name),
        ..ask(1, cost)
    };
    let up_to = |dimension, most| Admit {
        cost_max: amounts(&[(dimension, most)]),
        ..ask(1, 5)
    };
    for (second, admit, starts) in [
        (59, of("high", 30), true),
        (0, of("high", 31), false),
        (60, of("high", 1), false),
        (0, of("high", 0), false),
        (0, of("low", 20), true),
        (0, of("low", 21), false),
        (0, of("unknown", 1), false),
        (0, up_to("requests", 5), true),
        (0, up_to("requests", 4), false),
        (0, up_to("unknown", 0), false),
        (
            0,
            Admit {
                dry_run: true,
                ..ask(1, 1)
            },
            false,
        ),
    ] {
        let debt = borrow(&mut connected(0).1, second, &admit);
        assert_eq!(debt.is_some(), starts, "{admit:?}");
    }
}

#[test]
fn a_debt_ends_when_its_grant_starts_or_its_call_cannot_count() {
    let (mut leader, mut branch) = connected(0);
    let whole = ask(1, 30);
    let debt = borrow(&mut branch, 0, &whole).unwrap();
    let grant = Admitted {
        extend_every: 0,
        would_hold: None,
        start_in: SECOND,
        ..leader.grant(&whole).unwrap()
    };
    branch.repay(at(0), debt, &whole, &grant);
    assert_eq!(borrow(&mut branch, 0, &ask(2, 1)), None);
    let unsent = borrow(&mut branch, 1, &ask(3, 30)).unwrap();
    branch.cancel_debt(unsent);
    let never_granted = borrow(&mut branch, 1, &ask(4, 30)).unwrap();
    assert_eq!(branch.expire_debts(at(63)), []);
    assert_eq!(branch.expire_debts(at(64)), [never_granted]);
}

#[test]
fn estimates_follow_the_leader_and_nobody_overtakes_its_own_tenant() {
    let (mut leader, mut branch) = connected(0);
    let open = |id| Admit {
        cost_max: amounts(&[("requests", 20)]),
        ..ask(id, 1)
    };
    assert_eq!(borrow(&mut branch, 0, &open(1)), None);
    let grant = leader.grant(&open(1)).unwrap();
    branch.answered(at(0), &open(1), &AdmitOutcome::Admitted(grant.clone()));
    let decider = branch.ask(at(0), &open(2));
    assert!(
        matches!(decider, Decider::Block { admitted, .. } if admitted.charged == grant.charged)
    );

    let Outcome::Worker(WorkerOutcome::Admit(deferred)) = leader.apply(Operation::Worker(
        WorkerOperation::Admit(ask(3, 575).into()),
    )) else {
        panic!("no answer")
    };
    branch.answered(at(0), &ask(3, 575), &deferred);
    assert_eq!(borrow(&mut branch, 0, &ask(4, 1)), None);
    assert!(
        borrow(
            &mut branch,
            0,
            &Admit {
                tenant: tenant("bob"),
                ..ask(5, 1)
            }
        )
        .is_some()
    );
    assert!(
        borrow(&mut branch, 4, &ask(6, 1)).is_some(),
        "its caller is overdue"
    );
}

#[test]
fn late_and_overtaken_answers_are_ignored() {
    let (mut leader, mut branch) = connected(0);
    let lent = leader.lend(branch.renew(at(1)).unwrap()).unwrap();
    assert_eq!(lent.policy, None);
    assert!(!branch.lent(at(2), lent.clone()));
    branch.renew(at(2)).unwrap();
    assert!(!branch.lent(at(2), lent));
}

#[test]
fn an_idle_branch_gives_its_loan_back() {
    let (mut leader, mut branch) = connected(0);
    leader.renew(59, &mut branch);
    assert!(!branch.is_finished(at(60)));
    leader.renew(60, &mut branch);
    assert_eq!(leader.view().loans, []);
    assert!(branch.is_finished(at(60)));
    assert_eq!(branch.renew(at(61)), None);
    assert_eq!(borrow(&mut branch, 61, &ask(1, 1)), None);
    leader.renew(61, &mut branch);
    assert!(borrow(&mut branch, 61, &ask(2, 1)).is_some());
}

#[test]
fn a_branch_whose_leader_never_returns_stops_and_ends() {
    let (mut leader, mut branch) = connected(120 * SECOND);
    branch.completed(at(0), 0, &leader.grant(&ask(1, 200)).unwrap().charged);
    leader.renew(1, &mut branch);
    let alone =
        [7, 8, 127, 128].map(|second| branch.ask(at(second), &ask(second, 50)) != Decider::Home);
    assert_eq!(alone, [false, true, true, false]);
    for (second, is_finished) in [(7_000, false), (7_400, true)] {
        branch.renew(at(second));
        assert_eq!(branch.is_finished(at(second)), is_finished);
    }
}

#[test]
fn starts_that_left_the_window_before_the_leader_kept_them_are_not_replaced() {
    let (mut leader, mut branch) = connected(120 * SECOND);
    branch.completed(at(0), 0, &leader.grant(&ask(1, 200)).unwrap().charged);
    leader.renew(57, &mut branch);
    leader.renew(58, &mut branch);
    leader.now = 61 * SECOND;
    assert!(leader.grant(&ask(2, 570)).is_some());
    assert_eq!(branch.ask(at(65), &ask(3, 50)), Decider::Home);
}

#[test]
fn loans_are_bounded() {
    let (mut leader, _) = connected(0);
    let lent = (2..200).filter_map(|node| leader.lend(make::renew(node, 1)));
    assert_eq!(lent.count(), LOANS_MAX - 1);
    assert!(leader.lend(make::renew(2, 2)).is_some());
    leader.now = 123 * SECOND;
    assert!(leader.lend(make::renew(200, 1)).is_some());
}

#[test]
fn no_call_starts_on_the_block_under_a_policy_that_lends_none() {
    let changes: [fn(&mut Policy); 2] = [
        |policy| policy.queue_max = Some(5),
        |policy| (policy.priorities[0].strict, policy.priorities[0].weight) = (true, 1),
    ];
    for change in changes {
        let (mut leader, mut branch) = connected(0);
        let debt = borrow(&mut branch, 0, &ask(1, 1)).unwrap();
        let mut policy = regional(600, 60 * SECOND, 0);
        change(&mut policy);
        leader.apply(make::put("api/x", policy));
        // The first answer under the new policy comes before the extension that brings it.
        branch.repay(at(0), debt, &ask(1, 1), &leader.grant(&ask(1, 1)).unwrap());
        assert_eq!(borrow(&mut branch, 0, &ask(2, 1)), None);
        for second in 1..=2 {
            leader.renew(second, &mut branch);
            assert_eq!(borrow(&mut branch, second, &ask(2, 1)), None);
        }
        assert_eq!(leader.view().limits[0].lent, 0);
    }
}

#[test]
fn a_call_that_started_alone_is_reported_with_its_labels() {
    let (mut leader, mut branch) = connected(120 * SECOND);
    branch.completed(at(0), 0, &leader.grant(&ask(1, 200)).unwrap().charged);
    leader.renew(50, &mut branch);
    let label = (
        LabelName::new("model").unwrap(),
        LabelValue::new("large").unwrap(),
    );
    let labels = Labels::new(vec![label]).unwrap();
    let admit = Admit {
        labels: labels.clone(),
        ..ask(2, 1)
    };
    branch.renew(at(57));
    assert!(matches!(
        branch.ask(at(61), &admit),
        Decider::Alone(AdmitOutcome::Admitted(_))
    ));
    leader.renew(63, &mut branch);
    let reports = branch.reports(at(63));
    assert_eq!(
        Vec::from_iter(reports.iter().map(|it| &it.1.labels)),
        [&labels]
    );
}

#[test]
fn alone_a_branch_reports_the_retry_that_has_overtaken_a_cancel() {
    let (mut leader, mut branch) = connected(120 * SECOND);
    branch.completed(at(0), 0, &leader.grant(&ask(1, 200)).unwrap().charged);
    leader.renew(50, &mut branch);
    // The branch goes on alone with what it has used in the last minute, and has room once that no longer counts.
    let first = Admit {
        deadline: Some(0),
        ..ask(2, 50)
    };
    let early = branch.ask(at(57), &first);
    assert!(matches!(early, Decider::Alone(AdmitOutcome::Rejected(_))));
    let first = Admit { ask: 2, ..first };
    let retry = Admit {
        attempt: first.attempt + 1,
        ..first.clone()
    };
    let [_, sent] = [&first, &retry].map(|admit| match branch.ask(at(61), admit) {
        Decider::Alone(AdmitOutcome::Admitted(admitted)) => admitted.grant.unwrap(),
        other => panic!("{other:?}"),
    });
    let cancel = weir_admission::AskName {
        target: first.target,
        tenant: first.tenant,
        principal: first.principal,
        admission_id: first.admission_id,
        attempt: first.attempt,
        ask: first.ask,
    };
    let cancel = Operation::Worker(WorkerOperation::Cancel(cancel.into()));
    branch.settle_alone(at(61), &cancel).unwrap();

    leader.renew(70, &mut branch);
    let reported = Vec::from_iter(branch.reports(at(70)).iter().map(|it| it.0));
    assert_eq!(reported, [sent]);
}

#[test]
fn alone_a_branch_replaces_its_own_starts_and_reports_what_was_used_once() {
    let (mut leader, mut branch) = connected(120 * SECOND);
    branch.completed(at(0), 0, &leader.grant(&ask(1, 200)).unwrap().charged);
    leader.renew(50, &mut branch);
    assert_eq!(branch.ask(at(56), &ask(2, 50)), Decider::Home);
    assert!(branch.unanswered(at(56)).is_some());
    let mut grant = |second, admit: Admit| match branch.ask(
        at(second),
        &Admit {
            deadline: Some(0),
            ..admit
        },
    ) {
        Decider::Alone(AdmitOutcome::Admitted(admitted)) => admitted.grant,
        _ => None,
    };
    assert_eq!(grant(57, ask(2, 50)), None);
    let [cheap, unsent, late, _running] = [3, 4, 5, 6].map(|id| grant(61, ask(id, 50)).unwrap());
    assert_eq!(grant(61, ask(7, 1)), None);
    assert_ne!(
        grant(
            62,
            Admit {
                ask: 2,
                ..ask(5, 50)
            }
        )
        .unwrap(),
        late
    );
    for (grant, outcome) in [(cheap, CallOutcome::Ok), (unsent, CallOutcome::NotSent)] {
        let release = Release {
            target: target("api/x"),
            principal: principal(),
            grant,
            actual: amounts(&[("requests", 7)]),
            outcome,
            sent_late: None,
            response: None,
            prepaid: None,
            billing: Default::default(),
        };
        branch
            .settle_alone(
                at(63),
                &Operation::Worker(WorkerOperation::Release(release.into())),
            )
            .unwrap();
    }
    assert_eq!(branch.reports(at(63)), []);

    leader.renew(70, &mut branch);
    let (first, again) = (branch.reports(at(70)), branch.reports(at(71)));
    assert_eq!(
        (first.len(), again.len(), branch.reports(at(71)).len()),
        (3, 3, 0)
    );
    for (reports, outcome) in [
        (first, ReportOutcome::Charged),
        (again, ReportOutcome::Already),
    ] {
        for (id, report) in reports {
            assert_eq!(
                leader.apply(Operation::Worker(WorkerOperation::Report(report.into()))),
                Outcome::Worker(WorkerOutcome::Report(outcome))
            );
            branch.reported(id);
        }
    }
    leader.renew(71, &mut branch);
    let limit = &leader.view().limits[0];
    assert_eq!((limit.used, limit.lent), (7 + 50 + 50, 50));
}
