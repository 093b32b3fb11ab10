//! Calls that wait in a session are woken, but do not depend on it.

use super::fake::{Act, Evidence, Fake, address, admit, numbers};
use super::net::Link;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};
use tonic::Status;
use weir_client::{Answer, Call, Client};

const LONG: Duration = Duration::from_secs(20);

fn call() -> Call {
    Call::new("openai/gpt-5", "acme", "p1").cost("requests", 1)
}

fn defer() -> Act {
    Act::Defer {
        retry_in_us: u64::try_from(LONG.as_micros()).unwrap(),
    }
}

fn wait(client: &Client) -> tokio::task::JoinHandle<Duration> {
    let client = client.clone();
    tokio::spawn(async move {
        let started = Instant::now();
        assert!(!client.admit_wait(&call()).await.unwrap().is_ungated());
        started.elapsed()
    })
}

async fn asked(fake: &Fake, count: usize) -> u64 {
    while fake.world().asks.len() < count {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    fake.world().asks[count - 1].attempt
}

#[tokio::test(start_paused = true)]
async fn a_wake_ends_the_wait() {
    let fake = Fake::start();
    fake.acts([defer()]);
    let client = fake.client();
    let waits = wait(&client);
    let attempt = asked(&fake, 1).await;
    tokio::time::sleep(Duration::from_secs(2)).await;
    fake.wake(attempt ^ 1, 0);
    tokio::time::sleep(Duration::from_secs(1)).await;
    fake.wake(attempt, 0);
    let waited = waits.await.unwrap();
    assert!(waited >= Duration::from_secs(3) && waited < Duration::from_millis(3_100), "{waited:?}");
    assert_eq!(numbers(&fake.world().asks), [1, 2]);
    assert_eq!(client.stats().woken, 1);
}

#[tokio::test(start_paused = true)]
async fn without_a_wake_a_call_waits_for_its_deferral() {
    let fake = Fake::start();
    fake.acts([defer()]);
    let client = fake.client();
    let waited = wait(&client).await.unwrap();
    assert!(waited >= LONG && waited < LONG + Duration::from_millis(100), "{waited:?}");
    assert_eq!(client.stats().woken, 0);
}

#[tokio::test(start_paused = true)]
async fn a_wake_that_overtakes_its_deferral_is_remembered() {
    let fake = Fake::start();
    fake.acts([Act::Late(Duration::from_millis(60), Box::new(defer()))]);
    let client = fake.client();
    let waits = wait(&client);
    let attempt = asked(&fake, 1).await;
    fake.wake(attempt, 0);
    let waited = waits.await.unwrap();
    assert!(waited < Duration::from_millis(100), "{waited:?}");
    assert_eq!(numbers(&fake.world().asks), [1, 2]);
}

#[tokio::test(start_paused = true)]
async fn a_wake_can_spread_its_calls() {
    let fake = Fake::start();
    let client = fake.client();
    fake.acts((0..100).map(|_| defer()));
    let mut waits = JoinSet::new();
    for _ in 0..100 {
        let wait = wait(&client);
        waits.spawn(async move { wait.await.unwrap() });
    }
    asked(&fake, 100).await;
    tokio::time::sleep(Duration::from_millis(100)).await;
    let attempts: Vec<u64> = fake.world().asks.iter().map(|ask| ask.attempt).collect();
    for attempt in attempts {
        fake.wake(attempt, 400_000);
    }
    let waited = waits.join_all().await;
    let (first, last) = (waited.iter().min().unwrap(), waited.iter().max().unwrap());
    assert!(*first < Duration::from_millis(150), "{first:?}");
    assert!(*last > Duration::from_millis(400) && *last < Duration::from_millis(600), "{last:?}");
}

#[tokio::test(start_paused = true)]
async fn calls_waiting_in_a_broken_session_ask_again_spread_out() {
    let fake = Fake::start();
    let client = fake.client();
    fake.acts((0..200).map(|_| defer()));
    let mut waits = JoinSet::new();
    for _ in 0..200 {
        let wait = wait(&client);
        waits.spawn(async move { wait.await.unwrap() });
    }
    asked(&fake, 200).await;
    tokio::time::sleep(Duration::from_millis(100)).await;
    for session in &fake.world().sessions {
        session.end(Status::unavailable("the node went away"));
    }
    let waited = waits.join_all().await;
    let (first, last) = (waited.iter().min().unwrap(), waited.iter().max().unwrap());
    assert!(*last < Duration::from_secs(1), "{last:?}");
    assert!(*last - *first > Duration::from_millis(200), "{first:?} to {last:?}");
    let second = waited.iter().filter(|it| **it < Duration::from_millis(150));
    assert!(second.count() < 100, "spread over half a second");
}

#[tokio::test(start_paused = true)]
async fn a_turn_resolves_when_the_call_is_woken() {
    let fake = Fake::start();
    fake.acts([defer(), defer()]);
    let client = fake.client();
    let mut turn = client.turn(&call(), None).unwrap();
    let started = Instant::now();
    turn.near().await;
    assert_eq!(started.elapsed(), Duration::ZERO, "it has not asked");
    let Answer::Deferred(first) = turn.try_admit().await.unwrap() else {
        panic!("not deferred")
    };
    let attempt = asked(&fake, 1).await;
    tokio::spawn(async move {
        tokio::time::sleep(Duration::from_secs(2)).await;
        fake.wake(attempt, 0);
        fake
    });
    turn.near().await;
    let waited = started.elapsed();
    assert!(waited >= Duration::from_secs(2) && waited < Duration::from_millis(2_100), "{waited:?}");
    // Another decision, as after the engine resumed the call. No wake comes, so the deferral's time counts.
    let mut again = client.turn(&call(), Some(first.ticket)).unwrap();
    drop(turn);
    assert!(matches!(again.try_admit().await.unwrap(), Answer::Deferred(_)));
    let started = Instant::now();
    again.near().await;
    let waited = started.elapsed();
    assert!(waited >= LONG && waited < LONG + Duration::from_millis(100), "{waited:?}");
    assert!(matches!(again.try_admit().await.unwrap(), Answer::Admitted(_)));
    assert_eq!(client.stats().woken, 1);
}

#[tokio::test(start_paused = true)]
async fn dropping_a_turn_keeps_its_place() {
    let fake = Fake::start();
    fake.acts([defer()]);
    let client = fake.client();
    let mut turn = client.turn(&call(), None).unwrap();
    assert!(matches!(turn.try_admit().await.unwrap(), Answer::Deferred(_)));
    drop(turn);
    client.shutdown().await;
    let world = fake.world();
    assert!(world.cancels.is_empty(), "{:?}", world.cancels);
    assert!(world.asks.iter().all(|ask| ask.wake));
}

#[tokio::test(start_paused = true)]
async fn only_calls_that_wait_ask_for_wakes() {
    let fake = Fake::start();
    fake.script(|_| defer());
    let client = fake.client();
    let Answer::Deferred(deferral) = client.try_admit(&call(), None).await.unwrap() else {
        panic!("not deferred")
    };
    let _ = client.try_admit(&call(), Some(deferral.ticket)).await;
    assert!(fake.world().asks.iter().all(|ask| !ask.wake));
    fake.acts([admit()]);
    drop(client.admit_wait(&call()).await.unwrap());
    assert!(fake.world().asks.last().unwrap().wake);
}

/// The node is slow to accept a connection. As soon as it does, the connection is used: the node may give the
/// place of an idle one to another client.
#[tokio::test(start_paused = true)]
async fn a_slow_session_is_used_as_soon_as_it_opens() {
    for seed in 0..20 {
        let fake = Fake::start();
        let patient = Duration::from_secs(3_600);
        let options = fake.options().mode(weir_client::Mode::Closed).ungated_after(patient);
        let client = Client::new(options.random_seed(seed)).unwrap();
        // The client knows the cluster, but has lost its connections.
        client.admit_wait(&call()).await.unwrap().detach();
        fake.net.set_all(Link::Dead);
        sleep(Duration::from_millis(10)).await;
        fake.net.set_all(Link::Hung);
        let waits = tokio::spawn({
            let client = client.clone();
            async move { client.admit_wait(&call()).await.unwrap().detach() }
        });
        // Two tries without a connection, and part of the pause after them.
        sleep(Duration::from_millis(520 + 10 * seed)).await;
        let asked = fake.world().asks.len();
        fake.net.set_all(Link::Up);
        let started = Instant::now();
        waits.await.unwrap();
        assert!(started.elapsed() < Duration::from_millis(20), "{:?}", started.elapsed());
        assert_eq!(fake.world().asks.len(), asked + 1, "one ask for one session");
    }
}

#[tokio::test(start_paused = true)]
async fn a_deadline_before_the_deferral_ends_does_not_end_the_wait() {
    const WAIT: Duration = Duration::from_secs(2);
    let deferred = Act::DeferUntilWoken {
        wait_us: u64::try_from(WAIT.as_micros()).unwrap(),
    };
    for woken_at in [Some(Duration::from_secs(1)), None] {
        let fake = Fake::start();
        fake.acts([deferred.clone()]);
        let client = fake.client();
        let begun = Instant::now();
        let admitted = tokio::spawn({
            let client = client.clone();
            async move { client.admit_wait(&call().deadline(2 * WAIT)).await.is_ok() }
        });
        let attempt = asked(&fake, 1).await;
        if let Some(woken_at) = woken_at {
            sleep(woken_at).await;
            fake.wake(attempt, 0);
        }
        assert!(admitted.await.unwrap());
        let late = begun.elapsed().checked_sub(woken_at.unwrap_or(WAIT));
        assert!(late.unwrap() < Duration::from_millis(100), "{late:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_wake_outlives_the_future_that_received_it() {
    let fake = Fake::start();
    fake.acts([defer()]);
    let client = fake.client();
    let mut turn = client.turn(&call(), None).unwrap();
    let answer = turn.try_admit().await.unwrap();
    assert!(matches!(answer, Answer::Deferred(_)), "{answer:?}");
    let attempt = asked(&fake, 1).await;
    let woken_at = Instant::now();
    // Come back within half a second.
    fake.wake(attempt, 500_000);
    loop {
        tokio::select! {
            () = turn.near() => break,
            () = sleep(Duration::from_millis(20)) => {}
        }
    }
    assert!(woken_at.elapsed() <= Duration::from_millis(600), "{:?}", woken_at.elapsed());
}

#[tokio::test(start_paused = true)]
async fn a_waiting_call_notices_that_its_leader_has_vanished() {
    for link in [Link::Dropped, Link::Hung] {
        let fake = Fake::start();
        fake.acts([defer()]);
        let client = fake.client();
        let waits = wait(&client);
        asked(&fake, 1).await;
        fake.net.set(address(1), link);
        fake.elect(2);
        let waited = waits.await.unwrap();
        assert!(waited < Duration::from_secs(17), "{link:?}: {waited:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_call_whose_ask_was_forwarded_can_be_woken_once_the_leader_is_back() {
    let fake = Fake::start();
    fake.world().evidence = Evidence::Always;
    fake.world().forwards = true;
    let client = fake.client();
    client.admit_wait(&call()).await.unwrap().detach();
    fake.net.set(address(1), Link::Dead);
    fake.script(|_| defer());
    let waits = wait(&client);
    let attempt = asked(&fake, 2).await;
    let wants_wake = || fake.world().asks.last().unwrap().wake;
    sleep(LONG / 10).await;
    assert!(!wants_wake());
    fake.net.set(address(1), Link::Up);
    sleep(LONG / 2).await;
    assert!(wants_wake());
    fake.script(|_| admit());
    fake.wake(attempt, 0);
    let woken_at = Instant::now();
    waits.await.unwrap();
    assert!(woken_at.elapsed() < Duration::from_millis(100), "{:?}", woken_at.elapsed());
}
