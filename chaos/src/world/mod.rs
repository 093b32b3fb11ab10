//! One simulated run: a cluster, its callers and their bad day, all from one seed.
//!
//! A [`Plan`] is drawn from the seed or named by a [`Scenario`]; [`run`] plays it and asks the judge. A [`Fault`] is an
//! `async fn` on the `Stage`, polled once a tick, so it reads from top to bottom and overlaps with others.

mod fault;
mod health;
mod links;
mod membership;
mod nemesis;
mod plan;
mod report;
mod run;
mod scenario;
mod stage;

pub use fault::Fault;
pub use plan::Plan;
pub use report::{Report, Verdict, Violation};
pub use run::{Run, run};
pub use scenario::{SCENARIOS, Scenario};
