//! Metrics of the span export.

use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::registry::Registry;

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct Labels {
    outcome: &'static str,
}

/// Metrics of the span export. Cheap to clone; clones share their counts.
#[derive(Clone, Debug)]
pub struct SpanMetrics {
    exported: Counter,
    failed: Counter,
    dropped: Counter,
    all: Family<Labels, Counter>,
}

impl Default for SpanMetrics {
    fn default() -> SpanMetrics {
        let all = Family::<Labels, Counter>::default();
        let of = |outcome| all.get_or_create_owned(&Labels { outcome });
        SpanMetrics {
            exported: of("exported"),
            failed: of("failed"),
            dropped: of("dropped"),
            all,
        }
    }
}

impl SpanMetrics {
    pub(super) fn register(&self, registry: &mut Registry) {
        registry.register(
            "otlp_spans",
            "Spans for the OTLP collector, by outcome: exported, failed, or dropped because the queue was full",
            self.all.clone(),
        );
    }

    /// Counts spans that the collector accepted.
    pub fn exported(&self, spans: u64) {
        self.exported.inc_by(spans);
    }

    /// Counts spans whose export failed.
    pub fn failed(&self, spans: u64) {
        self.failed.inc_by(spans);
    }

    /// Counts a span that did not fit into the queue.
    pub fn dropped(&self) {
        self.dropped.inc();
    }

    /// The numbers of exported, failed and dropped spans.
    #[cfg(test)]
    pub(crate) fn counts(&self) -> [u64; 3] {
        [&self.exported, &self.failed, &self.dropped].map(Counter::get)
    }
}
