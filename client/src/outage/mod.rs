//! TODO-TEACH

pub(crate) mod breaker;
pub(crate) mod local_share;
pub(crate) mod ungated;
