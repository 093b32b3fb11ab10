//! TODO-TEACH

pub(crate) mod audit;
pub(crate) mod departure;
pub mod membership;
