//! Exports spans to an OTLP collector.
//!
//! Ending a span only puts it into a bounded queue. A separate thread sends batches, so that a slow or unreachable
//! collector causes dropped spans, which are counted, but no delay. OpenTelemetry's own batching drops spans without
//! telling, and blocks its caller at the end.

mod headers;
mod send;
#[cfg(test)]
mod tests;

use self::send::Sender;
use crate::limits::{OTLP_CLOSE_WITHIN, OTLP_EXPORT_WITHIN, OTLP_QUEUE_MAX};
use crate::telemetry::metrics::SpanMetrics;
use crate::telemetry::spans::RECEIVE;
use futures::future::BoxFuture;
use opentelemetry::trace::{SpanKind, TracerProvider};
use opentelemetry::{Context, KeyValue};
use opentelemetry_otlp::{RetryPolicy, SpanExporter, WithExportConfig, WithTonicConfig};
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::error::OTelSdkResult;
use opentelemetry_sdk::resource::{EnvResourceDetector, TelemetryResourceDetector};
use opentelemetry_sdk::trace::{SdkTracer, SdkTracerProvider, Span, SpanData, SpanProcessor};
use std::io;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

/// The released name of this module in log filters.
const LOG: &str = "weir_node::otlp";

/// Why spans cannot be exported.
#[derive(Debug, thiserror::Error)]
pub enum OtlpError {
    /// The export thread cannot be started.
    #[error("cannot start the thread for exporting spans: {0}")]
    Thread(#[from] io::Error),
    /// OpenTelemetry's environment variables contain invalid or unsupported values.
    #[error("cannot export spans: {0}")]
    Exporter(String),
}

/// The process that spans come from.
#[derive(Clone, Debug)]
pub struct Service {
    /// Its `service.name`.
    pub name: &'static str,
    /// Its `service.namespace`: the cluster's name, if the process knows it.
    pub namespace: Option<String>,
    /// Its `service.instance.id`.
    pub instance: String,
}

/// Sends the spans of this process to a collector. Dropping it discards queued spans.
#[derive(Debug)]
pub struct Exporter {
    provider: SdkTracerProvider,
    closing: CancellationToken,
    /// Resolves when the thread has sent everything.
    ended: oneshot::Receiver<()>,
}

impl Exporter {
    /// Starts exporting over gRPC to the collector at `endpoint`, `http://host:port`, and counts results in `metrics`.
    /// OpenTelemetry's variables determine resource, sampling, headers and limits. Does not wait for the collector.
    ///
    /// # Errors
    /// The thread cannot be started, or the variables are invalid or unsupported.
    // Boxed, or the caller's crate would compile the work for each span, and perhaps not optimize it.
    pub fn start(
        endpoint: &str,
        service: Service,
        metrics: SpanMetrics,
    ) -> BoxFuture<'_, Result<Exporter, OtlpError>> {
        Box::pin(Exporter::open(endpoint, service, metrics))
    }

