//! Tests clusters of real processes under faults, and judges whether they kept their promises.
//!
//! A run starts real `weir server` processes and a fleet of callers, and kills, stops or restarts nodes meanwhile.
//! Everything that callers and provider saw is recorded as [`history`]; the [`judge`] checks it without knowing the
//! admission rules.

pub mod client_fleet;
pub mod cluster;
pub mod duplicating_client;
pub mod fleet;
pub mod frames;
pub mod history;
pub mod idle_connections;
pub mod judge;
pub mod outage;
pub mod overload;
pub mod process;
pub mod recorder;
pub mod sim;
pub mod trap;
pub mod volume;
pub mod workload;
pub mod world;

pub use sim::Cluster;
