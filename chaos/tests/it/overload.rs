//! A short tenfold overload.

use crate::rig::{exclusive, program};
use std::time::Duration;
use tokio::time::{Instant, sleep};
use weir_admission::limits::IDS_PER_TARGET_MAX;
use weir_chaos::load::overload::{Loaded, Pace, Results, TARGET};
use weir_kit::stats::percentile;
use weir_raft::limits::LOG_CACHE_BYTES;

/// Median time until a light session gets a refusal. It may wait for CPU time on this machine, but not in a queue
/// filled by others.
const REFUSAL_MAX_US: u64 = 1_000_000;
/// Minimum goodput in percent of the peak. Low, because the test's clients use more CPU than the nodes; the bench
/// measures what an idle machine reaches.
const GOODPUT_MIN: u64 = 50;
/// Allowed growth of a node's memory: the log tail cached for peers.
const GROWTH_MAX: u64 = LOG_CACHE_BYTES as u64;
/// Allowed growth per decided call, which is remembered for some seconds after its release, up to a maximum number,
/// and copied once more while a snapshot is taken. The bench `tenants` measures the actual sizes.
const GROWTH_PER_CALL_MAX: u64 = 2 * 512;
/// Everything is back to normal after this.
const NORMAL_WITHIN: Duration = Duration::from_secs(10);

#[tokio::test]
async fn a_tenfold_overload_is_refused_quickly_and_keeps_goodput() {
    let _exclusive = exclusive().await;
    let mut loaded = Loaded::start(&program()).await.unwrap();
    let load = |name, sessions, pace, seconds| loaded.load(name, sessions, pace, seconds);
    let closed = |outstanding| Pace::Closed { outstanding };
    load("warm", 4, closed(512), 1).run().await.unwrap();
    let peak = load("peak", 4, closed(512), 3)
        .run_in_thread()
        .await
        .unwrap();
    let per_second = peak.decided / 3 * 10;
    let before = loaded.resident_bytes().unwrap();
    // One of the sessions asks for little.
    let (over, light) = (
        load("over", 24, Pace::Open { per_second }, 5),
        load("light", 1, closed(16), 5),
    );
    let (over, light) = tokio::join!(over.run_in_thread(), light.run_in_thread());
    let (over, light) = (over.unwrap(), light.unwrap());
    let after = loaded.resident_bytes().unwrap();
    println!("peak: {}", peak.summary(3));
    println!("over: {}", over.summary(5));
    println!("light: {}", light.summary(5));
    println!("{} KiB before, {} KiB after", before / 1024, after / 1024);
    let lost = over.releases_overloaded + light.releases_overloaded;
    assert_eq!(lost, 0, "releases are never refused");
    assert!(
        over.overloaded + over.held_back > over.decided,
        "the nodes were overloaded"
    );
    assert!(over.decided * 3 * 100 >= peak.decided * 5 * GOODPUT_MIN);
    assert!(percentile(light.refusal_us.iter().copied(), 50) < REFUSAL_MAX_US);
    let remembered = (over.decided + light.decided).min(IDS_PER_TARGET_MAX as u64);
    assert!(after < before + GROWTH_MAX + remembered * GROWTH_PER_CALL_MAX);

    let normal_us = percentile(peak.decision_us.iter().copied(), 95);
    let until = Instant::now() + NORMAL_WITHIN;
    loop {
        match a_light_load(&mut loaded).await {
            Ok(seen) => {
                let normal = percentile(seen.decision_us.iter().copied(), 95) <= normal_us;
                if normal && seen.overloaded + seen.unanswered == 0 {
                    break;
                }
                println!("after: {}", seen.summary(1));
            }
            Err(error) => {
                println!("after: {error:#}");
                sleep(Duration::from_millis(100)).await;
            }
        }
        assert!(
            Instant::now() < until,
            "not back to normal in {NORMAL_WITHIN:?}"
        );
    }
}

/// Offers a light load to the node that leads now: on a busy machine the overload may have caused an election.
async fn a_light_load(loaded: &mut Loaded) -> anyhow::Result<Results> {
    loaded.leader = loaded.cluster.leader(TARGET).await?;
    let pace = Pace::Closed { outstanding: 16 };
    loaded.load("after", 1, pace, 1).run().await
}
