//! Nodes are stopped gracefully.

use crate::rig::{Rig, served};
use std::time::Duration;
use tokio::time::sleep;

/// Window of the cap.
const WINDOW: Duration = Duration::from_secs(2);
/// Longest time without any answer: shorter than an election, because leadership is transferred.
const SILENCE_MAX_US: u64 = 1_200_000;

#[tokio::test]
async fn a_rolling_restart_is_quick_and_causes_no_outage() {
    let mut rig = Rig::start(40, WINDOW).await;
    let load = rig.load();
    sleep(WINDOW).await;

    let begun_us = rig.recorder.now_us();
    for id in rig.cluster.ids() {
        rig.stop(id).await;
        rig.cluster.start().await.unwrap();
        // A fast machine restarts all three nodes within a quarter of a window. If each time some grants came late,
        // they would use up the rest of the cap, and no call would be due before the window ends.
        sleep(WINDOW).await;
    }
    sleep(Duration::from_secs(1)).await;
    let until_us = rig.recorder.now_us();

    load.finish().await;
    let history = rig.judge().await;
    let (at_us, silence_us) = history.longest_silence_us(begun_us, until_us);
    println!(
        "silent for {} ms, {} ms after the fault",
        silence_us / 1_000,
        (at_us - begun_us) / 1_000
    );
    assert!(
        silence_us < SILENCE_MAX_US,
        "{silence_us} us without an answer"
    );
    // At least one whole window was served meanwhile.
    assert!(served(&history, begun_us, until_us) >= 40);
}
