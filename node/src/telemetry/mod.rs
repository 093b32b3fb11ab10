//! What the parts of a node report while they work: metrics, logs and traces.
//!
//! - **Metrics** of events, such as decisions, are counted in [`metrics`] where they happen. Metrics of state and the probes
//!   have to read the other parts, and are in [`monitor`](crate::monitor).
//! - **The log** is set up in [`logging`]. A module that has moved since a release logs under its released name, so that
//!   operators' filters keep working.
//! - **Traces** follow a request through the `spans` of its steps. They continue the caller's trace ([`traceparent`]), and
//!   [`otlp`] exports them.
//!
//! Three rules apply to all of it. Telemetry never fails or delays a request: a malformed trace header is ignored, and spans
//! that the collector does not take are dropped and counted. Callers cannot make it grow: the values of labels are bounded, no
//! label names a tenant, and a log line that repeats is limited. And what is switched off costs next to nothing: a span that
//! nobody reads is one check of a flag.
//!
//! The use of targets over time is no telemetry in this sense. It is kept by tenant, on the node's disk, in
//! [`weir_history`].

pub mod logging;
pub mod metrics;
pub mod otlp;
pub(crate) mod spans;
pub mod traceparent;
