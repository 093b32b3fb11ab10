//! Breaks clusters on purpose, and judges whether they kept their promises.
//!
//! - In your own turmoil test: [`Cluster`].
//! - From a seed: the [`world`] puts a [`workload`] and faults on a [simulated cluster](sim).
//! - With real processes: a [`cluster`] of them under a [`fleet`], recorded as [`history`].
//!
//! The [`judge`] checks both kinds of run without knowing the admission rules.

pub mod failover;
pub mod judge;
mod kit;
mod load;
pub mod outage;
pub mod regions;
pub mod sim;
pub mod trap;
pub mod workload;
pub mod world;

// The paths by which other crates know these modules.
pub use kit::cluster;
pub use kit::history;
pub use kit::process;
pub use kit::recorder;
pub use kit::volume;
pub use load::client_fleet;
pub use load::duplicating_client;
pub use load::fleet;
pub use load::frames;
pub use load::idle_connections;
pub use load::overload;

pub use sim::Cluster;
