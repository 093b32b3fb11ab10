//! TLS of a node: who may use which port, and how it reaches other nodes.
//!
//! Certificates and handshakes are in `weir_tls`. Here the result of a handshake becomes a verdict for the whole connection
//! (`port`): the peer port takes only nodes, and the client port anyone whom the mode allows. The `layer` then refuses each
//! request of a refused connection with the reason, and gives all others what their connection has `presented`, by which
//! access control identifies the caller.

mod layer;
mod metrics;
mod port;
mod presented;

pub use self::layer::{Present, PresentLayer, present};
pub use self::port::{Port, Refusal, Refused, Verdict};
pub use self::presented::Presented;

use self::metrics::TlsMetrics;
use crate::limits::REFUSED_PEER_FOR;
use crate::listen::{Connections, LogThrottle};
use futures::stream::BoxStream;
use futures::{StreamExt, TryFutureExt, TryStreamExt};
use prometheus_client::collector::Collector;
use std::any::Any;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::os::unix::fs::PermissionsExt;
use std::sync::{Arc, Mutex};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_util::task::AbortOnDropHandle;
use tonic::transport::server::{Connected, TcpConnectInfo};
use weir_config::{Config, TlsMode};
use weir_raft::{Host, StartError};
use weir_tls::{Established, Files, Protocols, Stream, Tls};

/// The released name of this module in log filters.
const LOG: &str = "weir_node::tls";

/// The verdict on a connection, and the address that it comes from.
pub type Accepted = (Verdict, Option<IpAddr>);

/// A node's TLS, or its absence. The files are reloaded while it or a port that it secures exists.
#[derive(Clone)]
pub struct Transport(Option<Arc<Secured>>);

struct Secured {
    tls: Tls,
    mode: TlsMode,
    metrics: TlsMetrics,
    /// Anyone can cause a refusal.
    refusals: Mutex<LogThrottle>,
    _reload: AbortOnDropHandle<()>,
}

impl Transport {
    /// Reads the configured files, and makes `host` dial with them. TLS uses the real machine's files, clock and
    /// network, so a simulated node has none.
    pub fn start(config: &Config, host: &mut Host) -> Result<Transport, StartError> {
        let Some(settings) = &config.tls else {
            return Ok(Transport(None));
        };
        let tls = Tls::load(Files {
            ca: settings.ca.clone(),
            cert_and_key: Some((settings.cert.clone(), settings.key.clone())),
            node: Some(config.node.0),
        })
        .map_err(|error| StartError::Config(format!("tls.{error}")))?;
        let key = &settings.key;
        if key
            .metadata()
            .is_ok_and(|it| it.permissions().mode() & 0o004 != 0)
        {
            tracing::warn!(target: LOG, ?key, "tls.key is readable by all users");
        }
        if settings.mode != TlsMode::Allow {
            let tls = tls.clone();
            host.connector =
                Arc::new(move |endpoint, node| tls.channel(endpoint, node.map(|it| it.0)));
        }
        Ok(Transport(Some(Arc::new(Secured {
            mode: settings.mode,
            refusals: Mutex::default(),
            metrics: TlsMetrics::new(tls.clone()),
            _reload: AbortOnDropHandle::new(tokio::spawn(tls.clone().follow(|| ()))),
            tls,
        }))))
    }

    /// Has the files read at once, if TLS is on.
    pub fn reload_now(&self) {
        if let Some(secured) = &self.0 {
            secured.tls.reload_now();
        }
    }

    /// The certificates in force, if TLS is on.
    pub fn certificates(&self) -> Option<Tls> {
        self.0.as_ref().map(|secured| secured.tls.clone())
    }

    /// The metrics of TLS, if it is on.
    pub fn collector(&self) -> Option<Box<dyn Collector>> {
        Some(Box::new(self.0.as_ref()?.metrics.clone()))
    }

    /// The connections of a port, each with the verdict that [`PresentLayer`] enforces.
    pub fn secure(
        &self,
        port: Port,
        connections: impl Connections,
    ) -> BoxStream<'static, io::Result<Stream<Accepted>>> {
        let secured = self.0.clone();
        let secure = move |io| {
            let from = address_of(&io).map(|it| it.ip());
            let Some(secured) = &secured else {
                return Stream::new(Established::new(io), (Ok(Presented::Plain), from));
            };
            let accepted = secured.clone().accept(port, io);
            Stream::after(accepted.map_ok(move |(io, verdict)| (io, (verdict, from))))
        };
        connections.map_ok(secure).boxed()
    }
}

impl Secured {
    async fn accept(
        self: Arc<Self>,
        port: Port,
        io: impl AsyncRead + AsyncWrite + Connected + Send + Unpin + 'static,
    ) -> io::Result<(Established, Verdict)> {
        let from = address_of(&io).map(tracing::field::display);
        let protocols = match port {
            Port::Client => Protocols::AnyHttp,
            Port::Peer => Protocols::Http2,
        };
        let accepted = self.tls.accept_for(protocols, io).await;
        let (mut connection, caller) = accepted.inspect_err(|error| {
            self.metrics.count(port, None);
            // Not for probes that only connect.
            if error.kind() == io::ErrorKind::InvalidData
                && let Some(missed) = self.log_due()
            {
                tracing::warn!(target: LOG, port = port.name(), from, %error, missed, "a TLS handshake failed");
            }
        })?;
        let verdict = port.judge(caller, self.mode);
        self.metrics.count(port, Some(&verdict));
        if let Err(why) = &verdict {
            if let Some(missed) = self.log_due() {
                let claims = connection.claimed().map(tracing::field::display);
                tracing::warn!(target: LOG, port = port.name(), from, claims, %why, missed, "a caller was refused");
            }
            if port == Port::Peer {
                connection = connection.until(tokio::time::sleep(REFUSED_PEER_FOR));
            }
        }
        let verdict = verdict.map_err(|why| self.metrics.refused(port, why));
        Ok((connection, verdict))
    }

    fn log_due(&self) -> Option<u64> {
        self.refusals.lock().ok()?.due()
    }
}

/// The caller's address, if the connection is over TCP.
fn address_of(io: &impl Connected) -> Option<SocketAddr> {
    let info: &dyn Any = &io.connect_info();
    info.downcast_ref::<TcpConnectInfo>()?.remote_addr
}
