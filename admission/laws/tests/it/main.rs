//! The laws of the rules, checked on generated fleets that use all features together.
//!
//! A seed gives a [scenario]: a policy, workers with their calls, and what operators, leaders and providers do meanwhile.
//! A [fleet] plays it against the rules, and reacts to their answers as real callers do. That leaves a [log], and each of the
//! [laws] judges only the log. Where one needs to know what an account has used, it asks an [observer], which
//! works that out from what callers were told and have said.
//!
//! `LAW_SEEDS=1000..2000` chooses other seeds. A failure prints the log of the smallest scenario that still fails.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::wildcard_enum_match_arm,
    reason = "a test that meets the unexpected should stop right there"
)]

mod coverage;
mod fleet;
mod laws;
mod log;
mod observer;
mod random;
mod scenario;
mod units;
