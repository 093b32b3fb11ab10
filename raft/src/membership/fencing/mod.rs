//! TODO-TEACH

pub(crate) mod known_peers;
pub(crate) mod old_copies;
pub(crate) mod other_clusters;
pub(crate) mod vote_fence;
