//! Measures the rules and whole clusters. `docs/performance.md` has the results, and `benches/README.md` the methods.
//!
//! - [`fleet`] simulates thousands of callers around the rules, to show what they get: use of the cap, fairness and waits.
//! - The programs in `benches/` print those figures, and what tenants and accounts cost in time and memory.
//! - The program `replay` plays a [`trace`] of real calls through the same simulation.
//! - The program `race` runs real nodes against a gate on Valkey.

pub mod fleet;
pub mod trace;
