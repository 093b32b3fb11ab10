//! TODO-TEACH

pub(super) mod layer;
pub(super) mod methods;
