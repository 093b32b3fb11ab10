//! What a call presents to prove who makes it.

use super::token::TokenHash;
use weir_net::tls::Presented;

use std::net::IpAddr;
use weir_proto::error::{Reason, WireError};
use weir_raft::NodeId;

/// What a caller presents, by whichever transport. A token counts before a certificate, which may be a proxy's or a whole
/// machine's.
#[derive(Clone, Debug)]
pub struct Credential {
    pub(super) token: Option<TokenHash>,
    pub(super) connection: Presented,
    /// The node that was called, where it matters: a node's certificate may drain that node and no other.
    pub(super) at: Option<NodeId>,
    /// The address that the call comes from. It gives no rights.
    pub(super) address: Option<IpAddr>,
}

impl Credential {
    /// A bearer token, if there is one, and what the connection has proved. Only the token's hash is kept.
    pub fn new(token: Option<&str>, connection: Presented) -> Credential {
        Credential::hashed(token.map(TokenHash::of), connection)
    }

    /// Like [`Credential::new`], from the value of an HTTP `Authorization` header. Schemes other than `Bearer` are ignored.
    pub fn from_authorization(header: Option<&str>, connection: Presented) -> Credential {
        let parts = header.and_then(|header| header.split_once(' '));
        let bearer = parts.filter(|(scheme, _)| scheme.eq_ignore_ascii_case("bearer"));
        Credential::new(bearer.map(|(_, token)| token.trim()), connection)
    }

    /// Adds the address of the caller, by which the workers of one principal are told apart when they report responses.
    /// Without it they are all one reporter.
    #[must_use]
    pub fn with_address(self, address: IpAddr) -> Credential {
        let address = Some(address);
        Credential { address, ..self }
    }

    /// A credential that another member forwards, with the token's hash. A hash proves nothing if it comes from anyone
    /// else.
    pub(crate) fn hashed(token: Option<TokenHash>, connection: Presented) -> Credential {
        Credential {
            token,
            connection,
            at: None,
            address: None,
        }
    }

    pub(crate) fn token(&self) -> Option<&TokenHash> {
        self.token.as_ref()
    }

    pub(crate) fn address(&self) -> Option<IpAddr> {
        self.address
    }

    pub(crate) fn connection(&self) -> &Presented {
        &self.connection
    }

    /// The error for a credential that belongs to no principal. A revoked token cannot be told from one that never
    /// existed.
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
