//! Tells what a policy would have done with the calls that a target has lately had.
//!
//! A leader gives each committed entry to a [`Recorder`], which keeps the last minutes of each target in memory. A replay
//! then takes four steps. Only the first and the third need the leader's state, and both are short.
//!
//! 1. [`Recorder::recording`] and [`Present::read`] take the recording and the target's state at the same moment.
//! 2. [`Demand::of`] joins the recorded events into calls, which `borrow.rs` completes.
//! 3. [`Present::read_accounts`] adds what the tenants of those calls have used, and their terms.
//! 4. [`compare`] builds the state at the start of the recording (`start/`), and lets simulated callers ask the real rules
//!    (`run.rs`), once under the policy in force and once under another. `summary.rs` counts what became of the calls, in
//!    the same way for both replays and for what was observed, and `notes.rs` says what limits the comparison.
//!    `upstreams.rs` lets the recorded calls reach the upstreams that the other policy adds.
//!
//! Nothing here reads a clock or draws a random number, so the same inputs give the same result.

mod borrow;
mod compare;
mod demand;
mod join;
pub mod limits;
mod notes;
mod peaks;
mod present;
mod record;
mod run;
mod start;
mod summary;
mod upstreams;
mod world;

pub use compare::{Comparison, ReplayError, compare};
pub use demand::Demand;
pub use peaks::LimitResult;
pub use present::{CalendarEnds, Present};
pub use record::{Entry, Recorder, Recording};
pub use summary::{Calls, Summary, UpstreamResult};
