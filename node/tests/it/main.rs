//! Nodes with real sockets on loopback, as seen by clients, operators and probes.
#![expect(clippy::disallowed_methods, reason = "tests run on this machine")]
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    reason = "a helper of a test fails the test"
)]

mod access;
mod accounts;
mod admit;
mod backup;
mod bad_input;
mod cluster;
mod command;
mod connection_limit;
mod ctl;
mod daemon;
mod data_dir;
mod dev;
mod distant;
mod forwarding;
mod frontend;
mod gateway_command;
mod history;
mod http;
mod invoice;
mod members;
mod memory;
mod middleware;
mod names;
mod observe;
mod otlp;
mod overload;
mod policies;
mod port;
mod process;
mod reference;
mod regions;
mod responses;
mod session;
mod settings;
mod spans;
mod spelling;
mod start;
mod stop;
mod support;
mod targets;
mod threads;
mod tls;
