//! A fleet in three regions, on the real node and client, judged by what reaches the provider.
//!
//! Round trips take 80 ms between `us` and `eu`, and 150 ms from both to `au`. A [`Plan`] places the nodes, and names the
//! policy, the load and the faults. It is played [in simulation](in_simulation) under any [`Fault`], or
//! [with processes](with_processes), where relays delay every byte and can cut a region off. Both run the same workers
//! and return their [`Starts`]. From these alone come the [`Figures`]: the worst window, the use of the cap, fairness, and
//! how many calls started on a block, without waiting for another region.
//!
//! A simulation can have a second target, whose callers prepay. Their [`Arrivals`] give the [`PrepaidFigures`].
//!
//! `weir-benches` has more regional loads, on the rules alone.

mod figures;
mod fleet;
mod plan;
mod prepayers;
mod processes;
mod relay;
mod simulated;

pub use figures::{Figures, Starts};
pub use plan::{Fault, Layout, Load, Plan, Region};
pub use prepayers::{Arrivals, PrepaidFigures};
pub use processes::with_processes;
pub use relay::connector_from_env;
pub use simulated::{Simulated, in_simulation};
