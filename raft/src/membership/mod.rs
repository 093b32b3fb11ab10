//! TODO-TEACH

pub(crate) mod bootstrap;
pub mod catalog;
pub(crate) mod context;
pub(crate) mod dismissal;
pub(crate) mod feature_level;
pub(crate) mod fencing;
pub(crate) mod founding;
pub(crate) mod gossip;
pub(crate) mod join;
pub(crate) mod local_member;
pub(crate) mod peer_view;
pub(crate) mod placement;
pub(crate) mod raise;
