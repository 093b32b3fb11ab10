//! What a call presents to prove who makes it.

use super::token::TokenHash;
use crate::net::tls::Presented;
use http::header::AUTHORIZATION;
use weir_proto::error::{Reason, WireError};
use weir_raft::NodeId;

/// The credential of a call. A token counts before a certificate, which may be a proxy's or a whole machine's.
#[derive(Clone, Debug)]
pub(super) struct Credential {
    pub(super) token: Option<TokenHash>,
    pub(super) connection: Presented,
    /// The node that was called.
    pub(super) at: NodeId,
}

impl Credential {
    pub(super) fn of<B>(request: &http::Request<B>, at: NodeId) -> Credential {
        let header = request.headers().get(AUTHORIZATION);
        let parts = header.and_then(|header| header.to_str().ok()?.split_once(' '));
        let bearer = parts.filter(|(scheme, _)| scheme.eq_ignore_ascii_case("bearer"));
        let connection = request.extensions().get().cloned();
        Credential {
            token: bearer.map(|(_, token)| TokenHash::of(token.trim())),
            connection: connection.unwrap_or(Presented::Anonymous),
            at,
        }
    }

    /// The error if it belongs to no principal. A revoked token cannot be told from one that never existed.
    pub(super) fn unknown(&self) -> WireError {
        let message = match (&self.token, &self.connection) {
            (Some(token), _) => format!("token {} is unknown or revoked", token.id()),
            (None, Presented::Client(name)) => {
                format!(
                    "certificate {name:?} belongs to no principal; \
                     an admin can name it in `weir ctl access set PRINCIPAL --certificates`"
                )
            }
            (None, Presented::Node(_)) => {
                "a node's certificate may only read the status and drain that node".into()
            }
            (None, Presented::Plain | Presented::Anonymous) => {
                "this cluster requires a credential: present a client certificate or a bearer token"
                    .into()
            }
        };
        WireError::new(Reason::Unauthenticated, message)
    }
}
