//! Callers for clusters of real processes, from the well-behaved to the hostile.
//!
//! A fault shows little in an idle cluster, so each test runs one or more of these while it kills, pauses or restarts
//! nodes. They differ in how much of the client library they leave out.
//!
//! Two of them write every call to a `weir_kit::Recorder`, so that the [judge](crate::judge) can check the cap and the
//! charges afterwards:
//!
//! - A [`fleet`] is workers that use the client library as an application would.
//! - A [`duplicating_client`] speaks gRPC itself and sends every message twice. It implements the client rule a second
//!   time, so a cap that holds for both does not rest on a habit of the library.
//!
//! The others test how a node protects itself, and report times and counts instead of calls:
//!
//! - [`overload`] asks at a fixed rate whatever the answers are. A caller that waits for each answer slows down with the
//!   node, and so could never overload it.
//! - [`plain_http`] does so over HTTP/1.1, and sends whatever call a node lets through.
//! - A [`client_fleet`] is thousands of clients with connections of their own, which all turn to a new leader at once.
//! - [`idle_connections`] connect and never call, to use up a node's file descriptors.
//! - [`long_polls`] are thousands of calls that wait on one node, over HTTP/1.1.
//! - [`frames`] builds the HTTP/2 frames that no library would send.
//!
//! The callers of a simulation are in [`workload`](crate::workload), because they take their time and their choices from
//! the seed.

pub mod client_fleet;
pub mod duplicating_client;
pub mod fleet;
pub mod frames;
pub mod idle_connections;
pub mod long_polls;
pub mod overload;
pub mod plain_http;
