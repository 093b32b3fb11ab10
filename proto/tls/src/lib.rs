//! TLS 1.3 for nodes and clients.
//!
//! A certificate names its [`Holder`], not an address, so nodes can move. [`Tls`] holds the contents of the [`Files`]
//! and follows their changes; it [dials](Tls::channel) and [accepts](Tls::accept). Sessions are never resumed: each
//! connection is verified against the authorities in force, and again when they change.
//!
//! Every key and certificate is read the same way: `file` gets the bytes, `pem` and `der` find the items in them, `own`
//! pairs a key with its chain, and `authorities` judges a chain.

mod accept;
mod callers;
mod certificate;
mod dial;
mod files;
mod issuer;
pub mod limits;
mod reload;
mod stream;
mod verify;

pub use accept::Caller;
pub use certificate::{CertificateError, Holder, node_name};
pub use dial::Untrusted;
pub use files::Files;
pub use files::pipe::stdin_if_dash;
pub use files::source::FileError;
pub use issuer::{AltName, Issued, Issuer};
pub use reload::Tls;
pub use stream::{Established, Stream};

/// HTTP/2, as ALPN names it.
const H2: &[u8] = b"h2";
