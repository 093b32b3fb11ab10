//! What a node shows of itself: metrics, probes, logs and traces.
//!
//! - **Metrics** are of two kinds. Events, such as decisions, are counted in [`metrics`] where they happen. State, such as log
//!   positions and queue lengths, is read only when Prometheus asks (`scrape`), so it costs nothing in between and cannot be
//!   stale. Both are served at the `admin_port`.
//! - **Probes** are served there too. [`health`] follows the leaders of the shards, and gives the same answer to `/readyz`, to
//!   gRPC's health service and to systemd.
//! - **The log** is set up in [`logging`]. A module that has moved since a release logs under its released name, so that
//!   operators' filters keep working. `late_grants` watches for a fault that no single request reveals, and warns of it.
//! - **Traces** follow a request through the `spans` of its steps. They continue the caller's trace ([`traceparent`]), and
//!   [`otlp`] exports them.
//!
//! Three rules apply to all of it. Telemetry never fails or delays a request: a malformed trace header is ignored, and spans
//! that the collector does not take are dropped and counted. Callers cannot make it grow: the values of labels are bounded, no
//! label names a tenant, and a log line that repeats is limited. And what is switched off costs next to nothing: a span that
//! nobody reads is one check of a flag.
//!
//! The use of targets over time is no telemetry in this sense. It is kept by tenant, on the node's disk, in
//! [`history`](crate::history).

pub(crate) mod admin_port;
pub mod health;
pub(crate) mod late_grants;
pub mod logging;
pub mod metrics;
pub mod otlp;
pub(crate) mod scrape;
pub(crate) mod spans;
pub mod traceparent;
