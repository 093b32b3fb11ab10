//! The clock is paused. A thread is made to lag by moving the clock on while its tasks cannot run.

use super::*;
use crate::limits::{
    CALLERS_PER_TURN, CALM_INTERVALS, LAG_TARGET, LEADER_LIMIT_MIN, RETURN_WITHIN, SHED_PAUSE_MIN,
};
use futures::FutureExt;
use std::future::poll_fn;
use tokio::task::yield_now;
use tokio::time::{advance, sleep};

const FIRST: (Source, ShardId) = (Source::Worker, ShardId(0));
const SECOND: (Source, ShardId) = (Source::Worker, ShardId(1));

async fn start(shards: u32) -> Overload {
    let overload = Overload::start(&Threads::Real, shards, OverloadMetrics::default());
    sleep(OVERLOAD_INTERVAL).await;
    overload
}

/// Lets this much time pass in which nothing runs, and then whatever has become due.
async fn stand_still(time: Duration) {
    advance(time).await;
    // A sample takes one pass of the loop for its timer, and one for its turn.
    for _ in 0..4 {
        yield_now().await;
    }
}

/// Makes the thread lag, but not severely.
async fn fall_behind(intervals: u32) {
    stand_still(2 * OVERLOAD_INTERVAL).await;
    for _ in 0..intervals {
        stand_still(OVERLOAD_INTERVAL * 6 / 5).await;
    }
}

/// Offers asks until one is shed, and at most 10,000.
fn fill(overload: &Overload, way: (Source, ShardId), is_under_way: bool) -> Vec<AsksInFlight> {
    let ask = || {
        overload.judge_ask(way, 0, || is_under_way).ok()?;
        Some(overload.begin(way, 1, Instant::now()))
    };
    std::iter::from_fn(ask).take(10_000).collect()
}

#[tokio::test(start_paused = true)]
async fn the_delay_of_answers_outlasts_a_lag_for_a_while() {
    let overload = start(1).await;
    assert_eq!(overload.answer_delay(), Duration::ZERO);
    stand_still(5 * ANSWER_DELAY_MAX).await;
    sleep(3 * OVERLOAD_INTERVAL).await;
    assert_eq!(overload.lag(), Duration::ZERO);
    assert_eq!(overload.answer_delay(), ANSWER_DELAY_MAX);
    sleep(5 * OVERLOAD_INTERVAL).await;
    assert_eq!(overload.answer_delay(), Duration::ZERO);
}

#[tokio::test(start_paused = true)]
async fn slow_answers_and_a_single_pause_cause_no_shedding() {
    let overload = start(1).await;
    let waiting = fill(&overload, FIRST, false);
    sleep(Duration::from_secs(5)).await;
    assert_eq!(overload.lag(), Duration::ZERO);
    stand_still(Duration::from_secs(5)).await;
    assert!(overload.lag() > Duration::from_secs(4));
    let backlog = fill(&overload, FIRST, false);
    assert_eq!((waiting.len(), backlog.len()), (10_000, 10_000));
    for _ in 0..100 {
        sleep(LAG_SAMPLE_EVERY).await;
        assert!(!overload.is_shedding());
    }
    assert_eq!(overload.overloaded_at(), None);
}

#[tokio::test(start_paused = true)]
async fn a_node_that_stays_behind_sheds_reports_then_new_asks_then_waiting_calls() {
    let overload = start(1).await;
    fall_behind(3).await;
    assert_eq!(overload.overloaded_at(), Some(Instant::now()));
    assert!(overload.screen_report().is_ok() && overload.judge_report().is_ok());
    assert!(overload.screen_report().is_err() && overload.judge_report().is_err());
    let new = fill(&overload, FIRST, false);
    let under_way = fill(&overload, FIRST, true);
    let forwarded = fill(&overload, (Source::Node, ShardId(0)), false);
    assert_eq!([new.len(), under_way.len(), forwarded.len()], [64, 64, 128]);
    drop((new, under_way, forwarded));
    assert!(overload.judge_ask(FIRST, 63, || false).is_ok());
    assert!(overload.judge_ask(FIRST, 64, || false).is_err());
    sleep(OVERLOAD_INTERVAL * (CALM_INTERVALS + 3)).await;
    assert!(!overload.is_shedding());
}