    #[expect(
        clippy::disallowed_methods,
        reason = "spans are exported by the process, not by a node"
    )]
    async fn open(
        endpoint: &str,
        service: Service,
        metrics: SpanMetrics,
    ) -> Result<Exporter, OtlpError> {
        let (queue, spans) = queue(OTLP_QUEUE_MAX, metrics.clone());
        let closing = CancellationToken::new();
        let resource = resource(service);
        let provider = SdkTracerProvider::builder()
            .with_span_processor(queue)
            .with_resource(resource.clone())
            .build();
        let (started_sender, started) = oneshot::channel();
        let (ended_sender, ended) = oneshot::channel();
        let (endpoint, closing_token) = (endpoint.to_owned(), closing.clone());
        let export = async move {
            let exporter = match exporter(endpoint, &resource) {
                Ok(exporter) => exporter,
                Err(error) => return drop(started_sender.send(Err(OtlpError::Exporter(error)))),
            };
            if started_sender.send(Ok(())).is_ok() {
                Sender::new(spans, exporter, metrics, closing_token)
                    .run()
                    .await;
            }
        };
        std::thread::Builder::new()
            .name("otlp".into())
            .spawn(move || {
                let runtime = tokio::runtime::Builder::new_current_thread()
                    .enable_all()
                    .build();
                // Without a runtime `started_sender` is dropped, which `started` reports as an error.
                if let Ok(runtime) = runtime {
                    runtime.block_on(export);
                }
                // The receiver may be gone.
                let _sent = ended_sender.send(());
            })?;
        match started.await {
            Ok(result) => result?,
            Err(_) => return Err(io::Error::other("no async runtime").into()),
        }
        Ok(Exporter {
            provider,
            closing,
            ended,
        })
    }

    /// Creates the spans to be exported.
    pub(crate) fn tracer(&self) -> SdkTracer {
        self.provider.tracer("weir")
    }

    /// Sends queued spans and ends, within [`OTLP_CLOSE_WITHIN`].
    pub async fn close(self) {
        self.closing.cancel();
        if timeout(OTLP_CLOSE_WITHIN, self.ended).await.is_err() {
            tracing::warn!(target: LOG, "the last spans were not exported in time");
        }
    }
}

/// The client of the collector. Requires a tokio runtime.
fn exporter(endpoint: String, resource: &Resource) -> Result<SpanExporter, String> {
    let exporter = SpanExporter::builder()
        .with_tonic()
        .with_endpoint(endpoint)
        .with_timeout(OTLP_EXPORT_WITHIN)
        // No retries: a failing batch must not delay the next ones.
        .with_retry_policy(RetryPolicy::disabled())
        .with_metadata(headers::hidden(|name| std::env::var(name).ok()))
        .build();
    let mut exporter = exporter.map_err(|error| error.to_string())?;
    opentelemetry_sdk::trace::SpanExporter::set_resource(&mut exporter, resource);
    Ok(exporter)
}

/// Attributes that identify this process. OTEL_SERVICE_NAME and OTEL_RESOURCE_ATTRIBUTES take precedence.
fn resource(service: Service) -> Resource {
    let named = std::env::var("OTEL_SERVICE_NAME")
        .ok()
        .filter(|name| !name.trim().is_empty())
        .map(|name| KeyValue::new("service.name", name));
    Resource::builder_empty()
        .with_attributes([
            KeyValue::new("service.name", service.name),
            KeyValue::new("service.instance.id", service.instance),
            KeyValue::new("service.version", env!("CARGO_PKG_VERSION")),
        ])
        .with_attributes(
            service
                .namespace
                .map(|it| KeyValue::new("service.namespace", it)),
        )
        .with_detector(Box::new(TelemetryResourceDetector))
        .with_detector(Box::new(EnvResourceDetector::new()))
        .with_attributes(named)
        .build()
}

/// A bounded queue of spans, as its two ends.
fn queue(most: usize, metrics: SpanMetrics) -> (Queue, mpsc::Receiver<SpanData>) {
    let (spans, taken) = mpsc::channel(most);
    (Queue { spans, metrics }, taken)
}

/// Queues every sampled span when it ends.
#[derive(Debug)]
struct Queue {
    spans: mpsc::Sender<SpanData>,
    metrics: SpanMetrics,
}

impl SpanProcessor for Queue {
    fn on_start(&self, _: &mut Span, _: &Context) {}

    fn on_end(&self, mut span: SpanData) {
        if !span.span_context.is_sampled() {
            return;
        }
        if span.name == RECEIVE {
            // Tracing tools derive the service graph from this.
            span.span_kind = SpanKind::Server;
        }
        if self.spans.try_send(span).is_err() {
            self.metrics.dropped();
        }
    }

    fn force_flush(&self) -> OTelSdkResult {
        Ok(())
    }

    fn shutdown_with_timeout(&self, _: Duration) -> OTelSdkResult {
        Ok(())
    }
}
