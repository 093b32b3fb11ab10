//! Each client finds its own reply window, and tells the cluster how late its calls were sent.

use super::fake::{Act, Fake, admit, numbers};
use std::time::Duration;
use tokio::time::{Instant, advance, sleep, timeout};
use weir_client::limits::{BACKOFF_MAX, BACKOFF_MIN, RETRY_RESERVE};
use weir_client::{Answer, Call, Client, Error, Guard, Origin, Outcome, Settlement};

const MS: Duration = Duration::from_millis(1);

fn call() -> Call {
    Call::new("openai/gpt-5", "acme", "p1").cost("requests", 1)
}

/// A cluster that grants the windows that callers ask for, and a client with default options.
fn start() -> (Fake, Client) {
    let fake = Fake::start();
    fake.world().grants_wishes = true;
    let client = fake.client();
    (fake, client)
}

fn after(ms: u32) -> Act {
    Act::Late(MS * ms, Box::new(admit()))
}

fn wishes_ms(fake: &Fake) -> Vec<u64> {
    fake.world()
        .asks
        .iter()
        .map(|ask| ask.answer_within_us / 1_000)
        .collect()
}

async fn settle(guard: Guard) -> Settlement {
    guard.settle(Outcome::Ok, [("requests", 1)]).await.unwrap()
}

async fn make_calls(client: &Client, count: usize) {
    for _ in 0..count {
        settle(client.admit_wait(&call()).await.unwrap()).await;
    }
}

#[tokio::test(start_paused = true)]
async fn each_shard_has_a_window_that_follows_its_answers() {
    let (fake, client) = start();
    fake.script(|ask| {
        if ask.target.starts_with("openai") {
            after(20)
        } else {
            admit()
        }
    });
    let other = || Call::new("payments/charge", "acme", "p1").cost("requests", 1);
    for call in [call(), other(), call(), other()] {
        settle(client.admit_wait(&call).await.unwrap()).await;
    }
    assert_eq!(wishes_ms(&fake), [50, 50, 30, 2]);
}

#[tokio::test(start_paused = true)]
async fn late_grants_are_replaced_at_once_with_a_doubled_window() {
    let (fake, client) = start();
    fake.acts([after(60), after(130), after(10)]);
    let started = Instant::now();
    let _guard = client.admit_wait(&call()).await.unwrap();
    assert_eq!(started.elapsed(), MS * 200);
    assert_eq!(wishes_ms(&fake), [50, 120, 260]);
    assert_eq!(fake.world().held.len(), 1);
}

#[tokio::test(start_paused = true)]
async fn replacing_a_late_grant_takes_no_retry_budget() {
    let (fake, client) = start();
    make_calls(&client, 1).await;
    fake.script(|_| after(30));
    let mut calls = tokio::task::JoinSet::new();
    for _ in 0..10 * RETRY_RESERVE {
        let client = client.clone();
        calls.spawn(async move { make_calls(&client, 1).await });
    }
    calls.join_all().await;
    let stats = client.stats();
    assert_eq!(
        (stats.late_answers, stats.deferred),
        (u64::from(10 * RETRY_RESERVE), 0)
    );
}

#[tokio::test(start_paused = true)]
async fn without_time_to_replace_it_a_late_grant_is_cancelled_at_once() {
    let (fake, client) = start();
    fake.acts([after(200)]);
    let answer = client
        .try_admit(&call().deadline(MS * 300), None)
        .await
        .unwrap();
    let Answer::Deferred(deferral) = answer else {
        panic!("{answer:?}")
    };
    assert_eq!(
        (deferral.origin, deferral.retry_in),
        (Origin::LateAnswer, BACKOFF_MIN)
    );
    sleep(MS).await;
    let world = fake.world();
    assert_eq!(
        (world.asks.len(), world.cancels.len(), world.held.len()),
        (1, 1, 0)
    );
}

