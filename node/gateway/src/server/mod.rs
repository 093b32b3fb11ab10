//! The gateway's ports.
//!
//! The first thread accepts connections, within the same limits and with the same evictions as a node. It wraps each in a
//! `socket`, and hands it to the thread that has the fewest. There a `connection` serves HTTP/1.1 or hands over to `http2`,
//! and passes every request
//! but the `probes` on as a call. `watch` is how those three learn of each other, and `lag` tells when to shed. `upkeep` does
//! what is due every second.

mod connection;
mod http2;
mod lag;
mod probes;
mod socket;
mod upkeep;
mod watch;

pub(crate) use self::connection::OpenRequest;
pub(crate) use self::lag::Lag;
pub(crate) use self::upkeep::Certificate;
pub(crate) use self::watch::LazyTimer;

use self::connection::Port;
use self::socket::Socket;
use crate::config::Api;
use crate::limits::{BUSY_RETRY_AFTER, CUT_WITHIN};
use crate::refusal::{Cause, Refusal};
use crate::shared::Worker;
use crate::upstream::Stream;
use bytes::Bytes;
use futures::future::OptionFuture;
use futures::stream::BoxStream;
use futures::{StreamExt, TryStreamExt};
use http_body_util::Full;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use tokio::net::TcpListener;
use tokio::time::timeout;
use weir_client::Client;
use weir_net::limits::ADMIN_CONNECTIONS_MAX;
use weir_net::listen::{Incoming, movable_tcp};
use weir_net::metrics::ConnectionMetrics;

/// The open ports of a gateway.
pub(crate) enum Listeners {
    Tcp {
        callers: TcpListener,
        admin: Option<TcpListener>,
        /// Set if callers use TLS.
        certificate: Option<Arc<Certificate>>,
    },
    /// The connections of callers on another network than the machine's.
    Hosted(BoxStream<'static, io::Result<Box<dyn Stream>>>),
}

/// Runs the gateway from its `first` thread until it has stopped. The `workers` serve the callers.
pub(crate) async fn run(first: Arc<Worker>, workers: Vec<Arc<Worker>>, listeners: Listeners) {
    let (shared, stages) = (&first.shared, &first.shared.stages);
    let _stop = stages.stopped.clone().drop_guard();
    let (sockets, admin, files) = match listeners {
        Listeners::Tcp {
            callers,
            admin,
            certificate,
        } => {
            let files = upkeep::follow_files(shared, certificate.clone());
            let reports = callers
                .local_addr()
                .ok()
                .map(|it| crate::telemetry::keep_reporting(shared, it));
            let files = futures::future::join(files, OptionFuture::from(reports));
            let wrap =
                move |tcp| Socket::new(tcp, certificate.as_deref().map(Certificate::acceptor));
            (
                movable_tcp(callers).map_ok(wrap).boxed(),
                admin,
                Some(files),
            )
        }
        Listeners::Hosted(streams) => (streams.map_ok(Socket::hosted).boxed(), None, None),
    };
    let serve = async {
        let accept = accept_callers(&first, &workers, sockets);
        stages.closing.run_until_cancelled(accept).await;
        stages.cut.cancelled().await;
        shared.tasks.close();
        let _maybe_late = timeout(CUT_WITHIN, shared.tasks.wait()).await;
        let stats = shared.client.clone().shutdown().await;
        let calls = stats.releases_pending + stats.reports_pending;
        if calls > 0 {
            tracing::warn!(
                calls,
                at_estimates = stats.releases_pending,
                "the gateway stops before the cluster has heard how all calls ended"
            );
            log_unreported(&shared.client);
        }
    };
    let beside = async {
        tokio::join!(
            accept_operators(&first, admin),
            upkeep::connect(shared),
            upkeep::watch_level(shared),
            shared.keys.recheck_idle(),
            OptionFuture::from(files),
            std::future::pending::<()>(),
        );
    };
    tokio::select! {
        () = serve => {}
        () = beside => {}
    }
}

/// Logs what an operator needs to book each call that went out without a grant. The client's queue bounds their number.
fn log_unreported(client: &Client) {
    for (number, (call, maybe_booked)) in (1_u64..).zip(client.unreported()) {
        let response = call.response.unwrap_or_default();
        // The log leaves out lines that begin like many before them, so the number has to come first.
        tracing::warn!(
            number,
            target_name = call.target.as_str(),
            tenant = call.tenant.as_str(),
            model = call.labels.get("model").map(String::as_str),
            labels = ?call.labels,
            status = response.status,
            usage = response.usage.as_str(),
            token_headers = ?response.headers,
            actual = ?call.actual,
            estimate = ?call.cost,
            maybe_booked,
            "a call was not reported; book it with `weir ctl adjust --charge`"
        );
    }
}

async fn accept_callers(
    first: &Worker,
    workers: &[Arc<Worker>],
    sockets: BoxStream<'static, io::Result<Socket>>,
) {
    let (max, cut) = (
        first.shared.connections_max,
        first.shared.stages.cut.clone(),
    );
    let port_metrics = ConnectionMetrics::default().port_metrics("gateway");
    let mut incoming =
        Incoming::new(sockets, max, port_metrics, cut).for_clients(|| no_room().map(Full::new));
    while let Some(accepted) = incoming.next().await {
        let idlest = workers.iter().min_by_key(|it| it.connections.load(Relaxed));
        if let (Ok(accepted), Some(worker)) = (accepted, idlest) {
            let counted = Counted::new(worker.clone());
            worker.spawn(async move {
                connection::serve(accepted, &counted.0, Port::Callers).await;
                drop(counted);
            });
        }
    }
}

/// Serves the admin port, also while the gateway drains.
async fn accept_operators(first: &Arc<Worker>, listener: Option<TcpListener>) {
    let Some(listener) = listener else { return };
    let sockets = movable_tcp(listener).map_ok(|tcp| Socket::new(tcp, None));
    let port_metrics = ConnectionMetrics::default().port_metrics("admin");
    let stopped = first.shared.stages.stopped.clone();
    let mut incoming = Incoming::new(sockets, ADMIN_CONNECTIONS_MAX, port_metrics, stopped);
    while let Some(accepted) = incoming.next().await {
        if let Ok(accepted) = accepted {
            let first = first.clone();
            tokio::spawn(async move { connection::serve(accepted, &first, Port::Admin).await });
        }
    }
}

/// The answer on a connection for which there is no room. Its route is not known.
fn no_room() -> http::Response<Bytes> {
    let refusal = Refusal::new(Cause::Overloaded, "the gateway has too many connections");
    let refusal = refusal.retry_after(BUSY_RETRY_AFTER);
    refusal.response(Api::OpenAi)
}

/// Counts a connection for its thread until it is dropped.
struct Counted(Arc<Worker>);

impl Counted {
    fn new(worker: Arc<Worker>) -> Counted {
        worker.connections.fetch_add(1, Relaxed);
        worker.shared.metrics.connections.inc();
        Counted(worker)
    }
}

impl Drop for Counted {
    fn drop(&mut self) {
        self.0.connections.fetch_sub(1, Relaxed);
        self.0.shared.metrics.connections.dec();
    }
}
