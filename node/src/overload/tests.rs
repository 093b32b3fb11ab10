//! The clock is paused. A thread is made to lag by moving the clock on while its tasks cannot run.

use super::*;
use crate::limits::{CALM_INTERVALS, LAG_TARGET, LEADER_LIMIT_MIN, SHED_PAUSE_MIN};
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

async fn fall_behind(intervals: u32) {
    for _ in 0..intervals {
        stand_still(2 * OVERLOAD_INTERVAL).await;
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
        very_slow.iter().all(|it| (15..=25).contains(it)),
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
        let served = served.clone();
        tokio::spawn(overload.in_turns(async move { served.fetch_add(1, Relaxed) }))
    }));
    let heartbeat = tokio::spawn(async move { served.load(Relaxed) });
    assert!(heartbeat.await.unwrap() <= CALLERS_PER_TURN);
    for (number, caller) in callers.into_iter().enumerate() {
        // The runtime chooses the order within a turn.
        let turn = caller.await.unwrap() / CALLERS_PER_TURN;
        assert_eq!(turn, number / CALLERS_PER_TURN);
    }
}
