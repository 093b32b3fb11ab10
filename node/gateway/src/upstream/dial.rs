//! Makes connections: TCP, perhaps a tunnel through a proxy, and perhaps TLS.

use crate::limits::{UPSTREAM_KEEPALIVE, UPSTREAM_KEEPALIVE_PROBES};
use futures::future::BoxFuture;
use http::{HeaderValue, Uri};
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::client::legacy::connect::proxy::Tunnel;
use ring::digest::{self, Digest, SHA256};
use rustls::pki_types::ServerName;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tower::{BoxError, ServiceExt};
use weir_text::file_arg;
use weir_tls::FileError;

/// The authorities that vouch for an upstream.
#[derive(Clone)]
pub(crate) struct Authorities {
    connector: TlsConnector,
    /// Of their file, so that a reload can tell whether they have changed.
    digest: Digest,
}

impl Authorities {
    /// Reads a file, and warns of each part of it that is ignored. Messages call it `what`. It blocks.
    pub(crate) fn read(
        what: &'static str,
        file: &Path,
    ) -> Result<(Authorities, Vec<String>), FileError> {
        let (connector, warnings) = weir_tls::web_connector(what, file)?;
        // A pipe is read once in a process, so its name stands for its contents.
        let contents = (!file_arg::is_read_once(file)).then(|| std::fs::read(file).ok());
        let contents = contents.flatten();
        let bytes = (contents.as_deref()).unwrap_or(file.as_os_str().as_encoded_bytes());
        let digest = digest::digest(&SHA256, bytes);
        Ok((Authorities { connector, digest }, warnings))
    }
}

/// A proxy that opens tunnels with CONNECT.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Proxy {
    pub(crate) uri: Uri,
    /// The value of `proxy-authorization`.
    pub(crate) authorization: Option<HeaderValue>,
}

/// How the connections to an upstream are made and kept. Upstreams whose dialers are equal may share connections.
#[derive(Clone)]
pub(crate) struct Dialer(Arc<Settings>);

struct Settings {
    /// `None` for plain HTTP.
    tls: Option<Authorities>,
    proxy: Option<Proxy>,
    connect_timeout: Duration,
    idle_timeout: Duration,
}

impl PartialEq for Dialer {
    fn eq(&self, other: &Dialer) -> bool {
        fn parts(it: &Settings) -> impl PartialEq + '_ {
            let authorities = it.tls.as_ref().map(|it| it.digest.as_ref());
            (authorities, &it.proxy, it.connect_timeout, it.idle_timeout)
        }
        Arc::ptr_eq(&self.0, &other.0) || parts(&self.0) == parts(&other.0)
    }
}

impl Dialer {
    pub(crate) fn new(
        tls: Option<Authorities>,
        proxy: Option<Proxy>,
        connect_timeout: Duration,
        idle_timeout: Duration,
    ) -> Dialer {
        Dialer(Arc::new(Settings {
            tls,
            proxy,
            connect_timeout,
            idle_timeout,
        }))
    }

    /// How long an unused connection is kept.
    pub(super) fn idle_timeout(&self) -> Duration {
        self.0.idle_timeout
    }

    /// Connects within the time that is set, over `network` if there is one.
    pub(super) async fn dial(
        &self,
        uri: Uri,
        network: Option<&Dial>,
    ) -> Result<Box<dyn Stream>, BoxError> {
        let limit = self.0.connect_timeout;
        let connect = async {
            match network {
                Some(dial) => Ok(dial(uri).await?),
                None => self.connect(uri).await,
            }
        };
        let connected = tokio::time::timeout(limit, connect).await;
        connected.map_err(|_| format!("no connection within {limit:?}"))?
    }

    async fn connect(&self, uri: Uri) -> Result<Box<dyn Stream>, BoxError> {
        let tcp = self.connect_tcp(&uri).await?;
        let Some(tls) = &self.0.tls else {
            return Ok(Box::new(tcp));
        };
        let host = uri.host().unwrap_or_default().trim_matches(['[', ']']);
        let name = ServerName::try_from(host.to_owned())?;
        let stream = tls.connector.connect(name, tcp).await.map_err(|error| {
            let cause = error.get_ref().and_then(|it| it.downcast_ref());
            let is_untrusted = matches!(cause, Some(rustls::Error::InvalidCertificate(_)));
            let remedy = is_untrusted.then_some("; check the upstream's url and ca");
            format!("TLS failed: {error}{}", remedy.unwrap_or_default())
        })?;
        Ok(Box::new(stream))
    }

    async fn connect_tcp(&self, uri: &Uri) -> Result<TcpStream, BoxError> {
        let mut tcp = HttpConnector::new();
        tcp.enforce_http(false);
        tcp.set_nodelay(true);
        tcp.set_keepalive(Some(UPSTREAM_KEEPALIVE));
        tcp.set_keepalive_interval(Some(UPSTREAM_KEEPALIVE));
        tcp.set_keepalive_retries(Some(UPSTREAM_KEEPALIVE_PROBES));
        // This is divided among a host's addresses, so that a dead one leaves time for the next.
        tcp.set_connect_timeout(Some(self.0.connect_timeout));
        let Some(proxy) = &self.0.proxy else {
            return Ok(tcp.oneshot(uri.clone()).await?.into_inner());
        };
        let mut tunnel = Tunnel::new(proxy.uri.clone(), tcp);
        if let Some(authorization) = &proxy.authorization {
            tunnel = tunnel.with_auth(authorization.clone());
        }
        // A tunnel takes a missing port for 443, whatever the scheme.
        let usual_port = if self.0.tls.is_some() { 443 } else { 80 };
        let (host, port) = (uri.host().unwrap_or_default(), uri.port_u16());
        let end: Uri = format!("{host}:{}", port.unwrap_or(usual_port)).parse()?;
        Ok(tunnel.oneshot(end).await?.into_inner())
    }
}

/// A connection in plain text or with TLS.
pub trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

/// Connects to the server of a URL in place of TCP and TLS.
pub type Dial =
    Arc<dyn Fn(Uri) -> BoxFuture<'static, std::io::Result<Box<dyn Stream>>> + Send + Sync>;

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}
