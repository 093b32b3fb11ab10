//! The gRPC services for operators: policies, the cluster and the history of use. Workers come through `doors`.

pub(crate) mod audit;
pub mod backup;
pub mod cluster;
pub mod history;
pub mod large_responses;
pub(crate) mod members;
pub(crate) mod reflection;
pub mod targets;
