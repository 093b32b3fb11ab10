//! A node of Weir: services, batching and configuration around the replicated groups.
//!
//! The path of an ask: one of the `doors` decodes it, the `desk` checks it,
//! [`batch::Batcher`] batches it with others into a log entry, `weir_raft::Group` replicates the entry,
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
mod admin_port;
mod audit;
pub mod batch;
mod branch;
pub mod build_info;
pub mod cli;
mod collect;
pub mod config;
mod departure;
mod desk;
pub mod dev;
mod doors;
pub mod exit;
pub mod file_arg;
pub mod files;
mod full_disk;
pub mod health;
pub mod history;
mod homes;
mod late_grants;
pub mod limits;
pub mod list;
pub mod listen;
pub mod membership;
mod metadata;
pub mod metrics;
pub mod otlp;
pub mod plural;
mod reload;
mod road;
pub mod server;
pub mod service;
pub mod shards;
pub mod signals;
mod starting;
mod systemd;
pub mod tls;
pub mod toml_text;
pub mod trace;
pub mod traceparent;
pub mod wakes;
