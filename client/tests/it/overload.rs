//! Nodes that refuse asks for overload, and how a client resumes after that or after an outage.

use super::fake::{Act, Fake, admit};
use super::net::Link;
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::pin::pin;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};
use weir_client::limits::{REPORT_CALLS_MAX, RETRY_RESERVE};
use weir_client::{Answer, Call, Client, Error, Origin};
use weir_proto::error::{Reason, WireError};

const MS: Duration = Duration::from_millis(1);
const SECOND: Duration = Duration::from_secs(1);

fn call() -> Call {
    Call::new("openai/gpt-5", "acme", "p1").cost("requests", 1)
}

fn refused(pause: Duration) -> Act {
    Act::Error(WireError::new(Reason::Overloaded, "busy").retry_after(pause))
}

async fn connected() -> (Fake, Client) {
    let fake = Fake::start();
    let client = Client::new(fake.options().random_seed(1)).unwrap();
    client.admit_wait(&call()).await.unwrap().detach();
    fake.world().asks.clear();
    (fake, client)
}

/// A client whose last ask was refused with this pause, as all further ones are.
async fn overloaded(pause: Duration) -> (Fake, Client) {
    let (fake, client) = connected().await;
    fake.script(move |_| refused(pause));
    let answer = client.try_admit(&call(), None).await.unwrap();
    assert!(matches!(answer, Answer::Deferred(it) if it.origin == Origin::Overloaded));
    (fake, client)
}

/// Starts calls that wait until they are granted. Returns them, and how often they are polled.
fn start_calls(client: &Client, count: usize) -> (JoinSet<()>, Arc<AtomicUsize>) {
    let (mut calls, polls) = (JoinSet::new(), Arc::new(AtomicUsize::new(0)));
    for _ in 0..count {
        let (client, polls, call) = (client.clone(), polls.clone(), call());
        calls.spawn(async move {
            let mut wait = pin!(client.admit_wait(&call));
            let counted = poll_fn(|context| {
                polls.fetch_add(1, Ordering::Relaxed);
                wait.as_mut().poll(context)
            });
            assert!(counted.await.unwrap().detach().is_some(), "ungated");
        });
    }
    (calls, polls)
}

/// Admits each ask after 10 ms, and records when it came.
fn admit_slowly(fake: &Fake) -> Arc<Mutex<Vec<Instant>>> {
    let asked_at = Arc::<Mutex<Vec<Instant>>>::default();
    let recorded = asked_at.clone();
    fake.script(move |_| {
        recorded.lock().unwrap().push(Instant::now());
        Act::Late(10 * MS, Box::new(admit()))
    });
    asked_at
}

/// How many of the times are equal, in their order.
fn rounds(times: &[Instant]) -> Vec<usize> {
    times.chunk_by(Instant::eq).map(<[_]>::len).collect()
}

#[tokio::test(start_paused = true)]
async fn a_pause_holds_for_all_asks_to_the_node() {
    let pause = 2 * SECOND;
    let (fake, client) = overloaded(pause).await;
    let (begun, asked_at) = (Instant::now(), admit_slowly(&fake));
    let other_shard = Call::new("payments/charge", "acme", "p1").cost("requests", 1);
    for call in [call(), other_shard.clone()] {
        let Answer::Deferred(deferral) = client.try_admit(&call, None).await.unwrap() else {
            panic!("asked in a pause")
        };
        assert_eq!(deferral.origin, Origin::Overloaded);
        assert!(deferral.retry_in >= pause && begun.elapsed().is_zero(), "{deferral:?}");
    }
    client.admit_wait(&other_shard).await.unwrap().detach();
    let first = asked_at.lock().unwrap()[0] - begun;
    assert!((pause..=pause * 3 / 2).contains(&first), "{first:?}");
    assert_eq!(client.overload_stats().overloaded, 1);
}

#[tokio::test(start_paused = true)]
async fn thousands_of_calls_wait_out_an_overload_for_nothing_and_resume_with_a_window() {
    const CALLS: usize = 2_000;
    let (fake, client) = overloaded(50 * MS).await;
    let (calls, polls) = start_calls(&client, CALLS);
    sleep(60 * SECOND).await;
    let (asks, polls) = (fake.world().asks.len(), polls.load(Ordering::Relaxed));
    assert!((40..=65).contains(&asks), "{asks}");
    assert!(polls < CALLS + 10 * asks, "{polls}");
    let stats = client.overload_stats();
    assert!(stats.parked >= CALLS as u64 - 1, "{stats:?}");
    assert_eq!((stats.overloaded, stats.liveness_probes), (asks as u64, 0));
    let asked_at = admit_slowly(&fake);
    calls.join_all().await;
    let asked_at = asked_at.lock().unwrap();
    assert_eq!(asked_at.len(), CALLS);
    assert_eq!(rounds(&asked_at)[..6], [1, 2, 4, 8, 16, 32]);
    assert_eq!((client.stats().outages, client.overload_stats().parked), (0, 0));
}

