//! `weir demo`: a fleet of workers against a rate-limited API, without and with the cluster.
//!
//! `provider` is a mock LLM API that enforces requests and tokens per window (`provider::window`) and records all calls
//! (`provider::call_log`); `fleet` runs a `fleet::workload` on worker slots. First the fleet only retries (`fleet::ungated`); then the
//! same fleet asks a three-node cluster before each call (`fleet::gated`), and the leader is killed half way. That run has
//! two copies of fleet and provider: one fleet is woken, the other sleeps. The report is based on what the providers
//! counted. In `halving`, two more fleets meet a provider that lowers its limit, and in `dying`, calls are routed
//! round an upstream that fails.

mod cluster;
mod dying;
mod fleet;
mod gap;
mod halving;
mod limits;
mod plan;
mod policy;
mod progress;
mod provider;
mod report;
mod run;

pub use plan::DemoArgs;
pub use run::run;

#[cfg(test)]
mod tests;
