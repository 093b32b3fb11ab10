//! TODO-TEACH

pub mod cluster;
pub mod history;
pub mod process;
pub mod recorder;
pub mod volume;
