//! Who may use which port.

use super::Presented;
use prometheus_client::metrics::counter::Counter;
use weir_config::TlsMode;
use weir_raft::NodeId;
use weir_tls::{Caller, CertificateError, Holder};

/// A port that serves gRPC.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Port {
    /// The port of workers and operators.
    Client,
    /// The port of other nodes.
    Peer,
}

/// The credential or the refusal that holds for all requests of a connection.
pub type Verdict = Result<Presented, Refused>;

/// A connection that may make no request.
#[derive(Clone, Debug)]
pub struct Refused {
    pub(super) why: Refusal,
    /// Counts the connection's requests. A caller keeps its connection, so a count of connections would soon stand
    /// still.
    pub(super) calls: Counter,
}

/// Why a connection may make no request. Its caller is told.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// The caller speaks plain text, which the mode forbids.
    #[error("this node requires TLS; set `ca` to the certificate of the cluster's authority")]
    Plain,
    /// The caller's certificate was not accepted.
    #[error("the caller's certificate {0}")]
    Certificate(CertificateError),
    /// A caller on the peer port has no node's certificate.
    #[error("this is the peer port, which requires a node's certificate")]
    NotANode,
    /// The handshake has given no verdict.
    #[error("the connection was not verified")]
    Unverified,
}

impl Port {
    pub(super) fn name(self) -> &'static str {
        match self {
            Port::Client => "client",
            Port::Peer => "peer",
        }
    }

    pub(super) fn judge(self, caller: Caller, mode: TlsMode) -> Result<Presented, Refusal> {
        match (caller, self) {
            (Caller::Refused(error), _) => Err(Refusal::Certificate(error)),
            (Caller::Plain, _) if mode == TlsMode::Require => Err(Refusal::Plain),
            (Caller::Plain, _) => Ok(Presented::Plain),
            (Caller::Verified(Holder::Node(node)), _) => Ok(Presented::Node(NodeId(node))),
            (Caller::Verified(Holder::Client(name)), Port::Client) => Ok(Presented::Client(name)),
            (Caller::Anonymous, Port::Client) => Ok(Presented::Anonymous),
            (Caller::Verified(Holder::Client(_)) | Caller::Anonymous, Port::Peer) => {
                Err(Refusal::NotANode)
            }
        }
    }
}
