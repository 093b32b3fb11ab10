//! What a certificate says: whose it is, and when it is valid.

use crate::limits::{NAME_BYTES_MAX, OVERDUE_WITHIN};
use crate::verify::constraints::permit;
use rustls::pki_types::{CertificateDer, UnixTime};
use std::fmt;
use std::sync::Arc;
use x509_parser::prelude::{
    ASN1Time, FromDer, GeneralName, NameConstraints, X509Certificate, X509Name,
};

/// Whom a certificate was issued to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Holder {
    /// The node whose [`node_name`] is among the DNS names.
    Node(u64),
    /// Anyone else, named by the common name, or else the first URI, or else the first DNS name. A name that
    /// is outside the name constraints of an authority does not count.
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
        Holder::under(&parse(certificate)?, &[])
    }

    /// Whom the certificate belongs to if it comes from authorities with these name constraints: a name that they do
    /// not permit is passed over.
    pub(crate) fn under(
        certificate: &X509Certificate<'_>,
        constraints: &[&NameConstraints<'_>],
    ) -> Result<Holder, CertificateError> {
        let names = certificate.subject_alternative_name();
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
        let common = certificate.subject().iter_common_name().next();
        let common = common.map(|it| it.as_str().unwrap_or_default());
        let is_permitted = |name: &str| constraints.iter().all(|it| permit(it, name));
        // webpki holds URIs and DNS names to the constraints of their kind. Without a scheme, a URI is mere text.
        let name = common.filter(|name| is_permitted(name));
        let uri = uris.first().copied();
        let name = name.or(uri.filter(|uri| uri.contains(':') || is_permitted(uri)));
        let host = hosts.first().copied();
        match (
            name.or(host.filter(|it| is_permitted(it))),
            common.or(uri).or(host),
        ) {
            (None, Some(name)) => Holder::client(name).and(Err(CertificateError::Other(format!(
                "has the name {name:?}, which is outside its authority's name constraints; \
                 issue it with a common name or DNS name within them"
            )))),
            (name, _) => Holder::client(name.unwrap_or_default()),
        }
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

pub(crate) fn parse(der: &[u8]) -> Result<X509Certificate<'_>, CertificateError> {
    let parsed = X509Certificate::from_der(der).map_err(|_| CertificateError::Malformed);
    parsed.map(|(_, certificate)| certificate)
}

/// A certificate from a file, with what it takes to find its place in a chain.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Certificate {
    pub(crate) der: CertificateDer<'static>,
    pub(crate) subject: Name,
    pub(crate) issuer: Name,
    /// The certificate's SubjectPublicKeyInfo in DER.
    pub(crate) public_key: Vec<u8>,
    pub(crate) validity: Validity,
    /// Whether the certificate's basic constraints make it an authority; `None` if it has none.
    pub(crate) is_authority: Option<bool>,
}

/// A distinguished name. It is displayed in quotes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Name {
    pub(crate) der: Vec<u8>,
    text: String,
}

impl Certificate {
    /// Parses a certificate; `None` unless `der` is one.
    pub(crate) fn new(der: &[u8]) -> Option<Certificate> {
        let parsed = parse(der).ok()?;
        let name = |name: &X509Name<'_>| Name {
            der: name.as_raw().to_vec(),
            text: name.to_string(),
        };
        // Only an old root may be an authority without saying so.
        let is_issued = parsed.subject().as_raw() != parsed.issuer().as_raw();
        let basic = parsed.basic_constraints().ok().flatten();
        Some(Certificate {
            der: der.to_vec().into(),
            subject: name(parsed.subject()),
            issuer: name(parsed.issuer()),
            public_key: parsed.public_key().raw.to_vec(),
            validity: Validity::of(&parsed),
            is_authority: basic.map(|it| it.value.ca).or(is_issued.then_some(false)),
        })
    }

    pub(crate) fn is_self_issued(&self) -> bool {
        self.subject == self.issuer
    }
}

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}", self.text)
    }
}

/// The first and the last Unix second in which something is valid.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Validity {
    pub(crate) from: u64,
    pub(crate) until: u64,
}

impl Validity {
    pub(crate) fn of(certificate: &X509Certificate<'_>) -> Validity {
        let seconds = |time: ASN1Time| u64::try_from(time.timestamp()).unwrap_or(0);
        Validity {
            from: seconds(certificate.validity().not_before),
            until: seconds(certificate.validity().not_after),
        }
    }

    /// When both are valid.
    pub(crate) fn and(self, other: Validity) -> Validity {
        Validity {
            from: self.from.max(other.from),
            until: self.until.min(other.until),
        }
    }

    pub(crate) fn check(self, now: UnixTime) -> Result<(), CertificateError> {
        if now.as_secs() > self.until {
            Err(CertificateError::Expired(self.until))
        } else if now.as_secs() < self.from {
            Err(CertificateError::NotYetValid(self.from))
        } else {
            Ok(())
        }
    }

    /// The Unix second from which a renewal is overdue: when the lifetime by `divisor` is left, or [`OVERDUE_WITHIN`]
    /// if that is less.
    pub(crate) fn overdue_from(self, divisor: u64) -> u64 {
        let share = self.until.saturating_sub(self.from) / divisor;
        self.until - share.min(OVERDUE_WITHIN.as_secs())
    }
}

/// Why a certificate is refused. Its text follows "the certificate", and tells nothing that the holder does not have.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CertificateError {
    /// The certificate, or an intermediate that it needs, was valid until this Unix second.
    #[error("expired on {}; renew it, or the intermediate that expired then", date(*.0))]
    Expired(u64),
    /// The certificate is valid from this Unix second.
    #[error("is not valid before {}; check the clocks", date(*.0))]
    NotYetValid(u64),
    /// No chain leads to one of the authorities.
    #[error(
        "is not signed by a trusted authority; compare `ca` on both sides, and append any intermediates to `cert`"
    )]
    UnknownAuthority,
    /// The certificate's extended key usage forbids this use.
    #[error(
        "is not for this use: clients need clientAuth, nodes also serverAuth; issue it, and its intermediates, with that extended key usage"
    )]
    Usage,
    /// The certificate has no name that a client may have.
    #[error(
        "needs a name of 1 to {NAME_BYTES_MAX} bytes without control characters; issue it with such a common name"
    )]
    Nameless,
    /// The certificate would make a client look like a node.
    #[error(
        "has a node's name, but not as a DNS name; issue it with that name as a subject alternative name"
    )]
    NodeAsClient,
    /// The certificate would let one node speak for another.
    #[error("names several nodes; each needs its own")]
    SeveralNodes,
    /// The certificate is valid, but not that of the node that is meant.
    #[error("belongs to {holder}, and lacks the DNS name {}; check that the node has its own files and address, or issue it with that name", meant.map_or("node-N.weir".into(), node_name))]
    WrongHolder {
        /// The holder that the certificate names.
        holder: Holder,
        /// The node that is meant; `None` for any node.
        meant: Option<u64>,
    },
    /// The certificate cannot be parsed.
    #[error("is malformed; issue it again")]
    Malformed,
    /// Another rule of X.509: the cause and the remedy.
    #[error("{0}")]
    Other(String),
}

pub(crate) fn date(unix_s: u64) -> String {
    let time = i64::try_from(unix_s).ok();
    let time = time.and_then(|it| ASN1Time::from_timestamp(it).ok());
    time.map_or_else(|| unix_s.to_string(), |it| it.to_string())
}
