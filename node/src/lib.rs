//! A node of Weir: services, batching and configuration around the replicated groups.
//!
//! The path of an ask: one of the `doors` decodes it, the `handler` checks it,
//! [`request::batch::Batcher`] batches it with others into a log entry, `weir_raft::Group` replicates the entry,
//! `weir_admission::State` decides, and the outcome returns the same way.
//!
//! [`server::Server`] assembles a node from injected parts; [`dev::Cluster`] runs several nodes in one process.
#![warn(clippy::iter_over_hash_type)]
#![cfg_attr(
    test,
    allow(clippy::disallowed_methods, reason = "tests run on this machine")
)]

#[macro_use]
mod stderr;

pub mod access;
pub mod admin;
pub mod build_info;
pub mod config;
pub mod dev;
mod frontend;
pub mod history;
pub mod limits;
mod net;
mod process;
mod region;
pub mod request;
pub mod server;
mod telemetry;
mod text;

// The paths by which other crates know these modules.
pub use net::descriptors as files;
pub use net::listen;
pub use net::tls;
pub use process::cli;
pub use process::exit;
pub use process::file_arg;
pub use process::signals;
pub use request::batch;
pub use request::shards;
pub use request::wakes;
pub use telemetry::health;
pub use telemetry::logging as trace;
pub use telemetry::metrics;
pub use telemetry::otlp;
pub use telemetry::traceparent;
pub use text::list;
pub use text::plural;
pub use text::toml_text;
