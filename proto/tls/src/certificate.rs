//! What a certificate says: whose it is, and when it is valid.

use crate::limits::NAME_BYTES_MAX;
use rustls::pki_types::CertificateDer;
use std::fmt;
use std::ops::RangeInclusive;
use std::sync::Arc;
use x509_parser::prelude::{ASN1Time, FromDer, GeneralName, X509Certificate};

/// Whom a certificate was issued to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Holder {
    /// The node whose [`node_name`] is among the DNS names.
    Node(u64),
    /// Anyone else, named by the common name, or else the first URI, or else the first DNS name.
    Client(Arc<str>),
}

/// The DNS name in a node's certificate. It is never resolved.
pub fn node_name(node: u64) -> String {
    format!("node-{node}.weir")
}

fn node_of(name: &str) -> Option<u64> {
    let digits = name.strip_prefix("node-")?.strip_suffix(".weir")?;
    digits.parse().ok().filter(|node| node_name(*node) == name)
}

impl Holder {
    /// Whom the certificate claims to belong to. Verifies nothing.
    pub(crate) fn of(certificate: &CertificateDer<'_>) -> Result<Holder, CertificateError> {
        let (_, parsed) =
            X509Certificate::from_der(certificate).map_err(|_| CertificateError::Malformed)?;
        let names = parsed.subject_alternative_name();
        let names = names.map_err(|_| CertificateError::Malformed)?;
        let (mut uris, mut hosts) = (Vec::new(), Vec::new());
        for name in names.iter().flat_map(|it| &it.value.general_names) {
            if let GeneralName::URI(uri) = name {
                uris.push(*uri);
            } else if let GeneralName::DNSName(host) = name {
                hosts.push(*host);
            }
        }
        let mut nodes = hosts.iter().copied().filter_map(node_of);
        if let Some(node) = nodes.next() {
            if nodes.any(|other| other != node) {
                return Err(CertificateError::SeveralNodes);
            }
            return Ok(Holder::Node(node));
        }
        let name = match parsed.subject().iter_common_name().next() {
            Some(common) => common.as_str().ok(),
            None => uris.first().or(hosts.first()).copied(),
        };
        Holder::client(name.unwrap_or_default())
    }

    /// The client of this name. Fails if no client may have it.
    fn client(name: &str) -> Result<Holder, CertificateError> {
        if node_of(name).is_some() {
            Err(CertificateError::NodeAsClient)
        } else if name.is_empty() || name.len() > NAME_BYTES_MAX || name.contains(char::is_control)
        {
            Err(CertificateError::Nameless)
        } else {
            Ok(Holder::Client(name.into()))
        }
    }
}

impl fmt::Display for Holder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Holder::Node(node) => write!(f, "node {node}"),
            Holder::Client(name) => write!(f, "client {name:?}"),
        }
    }
}

/// The Unix seconds in which all these certificates are valid; `None` if there is none, or one is malformed.
pub(crate) fn validity(chain: &[CertificateDer<'_>]) -> Option<RangeInclusive<u64>> {
    let seconds = |time: ASN1Time| u64::try_from(time.timestamp()).unwrap_or(0);
    let (mut from, mut until) = (0, u64::MAX);
    for certificate in chain {
        let (_, parsed) = X509Certificate::from_der(certificate).ok()?;
        from = from.max(seconds(parsed.validity().not_before));
        until = until.min(seconds(parsed.validity().not_after));
    }
    (!chain.is_empty()).then_some(from..=until)
}

/// Why a certificate is refused. Its text follows "the certificate", and tells nothing that the holder does not have.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CertificateError {
    /// It was valid until this Unix second.
    #[error("expired on {}; renew it", date(*.0))]
    Expired(u64),
    /// It is valid from this Unix second.
    #[error("is not valid before {}; check the clocks", date(*.0))]
    NotYetValid(u64),
    /// No chain leads to one of the authorities.
    #[error("is not signed by a trusted authority; compare `ca` on both sides")]
    UnknownAuthority,
    /// Its extended key usage forbids this use.
    #[error("is not for this use: clients need clientAuth, nodes also serverAuth")]
    Usage,
    /// It has no name that a client may have.
    #[error("needs a name of 1 to {NAME_BYTES_MAX} bytes without control characters")]
    Nameless,
    /// It would be a client that looks like a node.
    #[error("has a node's name, but not as a DNS name")]
    NodeAsClient,
    /// It would let one node speak for another.
    #[error("names several nodes; each needs its own")]
    SeveralNodes,
    /// It is valid, but not the node's that is meant.
    #[error("belongs to {holder}, and lacks the DNS name {}", meant.map_or("node-N.weir".into(), node_name))]
    WrongHolder {
        /// Whose it is.
        holder: Holder,
        /// `None` for any node.
        meant: Option<u64>,
    },
    /// It cannot be parsed.
    #[error("is malformed")]
    Malformed,
    /// Another rule of X.509, in the words of rustls.
    #[error("cannot be verified: {0}")]
    Other(String),
}

fn date(unix_s: u64) -> String {
    let time = i64::try_from(unix_s).ok();
    let time = time.and_then(|it| ASN1Time::from_timestamp(it).ok());
    time.map_or_else(|| unix_s.to_string(), |it| it.to_string())
}
