//! TODO-TEACH

pub(crate) mod digest_map;
pub(crate) mod hash;
pub(crate) mod paged_queue;
