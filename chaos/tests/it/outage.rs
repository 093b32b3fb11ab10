//! Each mode of the client keeps its promise, with real processes and in simulation.

use crate::rig::{exclusive, is_long, program};
use std::time::Duration;
use weir_chaos::outage::{
    CALLERS, LOCAL_SHARE, Outage, QUORUM_LOST_FOR, Seen, in_simulation, with_processes,
};
use weir_client::Mode;

/// The default of `Options::ungated_after`.
const UNGATED_AFTER: Duration = Duration::from_secs(3);
/// The default of `Options::answer_within` while answers are fast.
const ANSWER_WITHIN: Duration = Duration::from_millis(500);
/// Calls are gated again within this after the nodes are back.
const GATED_WITHIN: Duration = Duration::from_secs(5);

#[tokio::test]
async fn modes_keep_their_promises_with_real_processes() {
    let _exclusive = exclusive().await;
    let program = program();
    // Side by side, because both clusters mostly wait.
    let [one, other] = Outage::ALL.map(|outage| with_processes(&program, outage));
    let (one, other) = tokio::try_join!(one, other).unwrap();
    for seen in one.iter().chain(&other) {
        check(seen, Duration::from_secs(1));
    }
}

#[test]
fn modes_keep_their_promises_in_simulation() {
    for seed in 1..=if is_long() { 30 } else { 1 } {
        for outage in Outage::ALL {
            println!("seed {seed}");
            for seen in in_simulation(seed, outage).unwrap() {
                check(&seen, Duration::from_millis(10));
            }
        }
    }
}

/// `stall` is how long the machine may keep a caller waiting.
fn check(seen: &Seen, stall: Duration) {
    println!("{seen:?}");
    assert!(seen.slowest_decision <= ANSWER_WITHIN + stall);
    assert!(seen.deferred > 0, "the outage took hold");
    // An ask that was in the log at the kill is granted later, even if its call has been refused meanwhile.
    let unknown = seen.refused.min(CALLERS.into());
    assert!((seen.sent..=seen.sent + unknown).contains(&seen.charged));
    if seen.outage == Outage::LeaderDies {
        assert_eq!(seen.mode_after, None, "an election is no outage");
        return;
    }
    // The first ask without an answer may have been sent before the kill.
    let mode_after = seen.mode_after.unwrap();
    assert!((UNGATED_AFTER - ANSWER_WITHIN..QUORUM_LOST_FOR).contains(&mode_after));
    assert!(seen.granted_after < QUORUM_LOST_FOR + GATED_WITHIN);
    // The share holds in every second in which the mode decides.
    let share = LOCAL_SHARE * ((seen.granted_after - mode_after).as_secs() + 1);
    match seen.mode {
        Mode::Open => assert!(seen.ungated > share && seen.refused == 0),
        Mode::Local => assert!((1..=share).contains(&seen.ungated) && seen.refused == 0),
        Mode::Closed => assert!(seen.ungated == 0 && seen.refused > 0),
    }
}
