//! A fleet in three regions, on the real node and client, judged by what reaches the provider.
//!
//! A [`Plan`] is played [in simulation](in_simulation) under any [`Fault`], or [with processes](with_processes) through a cut.

mod figures;
mod fleet;
mod plan;
mod processes;
mod relay;
mod simulated;

pub use figures::{Figures, Starts};
pub use plan::{Fault, Layout, Load, Plan, Region};
pub use processes::with_processes;
pub use relay::connector_from_env;
pub use simulated::{Simulated, in_simulation};