#[tokio::test(start_paused = true)]
async fn a_shard_that_answers_nothing_does_not_starve_another() {
    let overload = start(2).await;
    let _stuck = fill(&overload, FIRST, false);
    fall_behind(30).await;
    assert_eq!(fill(&overload, FIRST, false).len(), 0);
    assert_eq!(fill(&overload, SECOND, false).len(), 32);
}

#[tokio::test(start_paused = true)]
async fn a_node_sends_a_leader_only_as_many_asks_as_that_has_taken() {
    let overload = start(2).await;
    let mut sent = fill(&overload, FIRST, false);
    sent.drain(100..).for_each(AsksInFlight::refused_by_leader);
    sent.clear();
    assert_eq!(fill(&overload, FIRST, false).len(), 100);
    assert_eq!(fill(&overload, SECOND, false).len(), 10_000);
    (fill(&overload, FIRST, false).into_iter()).for_each(AsksInFlight::refused_by_leader);
    assert_eq!(fill(&overload, FIRST, false).len(), LEADER_LIMIT_MIN);
    sleep(OVERLOAD_INTERVAL * (CALM_INTERVALS + 3)).await;
    assert!(!overload.is_shedding());
    assert_eq!(overload.overloaded_at(), None);
}

/// Offers a million asks at a time to a node whose loop takes `per_ask` for each one in flight, and returns its last limits.
fn limits_under_flood(limit: &mut Limit, now: &mut Instant, per_ask: Duration) -> Vec<usize> {
    let mut limits = Vec::new();
    for _ in 0..60 {
        let in_flight = limit.asks().unwrap_or(usize::MAX).min(1_000_000);
        *now += OVERLOAD_INTERVAL;
        limit.observe(*now, per_ask * in_flight as u32, in_flight);
        limit.end_interval(in_flight < 1_000_000);
        limits.push(in_flight);
    }
    limits.split_off(40)
}

#[test]
fn the_limit_follows_the_speed_of_the_node() {
    let (mut limit, mut now) = (Limit::default(), Instant::now());
    for per_ask_us in [20, 400, 5, 100] {
        let per_ask = Duration::from_micros(per_ask_us);
        for asks in limits_under_flood(&mut limit, &mut now, per_ask) {
            let lag = per_ask * asks as u32;
            let near = LAG_TARGET * 7 / 10..=LAG_TARGET * 11 / 10;
            assert!(near.contains(&lag), "{asks} of {per_ask:?}");
        }
    }
    let very_slow = limits_under_flood(&mut limit, &mut now, Duration::from_millis(10));
    assert!(
        very_slow
            .windows(2)
            .all(|it| it.contains(&ASKS_IN_FLIGHT_MIN)),
        "{very_slow:?}"
    );
    limits_under_flood(&mut limit, &mut now, Duration::ZERO);
    assert_eq!(limit.asks(), None);
}

#[test]
fn the_pause_grows_until_callers_that_heed_it_are_mostly_let_in() {
    let pause_for = |callers: u64| {
        let mut pause = Pause::default();
        for _ in 0..20 {
            let offered = callers * 100 / pause.duration().as_millis() as u64;
            pause = pause.after(offered.min(100), offered.saturating_sub(100));
        }
        pause.duration()
    };
    let pauses = [50, 400, 1_500, 1_000_000].map(pause_for);
    assert_eq!(pauses, [1, 4, 16, 32].map(|it| SHED_PAUSE_MIN * it));
}

#[tokio::test(start_paused = true)]
async fn an_overload_begins_anew_only_after_a_break() {
    let overload = start(1).await;
    fall_behind(3).await;
    let first = overload.last_overloaded().unwrap();
    fall_behind(30).await;
    assert_eq!(
        overload.last_overloaded(),
        Some(*first.start()..=Instant::now())
    );
    sleep(OVERLOAD_ENDS_AFTER).await;
    let calm_at = Instant::now();
    fall_behind(3).await;
    assert!(*overload.last_overloaded().unwrap().start() > calm_at);
}

