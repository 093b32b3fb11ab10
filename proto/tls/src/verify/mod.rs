//! TODO-TEACH

pub(crate) mod authorities;
pub(crate) mod constraints;
pub(crate) mod explain;
pub(crate) mod verifier;
