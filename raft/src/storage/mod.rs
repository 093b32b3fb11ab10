//! TODO-TEACH

pub(crate) mod codec;
pub(crate) mod contents;
pub mod disk;
pub(crate) mod identity;
pub mod log;
pub mod snapshot;
