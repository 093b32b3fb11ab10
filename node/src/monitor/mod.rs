//! Watches a running node, and shows its state to Prometheus, to probes and in the log.
//!
//! - State, such as log positions and queue lengths, is read only when Prometheus asks ([`scrape`]), so it costs nothing in
//!   between and cannot be stale. The [`admin_port`] serves it together with the metrics of events.
//! - Probes are served there too. [`health`] follows the leaders of the shards, and gives the same answer to `/readyz`, to
//!   gRPC's health service and to systemd.
//! - [`late_grants`] watches for a fault that no single request reveals, and warns of it.
//!
//! The rules of [`telemetry`](crate::telemetry) apply here too.

pub(crate) mod admin_port;
pub mod health;
pub(crate) mod late_grants;
pub(crate) mod scrape;