#[tokio::test(start_paused = true)]
async fn a_waiting_call_keeps_its_place_through_a_stall() {
    let (fake, client) = start();
    fake.acts([Act::Admit {
        start_in_us: 30_000,
    }]);
    let waiting = tokio::spawn(async move { make_calls(&client, 1).await });
    sleep(MS * 10).await;
    advance(MS * 1_020).await;
    waiting.await.unwrap();
    assert_eq!(wishes_ms(&fake), [50, 2_000]);
    assert_eq!(fake.world().cancels, []);
}

#[tokio::test(start_paused = true)]
async fn distant_callers_need_no_setting() {
    for (round_trip_ms, seed) in [30, 100, 150, 240, 300, 600]
        .into_iter()
        .flat_map(|ms| (0..6).map(move |seed| (ms, seed)))
    {
        let (fake, _) = start();
        let round_trip = MS * round_trip_ms;
        fake.net.set_round_trip(round_trip);
        let client = Client::new(fake.options().random_seed(seed)).unwrap();
        let case = format!("{round_trip:?}, seed {seed}");
        for leader in [1, 2] {
            fake.elect(leader);
            let first = timeout(MS * 1_000 + round_trip * 10, make_calls(&client, 1)).await;
            assert!(
                first.is_ok(),
                "{case}, leader {leader}: {:?}",
                client.stats()
            );
            for _ in 0..20 {
                let started = Instant::now();
                let guard = client.admit_wait(&call()).await.unwrap();
                assert_eq!(started.elapsed(), round_trip, "{case}");
                assert_eq!(settle(guard).await, Settlement::Applied, "{case}");
            }
        }
        let stats = client.stats();
        assert_eq!((stats.admitted, stats.outages), (42, 0), "{case}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_near_cluster_that_commits_slowly_needs_no_setting() {
    let (fake, client) = start();
    fake.script(|_| after(400));
    make_calls(&client, 1).await;
    let asks = client.stats().asks;
    make_calls(&client, 20).await;
    let stats = client.stats();
    assert_eq!((stats.admitted, stats.asks - asks), (21, 20));
}

#[tokio::test(start_paused = true)]
async fn a_release_tells_the_lateness_at_the_last_check() {
    // The answer takes 10 ms of a window of 50 ms.
    for (checks_after_ms, sent_late_us) in
        [(&[][..], 10_000), (&[5, 20], 35_000), (&[5, 60], 75_000)]
    {
        let (fake, client) = start();
        fake.acts([Act::Late(
            MS * 10,
            Box::new(Act::Admit {
                start_in_us: 25_000,
            }),
        )]);
        let guard = client.admit_wait(&call()).await.unwrap();
        for ms in checks_after_ms {
            sleep(MS * *ms).await;
            guard.is_current();
        }
        sleep(MS * 900).await;
        settle(guard).await;
        assert_eq!(fake.world().releases[0].sent_late_us, sent_late_us);
    }
}

#[tokio::test(start_paused = true)]
async fn nothing_is_claimed_about_a_detached_grant() {
    let (fake, client) = start();
    fake.world().confirm_after_us = 500_000;
    let grant = client.admit_wait(&call()).await.unwrap().detach().unwrap();
    sleep(MS * 900).await;
    client
        .settle(call().target(), grant, Outcome::Ok, [("requests", 1)])
        .await
        .unwrap();
    let world = fake.world();
    assert_eq!(
        (world.releases[0].sent_late_us, world.extends.len()),
        (0, 0)
    );
}

fn confirmed_us(fake: &Fake) -> Vec<u64> {
    fake.world()
        .extends
        .iter()
        .map(|it| it.sent_late_us)
        .collect()
}

#[tokio::test(start_paused = true)]
async fn a_long_call_is_confirmed_once_if_the_cluster_asks_for_it() {
    let rows = [
        (500_000, 480, &[][..]),
        (500_000, 500, &[10_000]),
        (500_000, 9_000, &[10_000]),
        (0, 9_000, &[]),
    ];
    for (confirm_after_us, takes_ms, expected) in rows {
        let (fake, client) = start();
        fake.world().confirm_after_us = confirm_after_us;
        fake.acts([after(10)]);
        let guard = client.admit_wait(&call()).await.unwrap();
        sleep(MS * takes_ms).await;
        settle(guard).await;
        sleep(MS * 1_000).await;
        assert_eq!(confirmed_us(&fake), expected, "{takes_ms} ms");
    }
}

#[tokio::test(start_paused = true)]
async fn no_lateness_is_told_while_the_call_may_still_be_sent() {
    let (fake, client) = start();
    fake.world().confirm_after_us = 20_000;
    let guard = client.admit_wait(&call()).await.unwrap();
    guard.extend().await.unwrap();
    sleep(MS * 40).await;
    assert!(guard.is_current());
    sleep(MS * 40).await;
    assert_eq!(confirmed_us(&fake), [0, 40_000]);
}

/// Hands each guard to an event loop that takes `delay` to look at it.
async fn hand_over(mut guard: Guard, delay: Duration) -> Result<Guard, Error> {
    loop {
        sleep(delay).await;
        if guard.is_current() {
            return Ok(guard);
        }
        guard = guard.renew().await?;
    }
}

#[tokio::test(start_paused = true)]
async fn a_slow_handover_renews_the_guard_and_widens_the_window() {
    let (fake, client) = start();
    for _ in 0..3 {
        let guard = client.admit_wait(&call()).await.unwrap();
        settle(hand_over(guard, MS * 80).await.unwrap()).await;
    }
    assert_eq!(wishes_ms(&fake), [50, 160, 120, 120]);
    let world = fake.world();
    assert_eq!(numbers(&world.asks), [1, 2, 1, 1]);
    assert_eq!((world.held.len(), world.cancels.len()), (3, 0));
    let sent_late_us: Vec<u64> = world.releases.iter().map(|it| it.sent_late_us).collect();
    assert_eq!(sent_late_us, [80_000; 3]);
}

#[tokio::test(start_paused = true)]
async fn a_failed_check_widens_the_window_only_if_the_call_was_not_sent() {
    for (outcome, window_ms) in [(Outcome::NotSent, 120), (Outcome::Ok, 2)] {
        let (fake, client) = start();
        let guard = client.admit_wait(&call()).await.unwrap();
        sleep(MS * 80).await;
        assert!(!guard.is_current());
        guard.settle(outcome, [("", 0); 0]).await.unwrap();
        make_calls(&client, 1).await;
        assert_eq!(wishes_ms(&fake), [50, window_ms]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_renewal_that_is_deferred_goes_on_as_the_same_attempt() {
    let (fake, client) = start();
    fake.acts([
        admit(),
        Act::Defer {
            retry_in_us: 70_000,
        },
    ]);
    let mut turn = client.turn(&call(), None).unwrap();
    let Ok(Answer::Admitted(guard)) = turn.try_admit().await else {
        panic!()
    };
    let Ok(Answer::Admitted(guard)) = guard.try_renew().await else {
        panic!("it is current")
    };
    sleep(MS * 80).await;
    assert!(matches!(
        turn.try_renew(guard).await,
        Ok(Answer::Deferred(_))
    ));
    turn.near().await;
    let answer = turn.try_admit().await;
    assert!(matches!(answer, Ok(Answer::Admitted(_))));
    let world = fake.world();
    assert_eq!(numbers(&world.asks), [1, 2, 3]);
    assert_eq!((world.releases.len(), world.cancels.len()), (0, 0));
}

#[tokio::test(start_paused = true)]
async fn where_wishes_are_ignored_renewals_back_off_until_the_deadline() {
    let fake = Fake::start();
    fake.world().reply_window_us = 12_000;
    let (client, deadline) = (fake.client(), MS * 10_000);
    let guard = client.admit_wait(&call().deadline(deadline)).await.unwrap();
    assert_eq!(
        hand_over(guard, MS * 15).await.unwrap_err(),
        Error::DeadlinePassed
    );
    sleep(MS).await;
    let world = fake.world();
    assert!(
        BACKOFF_MAX / 2 * world.asks.len() as u32 <= deadline,
        "{}",
        world.asks.len()
    );
    assert_eq!(world.held.len(), 0);
}
