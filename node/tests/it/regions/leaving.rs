//! A branch goes in good order, or is cut off for long: nothing of it stays behind at home, and no call is missed.

use super::*;

/// A loan that is not given back would last for half an hour.
fn lasting(policy: wire::Policy) -> wire::Policy {
    wire::Policy {
        alone_for_us: Some(30 * 60_000_000),
        ..policy
    }
}

impl Fleet {
    pub(super) fn operator(&self) -> Client {
        Client::new(Options::new(self.cluster.client_addresses())).unwrap()
    }

    /// Waits until home has all that the branch has sent: a link keeps its order.
    async fn await_home(&self) {
        let dry_run = wire::AdmitRequest {
            dry_run: true,
            ..ask("dry")
        };
        eventually("home", async || self.ask(dry_run.clone()).await.ok()).await;
    }

    async fn loans(&self) -> usize {
        target(&self.cluster).await.loans.len()
    }

    /// The calls and tokens in the history of use.
    async fn recorded(&self) -> (u64, i64) {
        let history = self.history().await;
        let charged = i64::try_from(history.charged["tokens"]).unwrap();
        (
            history.admitted + history.ungated,
            charged + history.corrected["tokens"],
        )
    }
}

/// Waits until a node sends the workers of its region home.
async fn await_withdrawal(mut branch: AdmissionServiceClient<Channel>) {
    let dry_run = wire::AdmitRequest {
        dry_run: true,
        ..ask("dry")
    };
    eventually("the branch to withdraw", async || {
        let refused = branch.admit(from_eu(dry_run.clone())).await.err()?;
        (reason(&refused) == Reason::NotLeader).then_some(())
    })
    .await;
}

#[tokio::test]
async fn a_removed_node_first_hands_over_its_calls_its_loan_and_its_history() {
    let mut fleet = Fleet::start(1, lasting(policy())).await;
    let client = Client::new(fleet.options()).unwrap();
    fleet.await_home().await;
    let running = start_call(&client).await;
    let starts = fleet.history().await.starts;
    assert!(starts.is_some_and(|it| it.block > 0));

    let withdrawn = await_withdrawal(fleet.branch.clone());
    let worker = async {
        withdrawn.await;
        make_call(&client).await;
        running.settle(Outcome::Ok, [("tokens", 1)]).await.unwrap();
    };
    let (removed, ()) = tokio::join!(fleet.cluster.remove(fleet.edge, PATIENCE), worker);
    removed.unwrap();
    assert_eq!((fleet.loans().await, fleet.used().await), (0, vec![2, 8]));
    assert_eq!(fleet.history().await.starts, starts);
    assert_eq!(client.stats().ungated_open, 0);
}

#[tokio::test]
async fn a_replaced_node_gives_its_loan_back_and_may_stay_until_it_is_gone() {
    let mut fleet = Fleet::start(1, lasting(policy())).await;
    let (operator, old) = (fleet.operator(), fleet.edge.0);
    // The node waits for this call.
    let running = fleet.on_block(nth_ask("running", 1)).await;
    operator.remove_member(old, false).await.unwrap();
    await_withdrawal(fleet.branch.clone()).await;
    operator.add_member(old).await.unwrap();
    fleet.await_block().await;
    let released = fleet.branch.release(from_eu(release(running))).await;
    assert_eq!(
        released.unwrap().get_ref().status(),
        wire::ReleaseStatus::Applied
    );

    operator.replace_member(old, old + 1, false).await.unwrap();
    let successor = fleet.cluster.add(|config| config.membership.edge = true);
    successor.await.unwrap();
    eventually("the node to be gone", async || {
        let members = operator.members().await.unwrap().members;
        members.iter().all(|it| it.node_id != old).then_some(())
    })
    .await;
    // It would never agree with the others on who leads.
    fleet.cluster.kill(fleet.edge).await.unwrap();
    assert_eq!((fleet.loans().await, fleet.used().await), (0, vec![1, 10]));
}

