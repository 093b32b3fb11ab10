//! The life of a gateway's process: its log, its signals, and what it tells systemd.

use super::{Failure, off_thread};
use futures::StreamExt as _;
use futures::stream::BoxStream;
use std::convert::Infallible;
use std::future::pending;
use std::path::PathBuf;
use weir_gateway::Gateway;
use weir_gateway::config::Config;
use weir_node::build_info::{COMMIT, VERSION};
use weir_node::metrics::SpanMetrics;
use weir_node::otlp::{Exporter, Service};
use weir_node::signals::{self, Stop};
use weir_node::{file_arg, systemd, trace};

/// The name of this command in log filters.
pub(super) const LOG: &str = "weir_gateway::command";

/// Where the configuration comes from.
#[derive(Clone)]
pub(super) struct Source {
    pub(super) file: PathBuf,
    /// The flag `--insecure`.
    pub(super) insecure: bool,
}

impl Source {
    pub(super) async fn load(&self) -> Result<Config, Failure> {
        let Source { file, insecure } = self.clone();
        off_thread(move || Config::load(&file, insecure).map_err(Failure::usage)).await
    }

    async fn load_again(&self) -> Result<Config, Failure> {
        let file = self.file.clone();
        if off_thread(move || Ok(file_arg::is_read_once(&file))).await? {
            return Err(Failure::usage("a pipe can be read only once"));
        }
        self.load().await
    }
}

/// The signals that have arrived, and have not been obeyed yet.
pub(super) struct Signals {
    stops: BoxStream<'static, Stop>,
    hangups: BoxStream<'static, ()>,
}

impl Signals {
    /// Installs the handlers. Until then, each of the signals kills the process.
    pub(super) fn install() -> Signals {
        tokio::spawn(signals::ignore_user_signals());
        Signals {
            stops: signals::stops().boxed(),
            hangups: signals::hangups().boxed(),
        }
    }

    /// The result of a step of the start, or `None` if a stop signal comes first.
    pub(super) async fn unless_stopped<T>(&mut self, step: impl Future<Output = T>) -> Option<T> {
        tokio::select! {
            biased;
            _ = self.stops.next() => None,
            done = step => Some(done),
        }
    }
}

/// Runs a gateway for a cluster that others run.
pub(super) async fn run(source: &Source, mut signals: Signals) -> Result<(), Failure> {
    let Some(config) = signals.unless_stopped(source.load()).await.transpose()? else {
        return Ok(());
    };
    let exporter = start_tracing(&config).await;
    for (name, _) in std::env::vars_os() {
        if name.as_encoded_bytes().starts_with(b"WEIR__") {
            tracing::warn!(target: LOG, variable = ?name, "a node's variable is ignored: a gateway has its settings in its file");
        }
    }
    let gateway = start(config).await?;
    let served = serve(gateway, source, &mut signals, pending()).await;
    finish_tracing(exporter).await;
    served
}

/// Starts the log, and the export of spans if it is configured and possible: a gateway is of use without it.
pub(super) async fn start_tracing(config: &Config) -> Option<Exporter> {
    let service = Service {
        name: "weir-gateway",
        namespace: None,
        // Gateways have no ids, and those of a Deployment all listen on the same address.
        instance: format!("{:032x}", rand::random::<u128>()),
    };
    let started = match &config.otel.otlp_endpoint {
        Some(endpoint) => Some(Exporter::start(endpoint, service, SpanMetrics::default()).await),
        None => None,
    };
    let exporter = started.as_ref().and_then(|it| it.as_ref().ok());
    trace::init(&config.log, exporter);
    warn_of(config);
    started?
        .inspect_err(
            |error| tracing::warn!(target: LOG, %error, "the gateway runs without exporting spans"),
        )
        .ok()
}

/// Sends the last spans and log lines.
pub(super) async fn finish_tracing(exporter: Option<Exporter>) {
    if let Some(exporter) = exporter {
        exporter.close().await;
    }
    tracing::info!(target: LOG, "stopped");
    trace::flush();
}

fn warn_of(config: &Config) {
    for warning in &config.warnings {
        tracing::warn!(target: LOG, "{warning}");
    }
}

/// Raises the limit of file descriptors, binds the ports, and begins to serve.
pub(super) async fn start(config: Config) -> Result<Gateway, Failure> {
    weir_gateway::set_build(VERSION, COMMIT);
    weir_gateway::link_spans(weir_node::traceparent::link);
    let gateway = Gateway::start(super::check::without_strangers(config).await).await?;
    tracing::info!(
        target: LOG,
        listen = %gateway.addr(),
        admin = gateway.admin_addr().map(tracing::field::display),
        version = VERSION,
        commit = COMMIT,
        "gateway started"
    );
    Ok(gateway)
}

/// Serves until a stop signal, or until something that the gateway needs has `failed`, and then drains.
pub(super) async fn serve(
    gateway: Gateway,
    source: &Source,
    signals: &mut Signals,
    failed: impl Future<Output = Failure>,
) -> Result<(), Failure> {
    let Signals { stops, hangups } = signals;
    // As with a node, the start does not wait for the cluster: whoever starts services in turn could wait for ever.
    systemd::report_ready();
    let reloads = async {
        while hangups.next().await.is_some() {
            systemd::report_reloading();
            reload(&gateway, source).await;
            systemd::report_ready();
        }
        pending::<Infallible>().await
    };
    let status = async {
        systemd::report_status("waiting for the cluster");
        gateway.ready().await;
        systemd::report_status("serving");
        pending::<Infallible>().await
    };
    let stopped = tokio::select! {
        biased;
        stop = stops.next() => Ok(stop),
        failure = failed => Err(failure),
        never = reloads => match never {},
        never = status => match never {},
        never = systemd::feed_watchdog() => match never {},
    };
    // Only a supervisor's signal may have a load balancer behind it, which needs time to notice.
    if !matches!(stopped, Ok(Some(Stop::Terminate))) {
        gateway.skip_drain_after();
    }
    // What has failed is the gateway's own node, which nothing starts again.
    if stopped.is_err() {
        gateway.skip_deliveries();
    }
    tracing::info!(target: LOG, "draining: running calls may end, unless a second signal stops them");
    let hurry = async {
        stops.next().await;
        tracing::warn!(target: LOG, "a second signal: running calls are aborted");
    };
    tokio::select! {
        biased;
        never = systemd::report_draining() => match never {},
        never = systemd::feed_watchdog() => match never {},
        () = gateway.drain_until(hurry) => {}
    }
    stopped.map(drop)
}

/// Puts the file in force, or says why it is wrong.
async fn reload(gateway: &Gateway, source: &Source) {
    let config = match source.load_again().await {
        Ok(config) => config,
        Err(Failure { message, .. }) => {
            gateway.reload_failed();
            tracing::error!(
                target: LOG,
                error = message,
                "configuration not reloaded; the earlier one stays in force"
            );
            return;
        }
    };
    trace::set_filter(&config.log);
    warn_of(&config);
    let keys = gateway.reload(config).join(", ");
    if !keys.is_empty() {
        tracing::warn!(target: LOG, keys, "these keys have changed, and take effect only after a restart");
    }
    tracing::info!(target: LOG, "configuration reloaded");
}
