//! What rustls checks during a handshake.

use crate::certificate::parse;
use crate::verify::authorities::{Authorities, CRYPTO};
use rustls::CertificateError;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{WebPkiServerVerifier, verify_server_name};
use rustls::crypto::{verify_tls13_signature, verify_tls13_signature_with_raw_key};
use rustls::pki_types::{CertificateDer, ServerName, SubjectPublicKeyInfoDer, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{DigitallySignedStruct, DistinguishedName, Error, OtherError, SignatureScheme};
use std::sync::Arc;
use webpki::EndEntityCert;
use x509_parser::prelude::{FromDer as _, X509Certificate};

/// The methods, alike in both traits, which check that the other side has the key of its certificate.
macro_rules! verify_signatures {
    () => {
        fn verify_tls12_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signature: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            let algorithms = &CRYPTO.signature_verification_algorithms;
            rustls::crypto::verify_tls12_signature(message, certificate, signature, algorithms)
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signature: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            has_key(message, certificate, signature)
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            CRYPTO.signature_verification_algorithms.supported_schemes()
        }
    };
}

fn has_key(
    message: &[u8],
    certificate: &CertificateDer<'_>,
    signature: &DigitallySignedStruct,
) -> Result<HandshakeSignatureValid, Error> {
    let algorithms = &CRYPTO.signature_verification_algorithms;
    // A certificate that webpki cannot parse, such as one of version 1, is certain to be refused. The handshake has
    // to finish for its holder to learn why.
    if EndEntityCert::try_from(certificate).is_err()
        && let Ok(parsed) = parse(certificate)
    {
        let key = SubjectPublicKeyInfoDer::from(parsed.public_key().raw);
        return verify_tls13_signature_with_raw_key(message, &key, signature, algorithms);
    }
    verify_tls13_signature(message, certificate, signature, algorithms)
}

/// Requires the server to be a node, whatever its address.
#[derive(Debug)]
pub(crate) struct IsNode {
    pub(crate) authorities: Authorities,
    /// The node that the server has to be; `None` for any node.
    pub(crate) meant: Option<u64>,
}

impl ServerCertVerifier for IsNode {
    fn verify_server_cert(
        &self,
        own: &CertificateDer<'_>,
        issuers: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let chain = [std::slice::from_ref(own), issuers].concat();
        match self.authorities.verify_node(&chain, self.meant, now) {
            Ok(_) => Ok(ServerCertVerified::assertion()),
            Err(error) => Err(CertificateError::Other(OtherError(Arc::new(error))).into()),
        }
    }

    verify_signatures!();
}

/// Accepts a server on the web whose certificate a file names, or an authority in that file has signed.
#[derive(Debug)]
pub(crate) struct IsWebServer {
    pub(crate) named: Vec<CertificateDer<'static>>,
    pub(crate) chains: Arc<WebPkiServerVerifier>,
}

impl ServerCertVerifier for IsWebServer {
    fn verify_server_cert(
        &self,
        own: &CertificateDer<'_>,
        issuers: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        if !self.named.contains(own) {
            return (self.chains).verify_server_cert(own, issuers, name, ocsp, now);
        }
        // `openssl req -x509` marks its certificate as an authority, which webpki accepts of no server.
        let (_, parsed) =
            X509Certificate::from_der(own).map_err(|_| CertificateError::BadEncoding)?;
        let (valid, now) = (parsed.validity(), now.as_secs().cast_signed());
        if now < valid.not_before.timestamp() {
            return Err(CertificateError::NotValidYet.into());
        } else if now > valid.not_after.timestamp() {
            return Err(CertificateError::Expired.into());
        }
        // Like OpenSSL, this takes the common name if there is no other.
        let mut common_names = parsed.subject().iter_common_name();
        let is_common_name = matches!(parsed.subject_alternative_name(), Ok(None))
            && common_names
                .any(|it| (it.as_str()).is_ok_and(|it| it.eq_ignore_ascii_case(&name.to_str())));
        if !is_common_name {
            verify_server_name(&ParsedCertificate::try_from(own)?, name)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    verify_signatures!();
}

/// Requires only that a caller has the key of the certificate that it shows. [`crate::Tls::accept`] verifies the
/// certificate before anything else is read.
///
/// In TLS 1.3 a client finishes its handshake first. A refusal here would reach it as a broken connection, which gRPC
/// reports as an outage, and in an outage calls may go out ungated.
#[derive(Debug)]
pub(crate) struct HasKey;

impl ClientCertVerifier for HasKey {
    fn client_auth_mandatory(&self) -> bool {
        false
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        Ok(ClientCertVerified::assertion())
    }

    verify_signatures!();
}
