//! The HTTP API in each mode of TLS, for rustls as any other program would use it.

use super::handshake::HOST;
use super::rig::{Authority, Port, Rig};
use crate::port::{Http2, post_once};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{ClientConfig, RootCertStore};
use std::sync::Arc;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

/// A path that the API answers without a leader.
const PATH: &str = "/v1/nothing";
const SERVED: &str = r#""reason":"PATH_UNKNOWN""#;

async fn connect(
    rig: &Rig,
    port: Port,
    offered: &[&str],
    (cert, key): (String, String),
) -> std::io::Result<TlsStream<TcpStream>> {
    let read = |file| CertificateDer::from_pem_file(file).unwrap();
    let mut roots = RootCertStore::empty();
    roots.add(read(rig.authority.path("ca.crt"))).unwrap();
    #[allow(deprecated, reason = "as in weir-tls")]
    let crypto = Arc::new(rustls::crypto::ring::default_provider());
    let mut config = ClientConfig::builder_with_provider(crypto)
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_root_certificates(roots)
        .with_client_auth_cert(vec![read(cert)], PrivateKeyDer::from_pem_file(key).unwrap())
        .unwrap();
    config.alpn_protocols = offered.iter().map(|it| it.as_bytes().into()).collect();
    let stream = TcpStream::connect(rig.address(1, port)).await?;
    let connector = TlsConnector::from(Arc::new(config));
    connector.connect(HOST.try_into().unwrap(), stream).await
}

/// The answers over HTTP/1.1 and HTTP/2 without TLS.
async fn plain(rig: &Rig) -> [String; 2] {
    let address = rig.address(1, Port::Client);
    let http1 = post_once(TcpStream::connect(&address).await.unwrap(), PATH, "{}").await;
    let http2 = Http2::to(&address).await.post(PATH, &[], "{}").await;
    [http1, http2.into_body()]
}

/// The answers with TLS, in the protocol that each offer leads to.
async fn secured(rig: &Rig, pair: (String, String)) -> Vec<String> {
    let mut answers = Vec::new();
    for (offered, agreed) in [
        (&["http/1.1", "h2"][..], Some("h2")),
        (&["http/1.1"], Some("http/1.1")),
        (&["http/1.0"], Some("http/1.0")),
        (&[], None),
    ] {
        let stream = connect(rig, Port::Client, offered, pair.clone())
            .await
            .unwrap();
        assert_eq!(
            stream.get_ref().1.alpn_protocol(),
            agreed.map(str::as_bytes)
        );
        answers.push(match agreed {
            Some("h2") => Http2::over(stream)
                .await
                .post(PATH, &[], "{}")
                .await
                .into_body(),
            _ => post_once(stream, PATH, "{}").await,
        });
    }
    answers
}

#[tokio::test]
async fn both_versions_are_served_or_told_why_not() {
    let (mut rig, foreign) = (Rig::new(1).await, Authority::new().await);
    rig.authority.certs(&["--node", "1", "--host", HOST]).await;
    rig.install(1, &[&rig.authority], rig.authority.pair("node-1"));
    let refused = |answer: &str, why: &str| {
        answer.contains(r#""status":401,"reason":"UNAUTHENTICATED""#) && answer.contains(why)
    };
    for mode in ["allow", "prefer", "require"] {
        rig.restart(1, Some(mode)).await;
        for answer in secured(&rig, rig.authority.pair("worker")).await {
            assert!(answer.contains(SERVED), "{mode}: {answer}");
        }
        for answer in secured(&rig, foreign.pair("worker")).await {
            assert!(
                refused(&answer, "not signed by a trusted authority"),
                "{mode}: {answer}"
            );
        }
        for answer in plain(&rig).await {
            assert_eq!(answer.contains(SERVED), mode != "require", "{answer}");
            assert_eq!(
                refused(&answer, "requires TLS; use https://"),
                mode == "require"
            );
        }
    }
    let at_peers = connect(
        &rig,
        Port::Peer,
        &["http/1.1"],
        rig.authority.pair("node-2"),
    )
    .await;
    assert!(at_peers.is_err());
}
