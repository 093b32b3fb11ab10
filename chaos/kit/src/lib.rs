//! What all tests and benchmarks with real processes share: a launcher, a record of calls, and statistics.
//!
//! Such a test starts nodes, sends calls through them while something goes wrong, and then asks whether the provider
//! would have been content. The kit has one part for each of these steps. It needs Linux.
//!
//! # Starting nodes
//!
//! A [`Cluster`] writes a configuration for each node into a temporary directory and runs `weir server` on it. It is
//! built from three smaller parts, which a test also uses directly when the configuration or the command line is what
//! it tests:
//!
//! - A [`Program`] is a path with its first arguments. That is how a node runs under Valgrind, with few file
//!   descriptors, or as an older release.
//! - A [`Network`] is a subnet of 127.0.0.0/8 that only its owner uses, and gives each node its [`Addresses`]. Ports
//!   are fixed, so all addresses are known before any node starts, and a restarted node finds its ports free.
//! - A [`Process`] is a running child with a log file. It takes signals, and reports what it wrote and used.
//!
//! Nothing outlives its owner. Dropping a process kills it and waits until it is gone, and only then does a cluster
//! remove its directory. If a test panics, the cluster first prints the end of each node's log.
//!
//! Tests never sleep for a guessed time. They poll with [`until`] or [`Cluster::retry`], under a generous timeout that
//! a passing test does not come near.
//!
//! # Recording calls
//!
//! A [`history::History`] has every call of a run: when it was first asked for, each time that it reached the provider,
//! and how it ended. Callers of real processes write it through a [`Recorder`], and the simulation in `weir-chaos`
//! writes the same type, so that one judge reads both. Callers of the HTTP API that have to be cheap use [`http`].
//!
//! # Figures
//!
//! [`stats`] has the two figures that nearly every run reports: the fullest window, which shows whether a cap held,
//! and percentiles. They share no code with the admission rules, whose results they check.

mod cluster;
pub mod history;
pub mod http;
mod network;
mod poll;
mod process;
mod program;
mod recorder;
mod spinners;
pub mod stats;

pub use cluster::{Cluster, Credentials};
pub use network::{Addresses, Metrics, Network, Port};
pub use poll::{retry, until};
pub use process::{Process, cpu_time, tail};
pub use program::Program;
pub use recorder::{Entry, Recorder};
pub use rustix::process::Signal;
pub use spinners::Spinners;