#[tokio::test]
async fn a_drained_node_is_no_branch() {
    let fleet = Fleet::start(1, lasting(policy())).await;
    let client = Client::new(fleet.options()).unwrap();
    // A grant of home, whose release has to find its own way there.
    let large = Call::new(TARGET, "acme", "high").cost("requests", 20);
    let running = client.admit_wait(&large).await.unwrap();
    let (mut edge, node_id) = (cluster_service(&fleet.cluster, fleet.edge), fleet.edge.0);
    edge.drain(wire::DrainRequest { node_id }).await.unwrap();
    let is_back = async || (fleet.loans().await == 0).then_some(());
    eventually("the loan to be back", is_back).await;
    let settled = running.settle(Outcome::Ok, [("requests", 3)]).await;
    settled.unwrap();
    assert_eq!(fleet.used().await, [3, 0]);
    let undrained = edge.undrain(wire::UndrainRequest { node_id }).await;
    undrained.unwrap();
    fleet.await_block().await;
}

#[tokio::test]
async fn calls_that_wait_at_home_do_not_keep_the_loan_of_a_node_that_goes() {
    let mut fleet = Fleet::start(1, lasting(policy())).await;
    let client = Client::new(fleet.options()).unwrap();
    fleet.await_home().await;
    fleet.network.cut_off("eu");
    for _ in 0..5 {
        make_call(&client).await;
    }
    // Beside the block, this leaves no room for their grants.
    let rest = wire::AdmitRequest {
        cost: units(&[("requests", 95)]),
        ..ask("rest")
    };
    let rest = admission(&fleet.cluster, NodeId(1)).admit(rest).await;
    admitted(rest.unwrap().get_ref());
    fleet.network.heal();
    fleet.cluster.remove(fleet.edge, PATIENCE).await.unwrap();
    assert_eq!(
        (fleet.loans().await, fleet.used().await),
        (0, vec![100, 35])
    );
}

#[tokio::test]
async fn a_node_that_returns_in_another_region_ends_the_loan_of_its_last_run() {
    let mut fleet = Fleet::start(1, lasting(policy())).await;
    fleet.cluster.kill(fleet.edge).await.unwrap();
    let lasts = async |fleet: &Fleet| {
        let loans = target(&fleet.cluster).await.loans;
        Duration::from_micros(loans.iter().map(|it| it.ends_in_us).max().unwrap())
    };
    assert!(lasts(&fleet).await > Duration::from_secs(30 * 60));
    let moved = |config: &mut weir_node::config::Config| config.membership.region = "ap".into();
    fleet.cluster.restart_with(fleet.edge, moved).await.unwrap();
    // Calls that it never told home of count for one more period.
    let has_stopped = async || (lasts(&fleet).await < Duration::from_secs(70)).then_some(());
    eventually("the loan to stop", has_stopped).await;
}

#[tokio::test]
async fn calls_on_the_block_are_in_the_history_once_after_a_cut_that_outlasts_the_period() {
    let period = Duration::from_secs(1);
    let mut fleet = Fleet::start(1, requests_per(100, period)).await;
    let client = Client::new(fleet.options()).unwrap();
    fleet.await_home().await;
    let (before, _) = fleet.recorded().await;
    fleet.network.cut_off("eu");
    // The ask for this one arrives when the cut ends; that for the next is never sent.
    make_call(&client).await;
    let is_cut_off =
        async || (fleet.metric("weir_branch_cut_off_targets").await == 1).then_some(());
    eventually("the branch to notice", is_cut_off).await;
    let long = start_call(&client).await;
    for _ in 0..3 {
        make_call(&client).await;
    }
    // The whole block is free again once no limit counts these calls.
    let whole = eventually("the debts to expire", async || {
        let whole = wire::AdmitRequest {
            cost: units(&[("requests", 5)]),
            ..nth_ask(&format!("whole-{:?}", Instant::now()), 1)
        };
        own_grant(&fleet.ask(whole).await.ok()?)
    })
    .await;
    let mut unsent = release(whole);
    unsent.set_outcome(wire::CallOutcome::NotSent);
    fleet.branch.clone().release(from_eu(unsent)).await.unwrap();
    long.settle(Outcome::Ok, [("tokens", 100)]).await.unwrap();

    fleet.network.heal();
    let expected = (before + 5, 4 * 7 + 100);
    let is_complete = async || (fleet.recorded().await == expected).then_some(());
    eventually("the calls in the history", is_complete).await;
    fleet.cluster.stop(fleet.edge).await.unwrap();
    assert_eq!(fleet.recorded().await, expected);
}
