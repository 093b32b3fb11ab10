//! Calls on the block are charged once, whatever their workers do next.

use super::*;

fn rejection(answer: Result<wire::AdmitResponse, Status>) -> wire::RejectReason {
    let decision = answer.unwrap().decision;
    let Some(Decision::Rejected(rejected)) = decision else {
        panic!("not rejected: {decision:?}")
    };
    rejected.reason()
}

fn using(tokens: u64, grant: wire::Grant) -> wire::ReleaseRequest {
    wire::ReleaseRequest {
        actual: units(&[("tokens", tokens)]),
        ..release(grant)
    }
}

impl Fleet {
    async fn release(&self, request: wire::ReleaseRequest) -> wire::ReleaseStatus {
        let response = self.branch.clone().release(from_eu(request)).await;
        response.unwrap().into_inner().status()
    }

    async fn cancel(&self, ask: wire::AdmitRequest) -> wire::CancelStatus {
        let response = self.branch.clone().cancel(from_eu(cancel_of(ask))).await;
        response.unwrap().into_inner().status()
    }

    async fn extend(&self, grant: wire::Grant) -> wire::ExtendStatus {
        let request = wire::ExtendRequest {
            target: TARGET.into(),
            grant: Some(grant),
            sent_late_us: 0,
        };
        let response = self.branch.clone().extend(from_eu(request)).await;
        response.unwrap().into_inner().status()
    }
}

#[tokio::test]
async fn a_branch_answers_an_ask_for_many_calls_with_an_ordinary_grant() {
    let fleet = Fleet::start(1, policy()).await;
    // A small call starts on the block, and the leader decides one that is too large for it.
    for (id, requests) in [("small", 1), ("large", 10)] {
        let many = wire::AdmitRequest {
            calls: 100,
            cost: units(&[("requests", requests)]),
            ..nth_ask(id, 1)
        };
        let answer = fleet.ask(many).await.unwrap();
        let granted = admitted(&answer);
        assert_eq!((granted.calls, granted.charged["requests"]), (0, requests));
    }
    fleet.cluster.shutdown().await;
}

#[tokio::test]
async fn before_home_knows_of_them() {
    use wire::{CancelStatus, ExtendStatus, RejectReason, ReleaseStatus};
    let fleet = Fleet::start(1, policy()).await;
    fleet.network.cut_off("eu");

    let first = fleet.on_block(nth_ask("late", 1)).await;
    assert_eq!(fleet.on_block(nth_ask("late", 1)).await, first);
    let other = wire::AdmitRequest {
        priority: "low".into(),
        ..nth_ask("late", 2)
    };
    assert_eq!(rejection(fleet.ask(other).await), RejectReason::IdConflict);
    // More often than the block holds calls.
    for nth in 2..9 {
        fleet.on_block(nth_ask("late", nth)).await;
    }
    let last = fleet.on_block(nth_ask("late", 9)).await;
    assert_eq!(
        rejection(fleet.ask(nth_ask("late", 8)).await),
        RejectReason::Stale
    );
    assert_eq!(fleet.cancel(nth_ask("late", 8)).await, CancelStatus::Stale);
    assert_eq!(fleet.extend(last).await, ExtendStatus::Extended);
    assert_eq!(
        fleet.release(using(100, last)).await,
        ReleaseStatus::Applied
    );
    assert_eq!(
        fleet.release(using(200, last)).await,
        ReleaseStatus::Already
    );
    assert_eq!(fleet.extend(last).await, ExtendStatus::Ended);
    assert_eq!(
        fleet.cancel(nth_ask("late", 9)).await,
        CancelStatus::Nothing
    );
    assert_eq!(
        rejection(fleet.ask(nth_ask("late", 10)).await),
        RejectReason::Stale
    );
    let never = wire::Grant {
        index: last.index ^ 1 << 20,
        ..last
    };
    assert_eq!(fleet.release(release(never)).await, ReleaseStatus::Unknown);

    fleet.on_block(nth_ask("cancelled", 1)).await;
    assert_eq!(
        fleet.cancel(nth_ask("cancelled", 1)).await,
        CancelStatus::GrantRefunded
    );
    let mut unsent = release(fleet.on_block(nth_ask("unsent", 1)).await);
    unsent.set_outcome(wire::CallOutcome::NotSent);
    assert_eq!(fleet.release(unsent).await, ReleaseStatus::Applied);

    let is_cut_off =
        async || (fleet.metric("weir_branch_cut_off_targets").await == 1).then_some(());
    eventually("the branch to notice", is_cut_off).await;
    // Both runs may have sent the call.
    for attempt in [1, 2] {
        let grant = fleet
            .on_block(wire::AdmitRequest {
                attempt,
                ..nth_ask("rerun", 1)
            })
            .await;
        fleet.release(using(attempt, grant)).await;
    }

    fleet.network.heal();
    fleet.await_use([3, 103]).await;
    assert_eq!(fleet.metric("weir_branch_cut_off_targets").await, 0);
}

