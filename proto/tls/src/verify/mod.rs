//! Decides whether a chain of certificates is trusted, and whom it names.
//!
//! `authorities` is the only place that judges a chain. It has webpki verify signatures, dates and key usage, and then
//! finds the holder. A client may be known by its common name, which X.509 does not constrain, so `constraints` applies
//! the authorities' name constraints to that too. `explain` turns what webpki and rustls report into a cause and a remedy.
//!
//! `verifier` connects this to the handshakes of rustls, differently for the two sides. Whoever dials verifies the node
//! during the handshake. A node checks there only that the caller has the key of its certificate, and judges the chain
//! right afterwards, before it reads a request. A refusal within the handshake would reach the caller as a broken
//! connection, which it could not tell from an outage.

pub(crate) mod authorities;
pub(crate) mod constraints;
pub(crate) mod explain;
pub(crate) mod verifier;
