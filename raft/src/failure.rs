//! Fatal failures of a node.

/// Why this node cannot continue. The process must exit.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{what}: {why}")]
pub struct Failure {
    /// The part that failed, such as a group's core or the log writer.
    pub what: String,
    /// The cause.
    pub why: String,
}
