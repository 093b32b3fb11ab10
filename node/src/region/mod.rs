//! TODO-TEACH

pub(crate) mod branch;
pub(crate) mod home_region;
pub(crate) mod link;
