//! Metrics of overload control.

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::{Registry, Unit};
use std::sync::atomic::AtomicU64;
use std::time::Duration;

/// The lag of a node, its asks in flight, and what it has shed.
#[derive(Clone, Debug)]
pub(crate) struct OverloadMetrics {
    lag: Gauge<f64, AtomicU64>,
    in_flight: Gauge,
    limit: Gauge,
    shed: Family<[(&'static str, &'static str); 2], Counter>,
    pub(crate) asks_shed: Counter,
    pub(crate) asks_shed_for_leader: Counter,
    pub(crate) reports_shed: Counter,
}

impl Default for OverloadMetrics {
    fn default() -> OverloadMetrics {
        let shed = Family::<_, Counter>::default();
        let of = |kind, cause| shed.get_or_create_owned(&[("kind", kind), ("cause", cause)]);
        OverloadMetrics {
            lag: Gauge::default(),
            in_flight: Gauge::default(),
            limit: Gauge::default(),
            asks_shed: of("ask", "processor"),
            asks_shed_for_leader: of("ask", "leader"),
            reports_shed: of("report", "processor"),
            shed,
        }
    }
}

impl OverloadMetrics {
    pub(super) fn register(&self, registry: &mut Registry) {
        registry.register_with_unit(
            "event_loop_lag",
            "How late the slowest event loop runs a task that is ready",
            Unit::Seconds,
            self.lag.clone(),
        );
        registry.register(
            "asks_in_flight",
            "Asks that were let in and are not yet answered",
            self.in_flight.clone(),
        );
        registry.register(
            "asks_in_flight_limit",
            "The limit on the asks in flight while the node is short of processor time, and otherwise 0",
            self.limit.clone(),
        );
        registry.register(
            "overload_refusals",
            "Asks and reports that were refused, because this node is short of processor time or the leader refuses them",
            self.shed.clone(),
        );
    }

    pub(crate) fn observed(&self, lag: Duration, in_flight: usize, limit: Option<usize>) {
        let number = |count: usize| i64::try_from(count).unwrap_or(i64::MAX);
        self.lag.set(lag.as_secs_f64());
        self.in_flight.set(number(in_flight));
        self.limit.set(limit.map_or(0, number));
    }
}
