//! TODO-TEACH

pub(crate) mod checkpoint;
pub(crate) mod codec;
mod values;
