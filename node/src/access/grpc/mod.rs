//! TODO-TEACH

pub(super) mod api;
pub(super) mod layer;
pub(super) mod methods;
