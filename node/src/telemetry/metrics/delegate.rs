//! Metrics of the work that a node does for the callers of its HTTP API and for proxies.

use super::ProxyMetrics;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

#[derive(Clone, Debug, Default)]
pub(crate) struct DelegateMetrics {
    pub(crate) long_polls: Gauge,
    pub(crate) ungated: Counter,
    pub(crate) unreported: Gauge,
    pub(crate) lost_reports: Counter,
    pub(crate) proxies: ProxyMetrics,
}

impl DelegateMetrics {
    pub(super) fn register(&self, registry: &mut Registry) {
        registry.register(
            "long_polls",
            "Requests that may wait on this node for their call's turn",
            self.long_polls.clone(),
        );
        registry.register(
            "ungated_calls",
            "Calls that this node let through without a decision",
            self.ungated.clone(),
        );
        registry.register(
            "ungated_calls_unreported",
            "Ungated calls that wait to be reported",
            self.unreported.clone(),
        );
        registry.register(
            "ungated_calls_lost",
            "Ungated calls that were never charged",
            self.lost_reports.clone(),
        );
        self.proxies.register(registry);
    }
}
