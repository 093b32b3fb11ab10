//! Handshakes with rustls as any other program would use it, in memory.

use super::rig::Authority;
use rcgen::{DnType, SanType};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ClientConfig, RootCertStore};
use std::io;
use std::sync::Arc;
use tokio::io::{AsyncWriteExt, duplex};
use tokio::time::Instant;
use tokio_rustls::TlsConnector;
use weir_tls::limits::HANDSHAKE_WITHIN;
use weir_tls::{Caller, Holder};

pub(super) const HOST: &str = "weir.test";

/// What node 1 makes of a caller who shows `cert` and signs with `key`.
pub(super) async fn caller(
    authority: &Authority,
    (cert, key): (String, String),
) -> io::Result<Caller> {
    let read = |file| CertificateDer::from_pem_file(file).unwrap();
    let mut roots = RootCertStore::empty();
    roots.add(read(authority.path("ca.crt"))).unwrap();
    let key = PrivateKeyDer::from_pem_file(key).unwrap();
    let key = rustls::crypto::ring::sign::any_supported_type(&key).unwrap();
    let shown = SingleCertAndKey::from(CertifiedKey::new(vec![read(cert)], key));
    #[allow(deprecated, reason = "as in weir-tls")]
    let crypto = Arc::new(rustls::crypto::ring::default_provider());
    let config = ClientConfig::builder_with_provider(crypto)
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_root_certificates(roots)
        .with_client_cert_resolver(Arc::new(shown));
    let (near, far) = duplex(1 << 16);
    let client = TlsConnector::from(Arc::new(config)).connect(HOST.try_into().unwrap(), near);
    let node = authority.tls(Some("node-1"));
    let (connected, accepted) = tokio::join!(client, node.accept(far));
    connected.unwrap();
    Ok(accepted?.1)
}

#[tokio::test]
async fn a_certificate_names_only_a_caller_who_has_its_key() {
    let ours = Authority::new().await;
    ours.certs(&["--node", "1", "--host", HOST]).await;
    let uri = "spiffe://weir.test/worker";
    let by_uri = ours.odd("uri", &[HOST], |it| {
        it.distinguished_name.remove(DnType::CommonName);
        it.subject_alt_names
            .push(SanType::URI(uri.try_into().unwrap()));
    });
    for (pair, holder) in [
        (ours.pair("node-2"), Holder::Node(2)),
        (ours.pair("worker"), Holder::Client("worker".into())),
        (by_uri, Holder::Client(uri.into())),
    ] {
        assert_eq!(caller(&ours, pair).await.unwrap(), Caller::Verified(holder));
    }
    let mismatched = (ours.path("node-3.crt"), ours.path("node-2.key"));
    let error = caller(&ours, mismatched).await.unwrap_err();
    assert!(
        error
            .to_string()
            .contains("did not sign with the key of its certificate"),
        "{error}"
    );
}

#[tokio::test]
async fn an_unfinished_handshake_times_out() {
    let node = Authority::new().await.tls(Some("node-1"));
    tokio::time::pause();
    for sent in [&[][..], &[22, 3, 1]] {
        let (mut near, far) = duplex(64);
        near.write_all(sent).await.unwrap();
        let begun = Instant::now();
        let error = node.accept(far).await.err().unwrap();
        assert_eq!(error.kind(), io::ErrorKind::TimedOut);
        assert_eq!(begun.elapsed().as_secs(), HANDSHAKE_WITHIN.as_secs());
    }
}
