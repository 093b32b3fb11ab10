//! TODO-TEACH

pub(super) mod access;
pub(super) mod apply;
pub(super) mod audit;
pub(super) mod backup;
pub(super) mod direct;
pub(super) mod history;
pub(super) mod leadership;
pub(super) mod member;
pub(super) mod ok_to_stop;
pub(super) mod placement;
pub(super) mod upgrade;
pub(super) mod watch;
