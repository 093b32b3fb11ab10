//! Tests the watch with scripted evidence and probes, in paused time.

use super::*;
use crate::limits::{RESUME_ASKS_MAX, RESUME_WITHIN};
use futures::future::join_all;
use std::sync::atomic::{AtomicUsize, Ordering};
use tokio::time::advance;

const AFTER: Duration = Duration::from_secs(3);
const SOON: Duration = Duration::from_millis(10);

/// A watch on a shard that is live, as far as its evidence goes, until `lost_at`.
fn watch(lost_at: Option<Instant>) -> Arc<Watch> {
    let evidence = move || lost_at.map(|at| at.min(Instant::now()));
    Watch::new(ShardId(0), AFTER, Box::new(evidence))
}

/// Has an ask fail. Probes fail after `fail_after`, and are counted in `probes`.
fn miss(watch: &Arc<Watch>, asked_at: Instant, fail_after: Duration, probes: &Arc<AtomicUsize>) {
    if !watch.missed(asked_at) {
        return;
    }
    let (watch, probes) = (watch.clone(), probes.clone());
    let fails = move || {
        probes.fetch_add(1, Ordering::Relaxed);
        async move {
            sleep(fail_after).await;
            false
        }
    };
    tokio::spawn(async move { watch.probe(fails).await });
}

/// A shard without evidence that has missed an ask, and whose probes fail after `fail_after`.
fn silent(asked_at: Instant, fail_after: Duration) -> Arc<Watch> {
    let watch = watch(None);
    miss(&watch, asked_at, fail_after, &Arc::default());
    watch
}

async fn time_until_out(watch: &Watch) -> u128 {
    let begun = Instant::now();
    while watch.review() != Condition::Out {
        sleep(Duration::from_millis(50)).await;
    }
    begun.elapsed().as_millis()
}

#[tokio::test(start_paused = true)]
async fn an_outage_needs_both_its_time_and_a_failed_probe() {
    for (fail_after_ms, out_after_ms) in [(10, 3000), (4990, 5000)] {
        let watch = silent(Instant::now(), Duration::from_millis(fail_after_ms));
        assert_eq!(time_until_out(&watch).await, out_after_ms);
        watch.answered(Duration::ZERO, Duration::ZERO);
        assert_eq!(watch.review(), Condition::Live);
    }
}

#[tokio::test(start_paused = true)]
async fn the_time_that_the_node_stood_still_is_no_silence() {
    let asked_at = Instant::now();
    advance(AFTER * 2).await;
    let watch = silent(asked_at, SOON);
    assert_eq!(time_until_out(&watch).await, 2000);
    advance(AFTER * 2).await;
    assert_eq!(time_until_out(&watch).await, 3000);
}

#[tokio::test(start_paused = true)]
async fn asks_that_all_fail_are_an_outage_only_from_the_last_evidence_on() {
    let lost_at = Instant::now() + AFTER * 5;
    let (watch, probes) = (watch(Some(lost_at)), Arc::<AtomicUsize>::default());
    while watch.review() != Condition::Out {
        let asked_at = Instant::now();
        sleep(SOON).await;
        miss(&watch, asked_at, ASK_WITHIN * 3 / 2, &probes);
        if Instant::now() < lost_at + EVIDENCE_RECENT_FOR {
            assert!(watch.review() < Condition::Silent);
            assert_eq!(probes.load(Ordering::Relaxed), 0);
        }
    }
    assert_eq!(lost_at.elapsed(), AFTER);
    assert_eq!(probes.load(Ordering::Relaxed), 2);
}

#[tokio::test(start_paused = true)]
async fn evidence_ends_an_outage_while_the_probe_hangs() {
    let back_at = Instant::now() + AFTER * 3;
    let evidence = move || Some(Instant::now()).filter(|now| *now >= back_at);
    let watch = Watch::new(ShardId(0), AFTER, Box::new(evidence));
    miss(&watch, Instant::now(), AFTER * 2, &Arc::default());
    time_until_out(&watch).await;
    watch.changed().await;
    assert!(back_at <= Instant::now() && back_at.elapsed() <= REVIEW_EVERY);
    assert_eq!(watch.review(), Condition::Live);
}

#[tokio::test(start_paused = true)]
async fn after_a_silence_the_asks_in_flight_double_with_each_round_trip() {
    let watch = silent(Instant::now(), SOON);
    time_until_out(&watch).await;
    watch.probed(Instant::now(), true);
    let began = Instant::now();
    let ask = || async {
        let _room = watch.resumption().unwrap().await;
        let round = (began.elapsed().as_millis() / SOON.as_millis()) as usize;
        sleep(SOON).await;
        watch.answered(SOON, Duration::ZERO);
        round
    };
    let mut rounds = [0; 11];
    for round in join_all((0..RESUME_ASKS_MAX * 4).map(|_| ask())).await {
        rounds[round] += 1;
    }
    assert_eq!(rounds[..10], [1, 2, 4, 8, 16, 32, 64, 128, 256, 512]);
    assert!(watch.is_clear());
}

#[tokio::test(start_paused = true)]
async fn a_window_that_does_not_grow_ends_in_time() {
    let watch = silent(Instant::now(), SOON);
    time_until_out(&watch).await;
    watch.probed(Instant::now(), true);
    let (began, held) = (Instant::now(), watch.resumption().unwrap().await);
    assert!(held.is_some() && watch.resumption().unwrap().await.is_none());
    assert_eq!(began.elapsed(), RESUME_WITHIN);
    assert!(watch.resumption().is_none());
}

#[tokio::test(start_paused = true)]
async fn asks_get_more_time_while_the_shard_outlives_their_timeouts() {
    let watch = Watch::new(ShardId(0), AFTER, Box::new(|| Some(Instant::now())));
    let mut patience_ms = Vec::new();
    for has_timed_out in [false, true, true, true] {
        watch.missed(Instant::now());
        if has_timed_out {
            watch.timed_out();
        }
        advance(SOON).await;
        assert_eq!(watch.review(), Condition::Live);
        patience_ms.push(watch.patience(true).as_millis());
    }
    assert_eq!(patience_ms, [500, 1_000, 2_000, 4_000]);
    watch.answered(SOON, Duration::ZERO);
    assert_eq!(watch.patience(true), FAILOVER_AFTER);
}
