//! Metrics and probes over HTTP.

use super::health::Readiness;
use crate::telemetry::metrics::Metrics;
use axum::Router;
use axum::extract::State;
use axum::http::{HeaderMap, HeaderValue, StatusCode, Uri, header};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use axum::serve::Listener;
use futures::StreamExt;
use futures::stream::BoxStream;
use std::io;
use std::net::SocketAddr;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use weir_net::limits::ADMIN_CONNECTIONS_MAX;
use weir_net::listen::{Connection, Incoming, tcp};
use weir_net::metrics::PortMetrics;
use weir_raft::Groups;
use weir_raft::host::Threads;

/// The media type of [`Metrics::render`].
const OPEN_METRICS: HeaderValue =
    HeaderValue::from_static("application/openmetrics-text; version=1.0.0; charset=utf-8");

/// The media type of [`Metrics::render_classic`].
const CLASSIC: HeaderValue = HeaderValue::from_static("text/plain; version=0.0.4; charset=utf-8");

/// Connections of the admin port, limited like all others. None counts as used here, so a new one evicts the oldest.
pub(crate) struct AdminConnections {
    incoming: Incoming<BoxStream<'static, io::Result<TcpStream>>, TcpStream>,
    address: SocketAddr,
}

impl AdminConnections {
    /// Accepts connections from `listener`; cancelling `cut` closes them.
    pub(crate) fn new(
        listener: TcpListener,
        port_metrics: PortMetrics,
        cut: CancellationToken,
    ) -> io::Result<Self> {
        let address = listener.local_addr()?;
        Ok(Self {
            incoming: Incoming::new(tcp(listener), ADMIN_CONNECTIONS_MAX, port_metrics, cut),
            address,
        })
    }

    /// Accepts connections from `listener` until `enough` is cancelled. Those that are open then stay so.
    pub(crate) fn until(
        listener: TcpListener,
        port_metrics: PortMetrics,
        enough: CancellationToken,
    ) -> io::Result<Self> {
        let (address, never) = (listener.local_addr()?, CancellationToken::new());
        let accepted = tcp(listener).take_until(enough.cancelled_owned()).boxed();
        Ok(Self {
            incoming: Incoming::new(accepted, ADMIN_CONNECTIONS_MAX, port_metrics, never),
            address,
        })
    }
}

impl Listener for AdminConnections {
    type Io = Connection<TcpStream>;
    type Addr = SocketAddr;

    async fn accept(&mut self) -> (Self::Io, SocketAddr) {
        loop {
            match self.incoming.next().await {
                Some(Ok(connection)) => return (connection, self.address),
                // Accept errors are temporary and already logged.
                Some(Err(_)) => {}
                None => return std::future::pending().await,
            }
        }
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        Ok(self.address)
    }
}

#[derive(Clone)]
struct Parts {
    metrics: Metrics,
    readiness: watch::Receiver<Readiness>,
    shards: u32,
    threads: Threads,
}

/// `/metrics` for Prometheus; `/livez`: no thread that serves hangs; `/readyz`: every shard has a known leader;
/// `/readyz?shards=any`: one of the cluster's shards has.
pub(crate) fn router(
    metrics: Metrics,
    readiness: watch::Receiver<Readiness>,
    groups: &Groups,
) -> Router {
    Router::new()
        .route("/metrics", get(serve_metrics))
        .route("/livez", get(serve_liveness))
        .route("/readyz", get(serve_readiness))
        .with_state(Parts {
            metrics,
            readiness,
            shards: groups.identity().shards,
            threads: groups.host().threads.clone(),
        })
}

async fn serve_liveness(State(parts): State<Parts>) -> &'static str {
    parts.threads.roll_call().await;
    "alive\n"
}

async fn serve_metrics(State(parts): State<Parts>, headers: HeaderMap) -> Response {
    scrape(&parts.metrics, &headers)
}

/// Answers with OpenMetrics to clients that accept it, such as Prometheus.
pub(crate) fn scrape(metrics: &Metrics, headers: &HeaderMap) -> Response {
    let accepts = headers.get_all(header::ACCEPT).iter();
    let mut accepts = accepts.filter_map(|accept| accept.to_str().ok());
    let open = accepts.any(|accept| accept.contains("application/openmetrics-text"));
    let (media, text) = if open {
        (OPEN_METRICS, metrics.render())
    } else {
        (CLASSIC, metrics.render_classic())
    };
    match text {
        Ok(text) => ([(header::CONTENT_TYPE, media)], text).into_response(),
        Err(error) => (StatusCode::INTERNAL_SERVER_ERROR, error.to_string()).into_response(),
    }
}

async fn serve_readiness(State(parts): State<Parts>, uri: Uri) -> Response {
    let readiness = parts.readiness.borrow().clone();
    // A query and not a path, so that the same probe works on releases that do not know it.
    let any = uri.query() == Some("shards=any") && readiness.serves_any(parts.shards);
    let status = if any || readiness == Readiness::Ready {
        StatusCode::OK
    } else {
        StatusCode::SERVICE_UNAVAILABLE
    };
    (status, format!("{readiness}\n")).into_response()
}
