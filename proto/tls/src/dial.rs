//! Channels to nodes.

use crate::files::Loaded;
use crate::limits::{HANDSHAKE_WITHIN, UNTRUSTED_FOR};
use crate::verify::authorities::CRYPTO;
use crate::verify::explain;
use crate::verify::verifier::IsNode;
use crate::{Established, H2, Stream, Tls};
use futures::future::BoxFuture;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioIo;
use rustls::client::Resumption;
use rustls::pki_types::{ServerName, UnixTime};
use rustls::sign::SingleCertAndKey;
use rustls::{CertificateError, ClientConfig};
use std::error::Error;
use std::io;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout};
use tokio_rustls::TlsConnector;
use tonic::ConnectError;
use tonic::transport::{Channel, Endpoint, Uri};
use tower::{BoxError, Service, ServiceExt};

/// Something answers at the address, but has not proved to be the node. No request was sent.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{0}")]
pub struct Untrusted(String);

impl Untrusted {
    /// Finds an `Untrusted` among the causes of a channel's error or status.
    pub fn behind<'a>(error: &'a (dyn Error + 'static)) -> Option<&'a Untrusted> {
        std::iter::successors(Some(error), |it| (*it).source()).find_map(|it| it.downcast_ref())
    }

    /// Why a handshake failed; `None` if its connection broke.
    fn of(error: &io::Error, uri: &Uri) -> Option<Untrusted> {
        let error: &rustls::Error = error.get_ref()?.downcast_ref()?;
        let address = uri.authority()?;
        let message = if let rustls::Error::InvalidCertificate(CertificateError::Other(why)) = error
        {
            format!("the certificate of {address} {why}")
        } else if let rustls::Error::InvalidMessage(_) = error {
            format!("{address} does not use TLS, but `ca` is set")
        } else {
            format!(
                "the TLS handshake with {address} failed: {}",
                explain::handshake(error)
            )
        };
        Some(Untrusted(message))
    }
}

impl Tls {
    /// A channel to the node that is `meant`, or with `None` to any node. It connects on first use, within twice the
    /// endpoint's timeout: the handshake is a second round trip.
    pub fn channel(&self, endpoint: Endpoint, meant: Option<u64>) -> Channel {
        Channel::new(Dial::new(self, &endpoint, meant), endpoint)
    }

    /// Like [`Tls::channel`] to any node, but connects now.
    pub async fn connect(&self, endpoint: Endpoint) -> Result<Channel, tonic::transport::Error> {
        Channel::connect(Dial::new(self, &endpoint, None), endpoint).await
    }
}

/// Makes the connections of one channel.
#[derive(Clone)]
struct Dial {
    tls: Tls,
    meant: Option<u64>,
    within: Duration,
    /// The last refusal, and until when it stands.
    untrusted: Arc<Mutex<Option<(Untrusted, Instant)>>>,
}

impl Dial {
    fn new(tls: &Tls, endpoint: &Endpoint, meant: Option<u64>) -> Dial {
        Dial {
            tls: tls.clone(),
            meant,
            within: endpoint.get_connect_timeout().unwrap_or(HANDSHAKE_WITHIN),
            untrusted: Arc::default(),
        }
    }

    async fn connect(self, uri: Uri) -> Result<Established, BoxError> {
        let mut untrusted = self.untrusted.lock().await;
        if let Some((why, until)) = &*untrusted
            && Instant::now() < *until
        {
            return Err(why.clone().into());
        }
        let mut tcp = HttpConnector::new();
        tcp.enforce_http(false);
        tcp.set_nodelay(true);
        tcp.set_connect_timeout(Some(self.within));
        let tcp = tcp.oneshot(uri.clone()).await?.into_inner();
        // Only for proxies that route by it.
        let host = ServerName::try_from(uri.host().unwrap_or_default().to_owned());
        let host = host.unwrap_or(tcp.peer_addr()?.ip().into());

        let mut changes = self.tls.loaded.subscribe();
        let handshake = self.connector(&self.tls.current())?.connect(host, tcp);
        let handshake = timeout(self.within, handshake).await;
        let io = match handshake.map_err(|_| "the TLS handshake timed out")? {
            Ok(io) => io,
            Err(error) => {
                let why = Untrusted::of(&error, &uri).ok_or(error)?;
                *untrusted = Some((why.clone(), Instant::now() + UNTRUSTED_FOR));
                return Err(why.into());
            }
        };
        let chain = io.get_ref().1.peer_certificates();
        let chain = chain.unwrap_or_default().to_vec();
        // As of the handshake: a node that has renewed its certificate cannot show it on an open connection.
        let (meant, then) = (self.meant, UnixTime::now());
        Ok(Established::new(io).until(async move {
            while changes.changed().await.is_ok() {
                let authorities = changes.borrow().authorities.clone();
                if authorities.verify_node(&chain, meant, then).is_err() {
                    return;
                }
            }
            std::future::pending().await
        }))
    }

    fn connector(&self, loaded: &Loaded) -> Result<TlsConnector, rustls::Error> {
        let config = ClientConfig::builder_with_provider(CRYPTO.clone())
            .with_protocol_versions(&[&rustls::version::TLS13])?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(IsNode {
                authorities: loaded.authorities.clone(),
                meant: self.meant,
            }));
        let mut config = match &loaded.own {
            Some(own) => {
                config.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(own.key.clone())))
            }
            None => config.with_no_client_auth(),
        };
        config.alpn_protocols = vec![H2.to_vec()];
        config.resumption = Resumption::disabled();
        Ok(Arc::new(config).into())
    }
}

impl Service<Uri> for Dial {
    type Response = TokioIo<Stream<()>>;
    type Error = ConnectError;
    type Future = BoxFuture<'static, Result<Self::Response, ConnectError>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), ConnectError>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        let connected = self.clone().connect(uri);
        Box::pin(async {
            let connection = connected.await.map_err(ConnectError)?;
            Ok(TokioIo::new(Stream::new(connection, ())))
        })
    }
}
