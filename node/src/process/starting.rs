//! A node's process until the node serves: it answers probes and scrapes, and obeys a stop signal.
//!
//! That takes a thread, since reading the log blocks the node's own. The node takes the port over when it has started,
//! so that `/livez` then shows whether the thread that decides is alive.

use crate::limits::{START_ABANDONED_AFTER, START_PROBES_LINGER};
use crate::monitor::admin_port::{AdminConnections, scrape};
use crate::monitor::health::Readiness;
use crate::monitor::scrape::SpaceCollector;
use crate::process::exit::Exit;
use crate::process::systemd;
use crate::telemetry::metrics::Metrics;
use axum::Router;
use axum::http::{HeaderMap, HeaderValue, StatusCode, header};
use axum::response::Response;
use axum::routing::get;
use futures::future::{BoxFuture, Shared};
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric as _};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::gauge::ConstGauge;
use std::{fmt, io};
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use weir_raft::disk::Space;
use weir_raft::join_progress;

/// The released name of this module in log filters.
const LOG: &str = "weir_node::starting";

/// Resolves when the process is asked to stop.
type Stop = Shared<BoxFuture<'static, ()>>;

/// What a start is busy with, or waits for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Step {
    /// Waits for space.
    DiskFull,
    /// Reads snapshots and replays the log.
    Reading,
    /// Waits to be let into the cluster, for this reason.
    Joining(String),
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Step::DiskFull => Readiness::Disk("is full").fmt(f),
            Step::Reading => f.write_str("starting: reading the data directory"),
            Step::Joining(why) => write!(f, "starting: waiting to join; {why}"),
        }
    }
}

/// The current step. Clones share it.
#[derive(Clone, Debug)]
struct Progress(watch::Sender<Step>);

impl Progress {
    fn enter(&self, step: Step) {
        if self.0.send_replace(step.clone()) != step {
            systemd::report_status(&step.to_string());
        }
    }
}

impl Collector for Progress {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let step = match *self.0.borrow() {
            Step::DiskFull => "disk_full",
            Step::Reading => "reading",
            Step::Joining(_) => "joining",
        };
        let help = "1 while this node starts, by step; absent afterwards";
        let mut metric = encoder.encode_descriptor("starting", help, None, MetricType::Gauge)?;
        ConstGauge::new(1_i64).encode(metric.encode_family(&[("step", step)])?)
    }
}

/// A start that is under way. Dropping it ends its thread.
pub(crate) struct Starting {
    progress: Progress,
    space: Space,
    stop: Stop,
    ended: CancellationToken,
}

impl Starting {
    /// A start that is abandoned, with the process, if it lasts [`START_ABANDONED_AFTER`] beyond `stop`.
    pub(crate) fn new(stop: Stop) -> Starting {
        Starting {
            progress: Progress(watch::Sender::new(Step::Reading)),
            space: Space::default(),
            stop,
            ended: CancellationToken::new(),
        }
    }

    /// The measurements of the disk that scrapes show.
    pub(crate) fn space(&self) -> Space {
        self.space.clone()
    }

    /// Shows this step from now on.
    pub(crate) fn enter(&self, step: Step) {
        self.progress.enter(step);
    }

    /// Starts the thread, which answers on `admin` until the start has ended. Returns the same socket for the node, so that
    /// no probe is refused in between.
    #[expect(
        clippy::disallowed_methods,
        reason = "a thread of the process, not of a node"
    )]
    pub(crate) fn serve(&self, admin: TcpListener) -> io::Result<TcpListener> {
        let admin = admin.into_std()?;
        let metrics = Metrics::default();
        metrics.collect(Box::new(SpaceCollector(self.space())));
        metrics.collect(Box::new(self.progress.clone()));
        let (own, counters) = (admin.try_clone()?, metrics.port_metrics("admin"));
        let router = router(metrics, self.progress.clone());
        let (stop, ended) = (self.stop.clone(), self.ended.clone());
        let serve = async move {
            let own = TcpListener::from_std(own)?;
            let connections = AdminConnections::until(own, counters, ended.clone())?;
            tokio::spawn(axum::serve(connections, router).into_future());
            ended.run_until_cancelled(abandon_after(stop)).await;
            sleep(START_PROBES_LINGER).await;
            Ok(())
        };
        let thread = std::thread::Builder::new().name("starting".into());
        thread.spawn(move || {
            let mut runtime = tokio::runtime::Builder::new_current_thread();
            let served = runtime
                .enable_all()
                .build()
                .and_then(|it| it.block_on(serve));
            if let Err(error) = served {
                tracing::warn!(target: LOG, %error, "probes get no answer until the node has started");
            }
        })?;
        TcpListener::from_std(admin)
    }

    /// Runs the start of the node to its end, and shows what its join waits for.
    pub(crate) async fn follow<T>(self, start: impl Future<Output = T>) -> T {
        let progress = self.progress.clone();
        let show =
            move |why: Option<String>| progress.enter(why.map_or(Step::Reading, Step::Joining));
        join_progress::observe(start, show).await
    }
}

impl Drop for Starting {
    fn drop(&mut self) {
        self.ended.cancel();
    }
}

/// Ends the process some time after `stop`. The node has accepted nothing yet, and its files survive a crash at any point.
async fn abandon_after(stop: Stop) {
    stop.await;
    sleep(START_ABANDONED_AFTER).await;
    tracing::warn!(target: LOG, "stopped before the start was complete");
    std::process::exit(Exit::Success.code().into());
}

/// The paths of [`crate::monitor::admin_port::router`]: alive, and not ready.
fn router(metrics: Metrics, progress: Progress) -> Router {
    let metrics = move |headers: HeaderMap| std::future::ready(scrape(&metrics, &headers));
    let unready = move || {
        let why = format!("{}\n", *progress.0.borrow());
        std::future::ready((StatusCode::SERVICE_UNAVAILABLE, why))
    };
    Router::new()
        .route("/metrics", get(metrics))
        .route("/livez", get(async || "alive\n"))
        .route("/readyz", get(unready))
        .layer(axum::middleware::map_response(close))
}

/// A connection that was kept would stay with this thread after the start.
async fn close(mut response: Response) -> Response {
    let close = HeaderValue::from_static("close");
    response.headers_mut().insert(header::CONNECTION, close);
    response
}
