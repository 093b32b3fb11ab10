//! `weir demo`: a fleet of workers against a rate-limited API, without and with the cluster.
//!
//! [`provider`] is a mock LLM API that enforces requests and tokens per window ([`window`]) and records all calls
//! ([`ledger`]); [`fleet`] runs a [`workload`] on worker slots. First the fleet only retries ([`ungated`]); then the
//! same fleet asks a three-node cluster before each call ([`gated`]), and the leader is killed half way. That run has
//! two copies of fleet and provider: one fleet is woken, the other sleeps. The report is based on what the providers
//! counted.

pub mod chat;
pub mod cluster;
pub mod fleet;
pub mod gap;
pub mod gated;
pub mod ledger;
pub mod limits;
pub mod plan;
pub mod policy;
pub mod progress;
pub mod provider;
pub mod report;
pub mod run;
pub mod tally;
pub mod ungated;
pub mod window;
pub mod workload;

pub use plan::DemoArgs;
pub use run::run;

#[cfg(test)]
mod tests;
