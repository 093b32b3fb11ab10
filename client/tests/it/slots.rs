//! Heartbeats of calls with slots, and what else an answer can say about a running or ended call.

use super::fake::Fake;
use super::net::Link;
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::sleep;
use weir_client::limits::HEARTBEAT_EVERY_MIN;
use weir_client::{Call, Client, Error, Guard, Outcome, Settlement};

const EVERY: Duration = Duration::from_secs(10);
const MOMENT: Duration = Duration::from_millis(100);

fn with_slots() -> (Fake, Client) {
    let fake = Fake::start();
    fake.world().extend_every_us = EVERY.as_micros().try_into().unwrap();
    let client = fake.client();
    (fake, client)
}

async fn admit(client: &Client) -> Guard {
    let call = Call::new("vllm", "acme", "p1").cost("requests", 1);
    client.admit_wait(&call).await.unwrap()
}

/// The heartbeats that arrive in this time.
async fn heartbeats_in(time: Duration, fake: &Fake) -> usize {
    fake.world().extends.clear();
    sleep(time).await;
    fake.world().extends.len()
}

#[tokio::test(start_paused = true)]
async fn heartbeats_last_as_long_as_the_guard() {
    for end in ["settled", "dropped", "detached"] {
        let (fake, client) = with_slots();
        let guard = admit(&client).await;
        assert_eq!(heartbeats_in(EVERY * 3 + MOMENT, &fake).await, 3);
        match end {
            "settled" => _ = guard.not_sent().await.unwrap(),
            "dropped" => drop(guard),
            _ => _ = guard.detach(),
        }
        assert_eq!(heartbeats_in(EVERY * 3, &fake).await, 0, "{end}");
    }
}

#[tokio::test(start_paused = true)]
async fn only_a_live_grant_with_slots_has_heartbeats() {
    let (fake, client) = with_slots();
    let _ended = admit(&client).await;
    fake.world().grants_ended = true;
    fake.world().extend_every_us = 0;
    let _without_slots = admit(&client).await;
    assert_eq!(heartbeats_in(EVERY * 3, &fake).await, 1);
}

#[tokio::test(start_paused = true)]
async fn a_guard_that_is_kept_alive_extends_its_grant_without_slots() {
    let (fake, client) = with_slots();
    fake.world().extend_every_us = 0;
    let mut guard = admit(&client).await;
    guard.keep_alive();
    let every = weir_client::limits::EXTEND_EVERY;
    assert_eq!(heartbeats_in(every * 2 + MOMENT, &fake).await, 2);
    drop(guard);
    assert_eq!(heartbeats_in(every * 2, &fake).await, 0);
}

#[tokio::test(start_paused = true)]
async fn another_client_resumes_the_heartbeats_and_settles() {
    let (fake, client) = with_slots();
    let text = admit(&client).await.detach().unwrap().to_string();
    let resume = || fake.client().resume("vllm", text.parse().unwrap()).unwrap();
    let guard = resume();
    assert_eq!(heartbeats_in(HEARTBEAT_EVERY_MIN + MOMENT, &fake).await, 2);
    fake.world().price_pico_usd = Some(75_000);
    let receipt = guard
        .settle_with_receipt(Outcome::Ok, [("tokens", 1)])
        .await
        .unwrap();
    assert_eq!(
        (receipt.settlement, receipt.price_pico_usd),
        (Settlement::Applied, Some(75_000))
    );
    assert_eq!(heartbeats_in(EVERY, &fake).await, 0);
    assert!(matches!(resume().renew().await, Err(Error::Invalid { .. })));
}

#[tokio::test(start_paused = true)]
async fn a_guard_names_the_limit_that_would_have_held_it() {
    let (fake, client) = with_slots();
    assert_eq!(admit(&client).await.would_hold(), None);
    fake.world().would_hold = "trial".into();
    assert_eq!(admit(&client).await.would_hold(), Some("trial"));
}

#[tokio::test(start_paused = true)]
async fn all_heartbeats_reach_a_new_leader_within_a_second() {
    let calls = match super::TRANSPORT {
        weir_client::Transport::Session => 10_000,
        weir_client::Transport::Unary => 600,
    };
    for link in [Link::Dead, Link::Hung] {
        let (fake, client) = with_slots();
        let mut asks = JoinSet::new();
        for _ in 0..if link == Link::Dead { calls } else { 100 } {
            let client = client.clone();
            asks.spawn(async move { admit(&client).await });
        }
        let guards = asks.join_all().await;
        sleep(EVERY - Duration::from_secs(1)).await;
        let dead = fake.kill_leader();
        fake.net.set(super::fake::address(dead), link);
        sleep(Duration::from_secs(3)).await;
        let useless = fake.world().redirected;
        assert!(useless < guards.len() as u64 + 200, "{link:?}: {useless}");
        fake.elect(2);
        assert_eq!(
            heartbeats_in(Duration::from_secs(1), &fake).await,
            guards.len(),
            "{link:?}"
        );
        let grants = BTreeSet::from_iter(
            fake.world()
                .extends
                .iter()
                .map(|it| it.grant.unwrap().index),
        );
        assert_eq!(grants.len(), guards.len());
        guards.into_iter().for_each(|guard| _ = guard.detach());
    }
}

#[tokio::test(start_paused = true)]
async fn followers_forward_the_heartbeats_of_a_client_that_asks_for_nothing() {
    for link in [Link::Dead, Link::Dropped] {
        let (fake, client) = with_slots();
        let guard = admit(&client).await;
        fake.world().forwards = true;
        fake.net.set(super::fake::address(1), link);
        // The slots last for three intervals.
        let in_time = heartbeats_in(EVERY * 3 - MOMENT, &fake).await;
        assert!(in_time > 0, "{link:?}");
        assert_eq!(heartbeats_in(EVERY * 3, &fake).await, 3, "{link:?}");
        _ = guard.detach();
    }
}
