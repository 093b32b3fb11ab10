//! The state of the running cluster, and its leadership.
//!
//! No log has this state: each node knows only its own replicas and connections. The node that is asked for the `status`
//! therefore queries its `peers`, and compares their reports to find those that run but cannot be reached
//! (`reachability`). [`summary`] combines the reports into one view of each shard. Changes of `leadership` are made by the
//! node that gives it up.

mod leadership;
pub(super) mod peers;
mod reachability;
mod status;
pub mod summary;