#[tokio::test]
async fn although_a_new_policy_rejects_them() {
    let fleet = Fleet::start(1, policy()).await;
    fleet.network.cut_off("eu");
    for id in ["a", "b", "c"] {
        let grant = fleet.on_block(nth_ask(id, 1)).await;
        fleet.release(using(7, grant)).await;
    }
    let mut bounded = wire::Policy {
        queue_max: Some(0),
        ..policy()
    };
    bounded.limits[0].cap = 1;
    let home = fleet.cluster.client_addresses().into_iter().take(1);
    let operator = Client::new(Options::new(home)).unwrap();
    operator.put_target(TARGET, bounded, None).await.unwrap();

    fleet.network.heal();
    fleet.await_use([3, 21]).await;
    assert_eq!(own_grant(&fleet.ask(nth_ask("d", 1)).await.unwrap()), None);
}

#[tokio::test]
async fn after_home_has_granted_them_and_at_any_node() {
    let fleet = Fleet::start(1, policy()).await;
    let mut home = admission(&fleet.cluster, NodeId(1));
    let detached = fleet.on_block(nth_ask("detached", 1)).await;
    for id in ["moved", "late", "cancelled", "cancelled at home"] {
        fleet.on_block(nth_ask(id, 1)).await;
    }
    fleet.await_use([5, 50]).await;

    fleet.cancel(nth_ask("cancelled", 1)).await;
    home.cancel(cancel_of(nth_ask("cancelled at home", 1)))
        .await
        .unwrap();
    home.release(using(1, detached)).await.unwrap();
    let moved = home.admit(nth_ask("moved", 2)).await.unwrap().into_inner();
    home.release(using(2, admitted(&moved).grant.unwrap()))
        .await
        .unwrap();
    fleet
        .release(using(4, fleet.on_block(nth_ask("late", 2)).await))
        .await;
    fleet.await_use([3, 7]).await;
}

#[tokio::test]
async fn also_under_an_id_that_home_knows_for_another_call() {
    let fleet = Fleet::start(1, policy()).await;
    let other = wire::AdmitRequest {
        priority: "low".into(),
        ..ask("reused")
    };
    // It leaves the branch no numbers.
    assert_eq!(own_grant(&fleet.ask(other).await.unwrap()), None);
    fleet
        .release(using(1, fleet.on_block(nth_ask("reused", 1)).await))
        .await;
    fleet.await_use([2, 11]).await;
}

#[tokio::test]
async fn also_if_they_leave_out_the_only_priority() {
    let mut policy = policy();
    policy.priorities.truncate(1);
    let fleet = Fleet::start(1, policy).await;
    let unnamed = |id: &str, dry_run| wire::AdmitRequest {
        priority: String::new(),
        dry_run,
        ..nth_ask(id, 1)
    };
    fleet.on_block(unnamed("a", false)).await;
    fleet.await_use([1, 10]).await;
    admitted(&fleet.ask(unnamed("b", true)).await.unwrap());
}
