//! A region is cut off, its branch ends, or its home does.

use super::*;

#[tokio::test]
async fn cut_off_a_region_uses_its_block_and_then_its_outage_mode() {
    let fleet = Fleet::start(1, policy()).await;
    let client = Client::new(fleet.options().ungated_after(Duration::ZERO)).unwrap();
    fleet.network.cut_off("eu");
    for _ in 0..8 {
        make_call(&client).await;
    }
    let stats = client.stats();
    assert_eq!((stats.admitted, stats.ungated_open), (5, 3));
    assert_eq!(
        reason(&fleet.ask(nth_ask("more", 1)).await.unwrap_err()),
        Reason::NoQuorum
    );
    fleet.network.heal();
    fleet.await_use([8, 56]).await;
    fleet.await_block().await;
}

#[tokio::test]
async fn alone_it_replaces_its_own_starts_and_reports_them_once() {
    let period = Duration::from_secs(12);
    let policy = wire::Policy {
        alone_for_us: Some(60_000_000),
        ..requests_per(40, period)
    };
    let fleet = Fleet::start(1, policy).await;
    let client = Client::new(fleet.options().ungated_after(Duration::ZERO)).unwrap();
    let begun = Instant::now();
    futures::future::join_all((0..12).map(|_| make_call(&client))).await;
    fleet.await_use([12, 84]).await;
    // Two renewals: one tells home of these calls, and its answer has time to arrive.
    sleep(Duration::from_secs(2)).await;
    fleet.network.cut_off("eu");
    // The block holds two.
    for _ in 0..2 + 2 {
        make_call(&client).await;
    }
    assert!(begun.elapsed() >= period);
    assert_eq!(client.stats().ungated_open, 0);
    assert!(fleet.starts("alone").await >= 2);
    fleet.network.heal();
    let only_block = async || (target(&fleet.cluster).await.limits[0].lent <= 2).then_some(());
    eventually("home to keep nothing more for the region", only_block).await;
    assert_eq!(fleet.history().await.ungated, 2);
}

#[tokio::test]
async fn a_dead_branch_costs_one_retry_and_is_used_again_when_it_is_back() {
    let mut fleet = Fleet::start(1, requests_per(1000, Duration::from_secs(60))).await;
    let client = Client::new(fleet.options()).unwrap();
    let orphan = start_call(&client).await;
    fleet.await_use([1, 10]).await;
    fleet.cluster.kill(fleet.edge).await.unwrap();
    for _ in 0..3 {
        make_call(&client).await;
    }
    let stats = client.stats();
    assert_eq!(
        (stats.retries - stats.late_answers, stats.deferred),
        (1, 0),
        "{stats:?}"
    );
    orphan.settle(Outcome::Ok, [("tokens", 1)]).await.unwrap();
    assert_eq!(fleet.used().await, [4, 10 + 21]);

    fleet.cluster.restart(fleet.edge).await.unwrap();
    eventually("a start on a new block", async || {
        make_call(&client).await;
        (fleet.starts("block").await > 0).then_some(())
    })
    .await;
}

#[tokio::test]
async fn a_branch_that_stops_hands_in_its_calls() {
    let mut fleet = Fleet::start(1, policy()).await;
    make_call(&Client::new(fleet.options()).unwrap()).await;
    fleet.cluster.stop(fleet.edge).await.unwrap();
    fleet.await_use([1, 7]).await;
}

#[tokio::test]
async fn calls_start_during_an_election_and_the_new_leader_charges_them() {
    let mut fleet = Fleet::start(3, policy()).await;
    let client = Client::new(fleet.options()).unwrap();
    let leader = leader_now(&fleet.cluster).await;
    fleet.cluster.kill(leader).await.unwrap();
    for _ in 0..3 {
        make_call(&client).await;
    }
    assert_eq!(client.stats().deferred, 0);
    fleet.await_use([3, 21]).await;
}
