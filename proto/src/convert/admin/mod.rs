//! TODO-TEACH

pub mod explain;
pub mod history;
pub mod page;
pub mod policy;
pub mod target;
pub(super) mod weights;
