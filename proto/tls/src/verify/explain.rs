//! The errors of webpki and rustls in an operator's words: the cause, and what helps.

use crate::CertificateError;
use crate::certificate::{Certificate, parse};
use crate::files::key;
use rustls::AlertDescription as Alert;
use rustls::pki_types::CertificateDer;
use x509_parser::prelude::GeneralName;

/// Why webpki refuses a chain under these authorities.
#[expect(clippy::wildcard_enum_match_arm, reason = "every error is a refusal")]
pub(crate) fn chain(
    error: &webpki::Error,
    chain: &[CertificateDer<'_>],
    authorities: &[Certificate],
) -> CertificateError {
    use webpki::Error::*;
    CertificateError::Other(match error {
        CertExpired { not_after, .. } => return CertificateError::Expired(not_after.as_secs()),
        CertNotValidYet { not_before, .. } => {
            return CertificateError::NotYetValid(not_before.as_secs());
        }
        // A bad signature is that of another authority with the same name.
        UnknownIssuer | InvalidSignatureForPublicKey => return CertificateError::UnknownAuthority,
        RequiredEkuNotFoundContext(_) | EmptyEkuExtension => return CertificateError::Usage,
        EndEntityUsedAsCa => return issuer_is_no_authority(),
        InvalidCertValidity => "ends before it begins; issue it again with a positive lifetime".into(),
        UnsupportedCertVersion => "or one of its intermediates was signed without extensions (X.509 version 1); \
            sign it again with `-extfile`, and give a node subjectAltName=DNS:node-N.weir"
            .into(),
        CaUsedAsEndEntity => "is an authority's (CA:TRUE, as `openssl req -x509` makes it); use one that an \
            authority has issued with CA:FALSE, for example by `weir certs`"
            .into(),
        PathLenConstraintViolated => "has more intermediates than one of them allows below itself (pathlen); \
            have an authority higher up issue it"
            .into(),
        UnsupportedCriticalExtension => "or one of its intermediates has a critical extension that Weir does not \
            know, such as certificate policies; issue it with that extension not marked critical"
            .into(),
        NameConstraintViolation => constraint(&involved(chain, authorities)).into(),
        MalformedNameConstraint | InvalidNetworkMaskConstraint | MalformedDnsIdentifier => {
            "has a malformed DNS name, or its authority a malformed name constraint; issue that again".into()
        }
        UnsupportedSignatureAlgorithmContext(_)
        | UnsupportedSignatureAlgorithmForPublicKeyContext(_) => {
            algorithm(&involved(chain, authorities))
        }
        MaximumPathDepthExceeded
        | MaximumPathBuildCallsExceeded
        | MaximumSignatureChecksExceeded
        | MaximumNameConstraintComparisonsExceeded => {
            "has too many intermediates or names to verify; keep only those that it needs, and at most six \
             intermediates"
                .into()
        }
        CertDistrusted => "comes from an authority whose key is publicly distrusted; use another authority".into(),
        _ => return CertificateError::Malformed,
    })
}

pub(crate) fn issuer_is_no_authority() -> CertificateError {
    CertificateError::Other(
        "is signed by a certificate that is not an authority's; have it issued by one with \
         basicConstraints=CA:TRUE"
            .into(),
    )
}

/// The chain, and then the authorities that it names as issuers.
fn involved(chain: &[CertificateDer<'_>], authorities: &[Certificate]) -> Vec<Certificate> {
    let chain: Vec<_> = chain.iter().filter_map(|it| Certificate::new(it)).collect();
    let is_named = |it: &&Certificate| chain.iter().any(|below| below.issuer == it.subject);
    let named = authorities.iter().filter(is_named);
    chain.iter().chain(named).cloned().collect()
}

fn algorithm(involved: &[Certificate]) -> String {
    let mut issuers = involved.iter().skip(1);
    match issuers.find_map(|it| Some((&it.subject, key::unsupported(&it.public_key)?))) {
        Some((name, key)) => format!(
            "depends on the authority {name}, which has {key}; Weir cannot verify that, so use an authority with an \
             ECDSA (P-256, P-384), Ed25519 or RSA key"
        ),
        None => "or one of its intermediates is signed with an algorithm that Weir does not accept, such as SHA-1, or \
                 SHA-512 with ECDSA, or by another authority of the same name; compare `ca` on both sides, or sign it \
                 again with SHA-256"
            .into(),
    }
}

/// webpki refuses every name of a kind whose constraints it cannot check.
fn constraint(involved: &[Certificate]) -> &'static str {
    let parsed: Vec<_> = involved
        .iter()
        .filter_map(|it| parse(&it.der).ok())
        .collect();
    let constraints = parsed.iter().filter_map(|it| it.name_constraints().ok()?);
    let subtrees =
        constraints.flat_map(|it| [&it.value.permitted_subtrees, &it.value.excluded_subtrees]);
    let bases: Vec<_> = subtrees.flatten().flatten().map(|it| &it.base).collect();
    let names = parsed
        .iter()
        .filter_map(|it| it.subject_alternative_name().ok()?);
    let names: Vec<_> = names.flat_map(|it| &it.value.general_names).collect();
    let in_both = |is_kind: fn(&GeneralName<'_>) -> bool| {
        bases.iter().any(|it| is_kind(it)) && names.iter().any(|it| is_kind(it))
    };
    if bases
        .iter()
        .any(|it| matches!(it, GeneralName::DirectoryName(_)))
    {
        "comes from an authority with name constraints on directory names, which Weir cannot check; use an authority \
         that is constrained by DNS names only"
    } else if in_both(|it| matches!(it, GeneralName::URI(_))) {
        "has a URI, and its authority has name constraints on URIs, which Weir cannot check; issue it without the \
         URI, or use an authority without such constraints"
    } else if in_both(|it| matches!(it, GeneralName::RFC822Name(_))) {
        "has a mail address, and its authority has name constraints on those, which Weir cannot check; issue it \
         without the address"
    } else {
        "has a name that is outside its authority's name constraints; issue it with names within them (nodes need \
         the DNS domain weir), or use another authority"
    }
}

/// Why a handshake failed, for either side.
#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "rustls has dozens of errors that only a broken peer causes"
)]
pub(crate) fn handshake(error: &rustls::Error) -> &'static str {
    use rustls::Error::*;
    match error {
        AlertReceived(Alert::CertificateExpired) => {
            "the other side finds this side's certificate out of date; renew it, or check the clocks"
        }
        AlertReceived(
            Alert::UnknownCA
            | Alert::BadCertificate
            | Alert::CertificateUnknown
            | Alert::UnsupportedCertificate
            | Alert::CertificateRequired
            | Alert::DecryptError,
        ) => {
            "the other side does not accept this side's certificate, and its own message says why; compare `ca` on \
             both sides, and for other gRPC clients the host name (`weir certs --host`)"
        }
        PeerIncompatible(_)
        | AlertReceived(
            Alert::ProtocolVersion | Alert::HandshakeFailure | Alert::InsufficientSecurity,
        ) => {
            "the two sides have no TLS version, cipher or kind of key in common; Weir needs TLS 1.3, and ECDSA \
             (P-256, P-384), Ed25519 or RSA keys"
        }
        NoApplicationProtocol | AlertReceived(Alert::NoApplicationProtocol) => {
            "the other side does not offer HTTP/2, which gRPC needs; check the port, and that proxies pass TLS through"
        }
        AlertReceived(_) => {
            "the other side ended it, and its own log says why; check the port, and that proxies pass TLS through"
        }
        InvalidCertificate(rustls::CertificateError::BadSignature) => {
            "the other side did not sign with the key of its certificate, or that key is too short; check its `cert` \
             and `key`"
        }
        InvalidCertificate(_) => {
            "the other side's certificate is malformed, or has a kind of key that Weir does not support; issue it again"
        }
        // OpenSSL sends its alert unencrypted if it refuses a certificate.
        DecryptError => {
            "the other side broke it off, probably because it does not accept this side's certificate; compare `ca` \
             on both sides"
        }
        _ => {
            "the other side does not follow TLS 1.3; check the port, and that proxies pass TLS through"
        }
    }
}