#[tokio::test(start_paused = true)]
async fn raft_waits_for_only_a_few_of_the_callers_that_share_its_thread() {
    let overload = start(1).await;
    fall_behind(3).await;
    let served = Arc::new(AtomicUsize::new(0));
    let callers = Vec::from_iter((0..1_000).map(|_| {
        let (served, turns) = (served.clone(), overload.turns().clone());
        tokio::spawn(async move {
            turns.wait(Stage::Unread).await;
            served.fetch_add(1, Relaxed)
        })
    }));
    let heartbeat = tokio::spawn(async move { served.load(Relaxed) });
    assert!(heartbeat.await.unwrap() <= CALLERS_PER_TURN);
    for (number, caller) in callers.into_iter().enumerate() {
        // The runtime chooses the order within a turn.
        let turn = caller.await.unwrap() / CALLERS_PER_TURN;
        assert_eq!(turn, number / CALLERS_PER_TURN);
    }
}

#[tokio::test(start_paused = true)]
async fn a_request_that_was_read_is_answered_before_the_crowd_behind_it_is_read() {
    const CROWD: usize = 500;
    let overload = start(1).await;
    let read = Arc::new(AtomicUsize::new(0));
    let (mut senders, mut connections) = (Vec::new(), Vec::new());
    for _ in 0..CROWD {
        let (sender, mut socket) = tokio::sync::oneshot::channel::<()>();
        let (read, turns) = (read.clone(), overload.turns().clone());
        senders.push(sender);
        connections.push(tokio::spawn(async move {
            let gate = turns.gate();
            poll_fn(|context| gate.poll(context, |it| socket.poll_unpin(it)))
                .await
                .unwrap();
            let before = read.fetch_add(1, Relaxed);
            turns.wait(Stage::Read).await;
            tokio::spawn(async {}).await.unwrap();
            read.load(Relaxed) - before
        }));
    }
    sleep(LAG_SAMPLE_EVERY).await;
    fall_behind(3).await;
    senders.into_iter().for_each(|it| it.send(()).unwrap());
    for connection in connections {
        let read_meanwhile = connection.await.unwrap();
        assert!(read_meanwhile <= 3 * CALLERS_PER_TURN, "{read_meanwhile}");
    }
}

#[test]
fn only_a_lag_that_lasts_lengthens_reply_windows() {
    let (mut limit, mut now) = (Limit::default(), Instant::now());
    let windows = [0, 900, 0, 0, 0, 0, 4, 4, 4, 40, 40, 40].map(|lag_ms| {
        now += OVERLOAD_INTERVAL;
        limit.observe(now, Duration::from_millis(lag_ms), 1);
        limit.end_interval(false);
        limit.reply_window_min().as_millis()
    });
    assert_eq!(windows, [0, 0, 0, 0, 0, 0, 0, 0, 64, 64, 64, 2_000]);
}

/// The times at which a crowd is told to return by a node that has let in and shed so many asks in each interval of five seconds.
fn returns_of(crowd: usize, admitted: u64, shed: u64) -> Vec<Duration> {
    let (mut returns, now) = (Returns::default(), Instant::now());
    (0..50).for_each(|_| returns.observe(admitted, shed, OVERLOAD_INTERVAL));
    Vec::from_iter((0..crowd).map(|_| returns.take(now) - now))
}

#[test]
fn a_crowd_returns_one_by_one_and_more_slowly_than_the_node_decides() {
    for (admitted, shed, per_second) in [(39, 3, 200), (30, 30, 40), (0, 1, 25)] {
        let times = returns_of(300, admitted, shed);
        assert_eq!(times[0], Duration::ZERO);
        let second = Duration::from_millis(2)..Duration::from_millis(1_002);
        assert_eq!(
            times.iter().filter(|it| second.contains(*it)).count(),
            per_second
        );
    }
    assert_eq!(returns_of(10_000, 30, 30).pop(), Some(RETURN_WITHIN));
    assert_eq!(returns_of(10_000, 30, 0).pop(), Some(Duration::ZERO));
}
