//! Clusters of real processes under faults and load, and tests of the judge.
#![allow(
    clippy::expect_used,
    clippy::panic,
    clippy::unwrap_used,
    reason = "a test fails by panicking"
)]

mod auditor;
mod cold_start;
mod crash;
mod deploy;
mod directory;
mod failover;
mod full_disk;
mod gateway;
mod hostile;
mod idle_connections;
mod judge;
mod judge_simulated;
mod long_polls;
mod members;
mod outage;
mod overload;
mod pause;
mod placement;
mod reconnect;
mod regions;
mod restore;
mod retry_storm;
mod rig;
mod rolling_upgrade;
mod runner;
mod slow;
mod slow_reader;
mod stop;
mod throttled;
mod top_ups;
mod transfer;

/// The seeds that an environment variable names, as in `100..600`, or else the usual ones.
fn seeds(variable: &str, usual: std::ops::Range<u64>) -> std::ops::Range<u64> {
    std::env::var(variable).map_or(usual, |text| {
        let (first, end) = text.split_once("..").expect("seeds are like 100..600");
        first.parse().unwrap()..end.parse().unwrap()
    })
}
