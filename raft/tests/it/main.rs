//! Tests of the public interface: groups, log, snapshots and data directories.
#![expect(clippy::disallowed_methods, reason = "tests run on this machine")]
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    reason = "helpers of tests fail as tests do"
)]

mod backup;
mod clock;
mod cluster;
mod contact;
mod crash;
mod damage;
mod evidence;
mod faulty;
mod feature_level;
mod gate;
mod identity;
mod log_suite;
mod membership;
mod network;
mod orphans;
mod released;
mod rest;
mod simulated;
mod snapshots;
mod store;
mod succession;
mod timekeeping;
mod upgrade;
mod world;
