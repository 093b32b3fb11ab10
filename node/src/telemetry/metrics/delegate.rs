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
    pub(crate) prepaid: NodePrepaidMetrics,
}

/// The metrics of the calls that this node starts on prepaid grants.
#[derive(Clone, Debug, Default)]
pub(crate) struct NodePrepaidMetrics {
    pub(crate) calls: Counter,
    pub(crate) grants: Counter,
    pub(crate) keys: Gauge,
    pub(crate) running: Gauge,
    pub(crate) unreleased: Counter,
    pub(crate) passed_on: Counter,
    pub(crate) lost_steps: Counter,
}

impl NodePrepaidMetrics {
    fn register(&self, registry: &mut Registry) {
        registry.register(
            "http_prepaid_calls",
            "Calls of the HTTP API and of proxies that this node started on prepaid grants",
            self.calls.clone(),
        );
        registry.register(
            "http_prepaid_grants",
            "Prepaid grants that this node took for such calls",
            self.grants.clone(),
        );
        registry.register(
            "http_prepaid_keys",
            "Kinds of call that are frequent enough for this node to ask for prepaid grants",
            self.keys.clone(),
        );
        registry.register(
            "http_prepaid_running",
            "Prepaid calls of this node that are not yet released",
            self.running.clone(),
        );
        registry.register(
            "http_prepaid_unreleased",
            "Prepaid calls that this node ended at their estimate, because no release came in time",
            self.unreleased.clone(),
        );
        registry.register(
            "http_prepaid_passed_on",
            "Releases and extensions that this node passed on to the node that started their prepaid call",
            self.passed_on.clone(),
        );
        registry.register(
            "http_prepaid_reports_lost",
            "Reports on prepaid grants that this node gave up, which leaves their estimates charged",
            self.lost_steps.clone(),
        );
    }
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
        self.prepaid.register(registry);
    }
}
