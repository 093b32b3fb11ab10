//! Clients find the leader.

use super::fake::{Fake, NODES, address};
use super::net::Link;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::Instant;
use weir_client::{Answer, Call, Client, Error, Options};

fn call() -> Call {
    Call::new("openai/gpt-5", "acme", "p1").cost("requests", 1)
}

async fn admitted(client: &Client) {
    let guard = client.admit_wait(&call()).await.unwrap();
    assert!(!guard.is_ungated());
    guard.not_sent().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn any_seed_leads_to_the_leader() {
    for seed in NODES {
        for leader in 1..=3 {
            let fake = Fake::start();
            fake.world().leader = Some(leader);
            let options = Options::new([seed]).connector(fake.net.connector());
            let client = Client::new(options).unwrap();
            admitted(&client).await;
            assert_eq!(fake.world().redirected, 0, "the routes name the leader");
            assert_eq!(client.stats().asks, 1);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn dead_seeds_are_skipped() {
    let fake = Fake::start();
    fake.net.set(address(2), Link::Dead);
    fake.net.set(address(3), Link::Hung);
    let seeds = [address(2), address(3), address(1)];
    let client = Client::new(Options::new(seeds).connector(fake.net.connector())).unwrap();
    admitted(&client).await;
}

#[tokio::test(start_paused = true)]
async fn a_hint_is_followed_at_once() {
    let fake = Fake::start();
    let client = fake.client();
    admitted(&client).await;
    fake.elect(3);
    let started = Instant::now();
    admitted(&client).await;
    assert!(
        started.elapsed() < Duration::from_millis(5),
        "{:?}",
        started.elapsed()
    );
    assert_eq!(fake.world().redirected, 1);
    admitted(&client).await;
    assert_eq!(fake.world().redirected, 1, "the leader is remembered");
}

#[tokio::test(start_paused = true)]
async fn nodes_that_name_each_other_cause_no_hot_loop() {
    let fake = Fake::start();
    let client = fake.client();
    admitted(&client).await;
    {
        // Node 1 names node 2 as leader, the others name node 1, and none of them leads.
        let mut world = fake.world();
        world.leader = None;
        world.believed = Some(1);
    }
    let answer = client.try_admit(&call(), None).await.unwrap();
    assert!(matches!(answer, Answer::Deferred(deferral) if deferral.is_local()));
    let redirected = fake.world().redirected;
    assert!(
        (4..=24).contains(&redirected),
        "{redirected} requests in half a second"
    );
}

#[tokio::test(start_paused = true)]
async fn a_new_leader_is_found_while_followers_name_the_dead_one() {
    let fake = Fake::start();
    let client = fake.client();
    admitted(&client).await;
    let dead = fake.kill_leader();
    assert_eq!(dead, 1);
    let waiting = tokio::spawn({
        let client = client.clone();
        async move {
            admitted(&client).await;
            Instant::now()
        }
    });
    tokio::time::sleep(Duration::from_millis(1_200)).await;
    fake.elect(3);
    let elected = Instant::now();
    let found = waiting.await.unwrap();
    assert!(
        found - elected < Duration::from_millis(900),
        "{:?}",
        found - elected
    );
    assert_eq!(client.stats().outages, 0, "a failover is no outage");
}

#[tokio::test(start_paused = true)]
async fn the_successor_of_a_hanging_leader_is_found() {
    let fake = Fake::start();
    let client = fake.client();
    admitted(&client).await;
    fake.net.set(address(1), Link::Hung);
    fake.world().believed = Some(1);
    fake.world().leader = None;
    let waiting = tokio::spawn({
        let client = client.clone();
        async move { admitted(&client).await }
    });
    tokio::time::sleep(Duration::from_millis(1_000)).await;
    fake.elect(2);
    tokio::time::timeout(Duration::from_millis(900), waiting)
        .await
        .unwrap()
        .unwrap();
}

#[tokio::test(start_paused = true)]
async fn the_routes_of_another_cluster_are_rejected() {
    let fake = Fake::start();
    let client = fake.client();
    admitted(&client).await;
    fake.world().cluster_id = "another".into();
    match client.list_targets().await {
        Err(Error::Internal { message }) => assert!(message.contains("another"), "{message}"),
        other => panic!("{other:?}"),
    }
    admitted(&client).await;
}

#[tokio::test(start_paused = true)]
async fn a_client_created_without_a_cluster_finds_it_later() {
    let fake = Fake::start();
    fake.net.set_all(Link::Dead);
    let client = fake.client();
    let answer = client.try_admit(&call(), None).await.unwrap();
    assert!(matches!(answer, Answer::Deferred(deferral) if deferral.is_local()));
    fake.net.set_all(Link::Up);
    admitted(&client).await;
}

#[tokio::test(start_paused = true)]
async fn calls_that_wait_for_the_same_routes_are_answered_in_time() {
    let fake = Fake::start();
    fake.net.set_all(Link::Hung);
    let client = fake.client();
    let mut calls = JoinSet::new();
    for _ in 0..5 {
        let client = client.clone();
        calls.spawn(async move {
            let asked = Instant::now();
            let answer = client.try_admit(&call(), None).await.unwrap();
            assert!(matches!(answer, Answer::Deferred(_)), "{answer:?}");
            asked.elapsed()
        });
        tokio::time::sleep(Duration::from_millis(60)).await;
    }
    for took in calls.join_all().await {
        assert!(took <= Duration::from_millis(501), "{took:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn an_idle_client_follows_the_members_until_none_that_it_knew_is_left() {
    let fake = Fake::start();
    let later = fake.world().addresses.split_off(1);
    let client = Client::new(Options::new([address(1)]).connector(fake.net.connector())).unwrap();
    admitted(&client).await;
    fake.world().addresses.extend(later);
    tokio::time::sleep(weir_client::limits::REFRESH_MAX + Duration::from_secs(1)).await;
    fake.kill_leader();
    fake.elect(3);
    admitted(&client).await;
}

#[tokio::test(start_paused = true)]
async fn a_connection_made_while_the_leaders_name_led_to_another_node_is_given_up() {
    let fake = Fake::start();
    fake.net.misdirect_once(address(1), address(2));
    let client = Client::new(fake.options().mode(weir_client::Mode::Closed)).unwrap();
    let served = async {
        while !matches!(client.try_admit(&call(), None).await, Ok(Answer::Admitted(_))) {
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    };
    let served = tokio::time::timeout(Duration::from_secs(5), served).await;
    assert!(served.is_ok() && fake.world().redirected > 0);
}
