//! TLS 1.3 for nodes and clients.
//!
//! A certificate names its [`Holder`], not an address, so nodes can move. [`Tls`] holds the contents of the [`Files`]
//! and follows their changes; it [dials](Tls::channel) and [accepts](Tls::accept). Sessions are never resumed: each
//! connection is verified against the authorities in force, and again when they change.

mod accept;
mod authorities;
mod certificate;
mod dial;
mod files;
pub mod limits;
mod reload;
mod stream;
mod verifier;

pub use accept::Caller;
pub use certificate::{CertificateError, Holder, node_name};
pub use dial::Untrusted;
pub use files::{FileError, Files};
pub use reload::Tls;
pub use stream::{Established, Stream};

/// HTTP/2, as ALPN names it.
const H2: &[u8] = b"h2";
