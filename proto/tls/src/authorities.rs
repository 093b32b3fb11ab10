//! The only place where a certificate is judged.

use crate::{CertificateError, Holder};
use rustls::client::verify_server_cert_signed_by_trust_anchor;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use rustls::{CertificateError as Rustls, RootCertStore};
use std::sync::{Arc, LazyLock};

/// Not the process's default provider, which belongs to the program that uses the client.
#[allow(
    deprecated,
    reason = "ring has no post-quantum key exchange, but is small and builds everywhere"
)]
pub(crate) static CRYPTO: LazyLock<Arc<CryptoProvider>> =
    LazyLock::new(|| Arc::new(rustls::crypto::ring::default_provider()));

/// The trusted authorities. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct Authorities {
    roots: Arc<RootCertStore>,
    clients: Arc<dyn ClientCertVerifier>,
}

impl Authorities {
    /// `None` if there is no certificate, or one is malformed.
    pub(crate) fn new(certificates: Vec<CertificateDer<'static>>) -> Option<Authorities> {
        let mut roots = RootCertStore::empty();
        for certificate in certificates {
            roots.add(certificate).ok()?;
        }
        let roots = Arc::new(roots);
        let clients = WebPkiClientVerifier::builder_with_provider(roots.clone(), CRYPTO.clone());
        let clients = clients.build().ok()?;
        Some(Authorities { roots, clients })
    }

    /// Verifies a chain, which begins with its holder's certificate.
    pub(crate) fn verify(
        &self,
        chain: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<Holder, CertificateError> {
        let (own, issuers) = chain.split_first().ok_or(CertificateError::Malformed)?;
        let verified = self.clients.verify_client_cert(own, issuers, now);
        verified.map_err(explain)?;
        let holder = Holder::of(own)?;
        // Whatever its name, a certificate that was issued for clients alone does not make a node.
        if let Holder::Node(_) = holder {
            let own = ParsedCertificate::try_from(own).map_err(explain)?;
            let algorithms = CRYPTO.signature_verification_algorithms.all;
            verify_server_cert_signed_by_trust_anchor(&own, &self.roots, issuers, now, algorithms)
                .map_err(explain)?;
        }
        Ok(holder)
    }

    /// Verifies that a chain belongs to the node that is `meant`, or with `None` to any node.
    pub(crate) fn verify_node(
        &self,
        chain: &[CertificateDer<'_>],
        meant: Option<u64>,
        now: UnixTime,
    ) -> Result<(), CertificateError> {
        let holder = self.verify(chain, now)?;
        if matches!(holder, Holder::Node(node) if meant.is_none_or(|meant| meant == node)) {
            Ok(())
        } else {
            Err(CertificateError::WrongHolder { holder, meant })
        }
    }
}

#[expect(clippy::wildcard_enum_match_arm, reason = "every error is a refusal")]
fn explain(error: rustls::Error) -> CertificateError {
    let rustls::Error::InvalidCertificate(error) = error else {
        return CertificateError::Other(error.to_string());
    };
    match error {
        Rustls::ExpiredContext { not_after, .. } => CertificateError::Expired(not_after.as_secs()),
        Rustls::NotValidYetContext { not_before, .. } => {
            CertificateError::NotYetValid(not_before.as_secs())
        }
        // A bad signature is that of another authority with the same name.
        Rustls::UnknownIssuer | Rustls::BadSignature => CertificateError::UnknownAuthority,
        Rustls::InvalidPurpose | Rustls::InvalidPurposeContext { .. } => CertificateError::Usage,
        Rustls::BadEncoding => CertificateError::Malformed,
        other => CertificateError::Other(other.to_string()),
    }
}
