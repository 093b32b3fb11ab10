//! The middleware between a scripted provider on loopback and the client's scripted cluster.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::wildcard_enum_match_arm,
    reason = "a test that panics has failed, helpers included"
)]

#[path = "../../../tests/it"]
#[allow(dead_code, reason = "the fake can do more than these tests need")]
mod cluster {
    const TRANSPORT: weir_client::Transport = weir_client::Transport::Session;
    pub(crate) mod fake;
    mod fake_sessions;
    pub(crate) mod net;
}

mod asks;
mod bodies;
mod prepaid;
mod retries;
mod rig;
mod waits;
