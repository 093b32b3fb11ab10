//! Breaks clusters on purpose, and judges whether they kept their promises.
//!
//! - In your own turmoil test: [`Cluster`].
//! - From a seed: the [`world`] puts a [`workload`] and faults on a [simulated cluster](sim).
//! - With real processes: a [`cluster`] of them under a [`fleet`], recorded as [`history`].
//!
//! The [`judge`] checks both kinds of run without knowing the admission rules.

pub mod failover;
pub mod judge;
pub mod load;
pub mod outage;
pub mod regions;
pub mod sim;
pub mod trap;
pub mod workload;
pub mod world;

pub use sim::Cluster;
use std::path::{Path, PathBuf};

/// The server for benchmarks: `$WEIR_BIN`, or else the release build.
pub fn release_program() -> PathBuf {
    let built = Path::new(env!("CARGO_MANIFEST_DIR")).join("../target/release/weir");
    std::env::var_os("WEIR_BIN").map_or(built, PathBuf::from)
}
