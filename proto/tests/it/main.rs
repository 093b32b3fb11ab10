//! Tests of wire and stored formats: round trips, validation, and frozen bytes.
#![allow(
    clippy::unwrap_used,
    clippy::panic,
    reason = "a test that cannot go on has failed; its helpers fail like it"
)]

mod accounts;
mod address;
mod answer;
mod bills;
mod convert;
mod errors;
mod failover;
mod fixtures;
mod fixtures_v4;
mod fixtures_v5;
mod fixtures_v6;
mod frame;
mod frame_reading;
mod generate;
mod generate_accounts;
mod generate_bills;
mod generate_providers;
mod generate_routing;
mod golden;
mod keys;
mod money;
mod page;
mod refuse;
mod renew;
mod replay;
mod response;
mod session;
mod stored;
mod stored_fixtures;
mod stored_hostile;
mod weights;
mod wire;
mod zones;
