//! Breaks clusters on purpose, and judges whether they kept their promises.
//!
//! - In your own turmoil test: [`Cluster`].
//! - From a seed: the [`world`] puts a [`workload`] and faults on a [simulated cluster](sim).
//! - With real processes: a [`cluster`] of them under a [`fleet`], recorded as [`history`].
//!
//! The [`judge`] checks both kinds of run without knowing the admission rules.

pub mod client_fleet;
pub mod cluster;
pub mod duplicating_client;
pub mod failover;
pub mod fleet;
pub mod frames;
pub mod history;
pub mod idle_connections;
pub mod judge;
pub mod outage;
pub mod overload;
pub mod process;
pub mod recorder;
pub mod regions;
pub mod sim;
pub mod trap;
pub mod volume;
pub mod workload;
pub mod world;

pub use sim::Cluster;
