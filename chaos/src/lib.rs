//! Breaks clusters on purpose, and judges whether they kept their promises.
//!
//! Weir promises that no window at the provider holds more than the cap, and that no call is charged twice, whatever
//! happens to nodes, disks and the network. The bugs that break such promises need a fault at a certain moment, so this
//! crate produces such moments by the thousand. It does so in two ways, which share the record of calls in `weir-kit`
//! and the [`judge`].
//!
//! # In simulation
//!
//! The unchanged node and client run on one thread, with simulated clocks, disks and sockets. A minute of a cluster
//! takes seconds, and one seed decides everything, so a failure can be replayed.
//!
//! 1. [`sim`] puts nodes on simulated machines. Its [`Cluster`] is also what you use in a turmoil test of your own.
//! 2. [`workload`] adds callers, an operator and a provider, and records all that they see. [`billing`] adds callers
//!    whose provider keeps an invoice, [`credit`] customers who pay in advance, and [`routing`] calls with several upstreams.
//!    [`mix`] gives each of these three the features of the others.
//! 3. [`world`] draws a plan from the seed, injects its faults, and mends everything before the end.
//! 4. [`judge`] compares what the callers saw with what the replicas applied.
//!
//! The program `weir-chaos` runs many seeds side by side. It also plants known bugs, to show that the judge finds them.
//!
//! # With real processes
//!
//! Some faults exist only under a kernel: signals, a limit on open files, a full file system, more load than a node can
//! take. For these, the tests in `tests/it` start a `weir_kit::Cluster`, put a [`load`] on it, and give the recorded
//! calls to the same judge. [`trap`] kills a node at a chosen point of a write, and [`throttle`] gives it a CPU quota.
//!
//! # Measurements
//!
//! [`outage`] and [`regions`] play one plan in either way, so that the simulation can be checked against real
//! processes. [`failover`] times the gap that a leader's death leaves. The programs in `benches/` print their figures.
//!
//! `docs/internals/testing.md` has the commands, and says what the simulation leaves out.

pub mod billing;
pub mod credit;
pub mod failover;
pub mod judge;
pub mod load;
pub mod mix;
pub mod outage;
pub mod regions;
pub mod routing;
pub mod sim;
pub mod throttle;
pub mod trap;
pub mod workload;
pub mod world;

pub use sim::Cluster;
use std::path::{Path, PathBuf};

/// The server for benchmarks: `$WEIR_BIN`, or else that of `cargo build --profile dist`.
pub fn optimized_program() -> PathBuf {
    let built = Path::new(env!("CARGO_MANIFEST_DIR")).join("../target/dist/weir");
    std::env::var_os("WEIR_BIN").map_or(built, PathBuf::from)
}
