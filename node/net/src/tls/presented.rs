//! What a connection has proved about its caller.

use std::sync::Arc;
use weir_raft::NodeId;

/// The verified certificate of a request's connection. Every request has one among its extensions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Presented {
    /// No TLS, on a node that accepts plain text.
    Plain,
    /// TLS without a certificate: anyone who reaches the port.
    Anonymous,
    /// The certificate of the client with this name.
    Client(Arc<str>),
    /// The certificate of this node.
    Node(NodeId),
}
