//! TODO-TEACH

pub(crate) mod connections;
pub(crate) mod credentials;
pub(crate) mod failure;
pub(crate) mod retry;
pub(crate) mod retry_budget;
pub(crate) mod rpc;
pub(crate) mod session;
pub(crate) mod shortage;