#[tokio::test(start_paused = true)]
async fn a_call_in_line_keeps_its_deadline_and_one_that_was_only_refused_is_not_cancelled() {
    let (fake, client) = overloaded(300 * MS).await;
    let (call, begun) = (call().deadline(5 * SECOND), Instant::now());
    let left_us = Arc::new(Mutex::new(Vec::new()));
    let recorded = left_us.clone();
    fake.script(move |ask| {
        let left = (5 * SECOND).saturating_sub(begun.elapsed());
        recorded.lock().unwrap().push((u128::from(ask.deadline_us), left.as_micros()));
        refused(300 * MS)
    });
    assert_eq!(client.admit_wait(&call).await.unwrap_err(), Error::DeadlinePassed);
    assert_eq!(begun.elapsed(), 5 * SECOND);
    sleep(SECOND).await;
    let left_us = left_us.lock().unwrap();
    assert!(left_us.len() > 2 && left_us.iter().all(|(told, left)| told == left), "{left_us:?}");
    assert!(fake.world().cancels.is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_call_with_a_place_in_the_queue_does_not_wait_for_the_pause_of_new_calls() {
    let (fake, client) = connected().await;
    let begun = Instant::now();
    fake.acts([Act::Defer { retry_in_us: 1_000_000 }, refused(2 * SECOND)]);
    let placed = call().id("placed");
    let others = async {
        sleep(MS).await;
        let answer = client.try_admit(&call(), None).await.unwrap();
        assert!(matches!(answer, Answer::Deferred(_)));
        start_calls(&client, 100).0.join_all().await;
    };
    let waited = async { (client.admit_wait(&placed).await, begun.elapsed()) };
    let ((guard, took), ()) = tokio::join!(waited, others);
    assert!(took < 2 * SECOND, "{took:?}");
    assert!(!guard.unwrap().is_ungated());
    let world = fake.world();
    assert_eq!((&*world.asks[2].admission_id, world.asks[2].ask), ("placed", 2));
    assert_eq!(world.asks[2].attempt, world.asks[0].attempt);
}

#[tokio::test(start_paused = true)]
async fn late_grants_are_replaced_only_once_when_the_budget_is_used_up() {
    const CALLS: usize = 200;
    let (fake, client) = connected().await;
    fake.world().grants_wishes = true;
    // Each answer takes a little longer than its window, up to 200 ms.
    fake.script(|ask| {
        let takes = Duration::from_micros(ask.answer_within_us) + MS;
        Act::Late(takes.min(200 * MS), Box::new(admit()))
    });
    start_calls(&client, CALLS).0.join_all().await;
    let mut asks = BTreeMap::<u64, usize>::new();
    for ask in &fake.world().asks {
        *asks.entry(ask.attempt).or_default() += 1;
    }
    let replaced_twice = asks.values().filter(|asks| **asks > 2).count();
    assert!(replaced_twice <= RETRY_RESERVE as usize + CALLS / 10, "{replaced_twice}");
}

#[tokio::test(start_paused = true)]
async fn a_leader_that_is_suddenly_slow_is_asked_only_once_for_a_call_that_waits() {
    let (fake, client) = connected().await;
    fake.world().reply_window_us = 2_000_000;
    fake.script(|_| Act::Late(SECOND, Box::new(admit())));
    let before = client.stats();
    assert!(!client.admit_wait(&call()).await.unwrap().is_ungated());
    let after = client.stats();
    assert_eq!((after.asks - before.asks, after.retries - before.retries), (1, 0));
}

/// A client in an outage that has so many calls to report.
async fn in_an_outage(fake: &Fake, client: &Client, ungated: usize) {
    fake.net.set_all(Link::Dead);
    for _ in 0..ungated {
        assert!(client.admit_wait(&call()).await.unwrap().is_ungated());
    }
}

#[tokio::test(start_paused = true)]
async fn after_an_outage_asks_and_queued_releases_begin_one_at_a_time() {
    let (fake, client) = connected().await;
    let mut running = Vec::new();
    for _ in 0..100 {
        running.push(client.admit_wait(&call()).await.unwrap());
    }
    in_an_outage(&fake, &client, 1).await;
    drop(running);
    sleep(SECOND).await;
    fake.world().release_takes = 10 * MS;
    fake.net.set_all(Link::Up);
    sleep(2 * SECOND).await;
    let stats = client.stats();
    assert_eq!((stats.shards_out, stats.releases_pending, stats.releases_lost), (0, 0, 0));
    let released = rounds(&fake.world().released_at);
    assert!(released.iter().zip([1, 2, 4, 8, 16]).all(|(n, most)| *n <= most), "{released:?}");
    let asked_at = admit_slowly(&fake);
    start_calls(&client, 100).0.join_all().await;
    assert_eq!(rounds(&asked_at.lock().unwrap()), [1, 2, 4, 8, 16, 32, 37]);
}

#[tokio::test(start_paused = true)]
async fn reports_are_paced_and_one_that_is_shed_is_kept() {
    const REPORTS: usize = 10;
    let (fake, client) = connected().await;
    in_an_outage(&fake, &client, REPORTS * REPORT_CALLS_MAX).await;
    fake.world().sheds_reports = Some(SECOND);
    fake.net.set_all(Link::Up);
    sleep(30 * SECOND).await;
    let shed_at = std::mem::take(&mut fake.world().reported_at);
    assert!(shed_at.len() > 10 && shed_at.windows(2).all(|it| it[1] - it[0] > SECOND));
    let begun = Instant::now();
    client.admit_wait(&call()).await.unwrap().detach();
    assert!(begun.elapsed() < 10 * MS, "a shed report pauses no ask");
    fake.world().sheds_reports = None;
    sleep(5 * SECOND).await;
    let (stats, sent_at) = (client.stats(), fake.world().reported_at.clone());
    assert_eq!((stats.reports_done, stats.reports_lost), ((REPORTS * REPORT_CALLS_MAX) as u64, 0));
    let took = sent_at[REPORTS - 1] - sent_at[0];
    assert!((350 * MS..SECOND).contains(&took), "{took:?}");
}
