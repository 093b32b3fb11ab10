//! What a node decides for the clients of routed calls: whether a call [fails over](failover), and the [`weights`] by which a
//! client chooses an upstream in an outage.

pub mod failover;
pub mod weights;
