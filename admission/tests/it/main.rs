//! Tests of the rules through their public API.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::wildcard_enum_match_arm,
    reason = "a test that meets the unexpected should stop right there"
)]

mod branch;
mod decoding;
mod differential;
mod explain;
mod former;
mod frozen;
mod history;
mod laws;
mod make;
mod near;
mod neighbours;
mod pitfalls;
mod released;
mod restore;
mod scripts;
