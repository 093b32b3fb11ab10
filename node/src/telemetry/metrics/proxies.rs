//! Metrics of the requests of proxies.

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::histogram::Histogram;
use prometheus_client::registry::{Registry, Unit};
use std::time::Duration;

/// Upper bounds in seconds. They are close together below Envoy's default timeout.
const ANSWER_BUCKETS: [f64; 16] = [
    0.0005, 0.001, 0.002, 0.003, 0.004, 0.006, 0.008, 0.01, 0.0125, 0.015, 0.02, 0.05, 0.1, 0.5,
    2.0, 10.0,
];

/// How a proxy asks.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Protocol {
    Envoy,
    Check,
}

/// What becomes of a proxy's request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ProxyOutcome {
    Admitted,
    /// Refused by a limit.
    Limited,
    /// Refused for its content or its credential.
    Invalid,
    /// Refused because there was no decision in time.
    Undecided,
    /// The request told the end of a call that had a grant.
    Released,
    /// The request told the end of a call that was sent without a grant.
    Reported,
}

#[derive(Clone, Debug)]
pub(crate) struct ProxyMetrics {
    requests: Family<[(&'static str, &'static str); 2], Counter>,
    envoy_answer: Histogram,
}

impl Default for ProxyMetrics {
    fn default() -> ProxyMetrics {
        ProxyMetrics {
            requests: Family::default(),
            envoy_answer: Histogram::new(ANSWER_BUCKETS),
        }
    }
}

impl ProxyMetrics {
    pub(super) fn register(&self, registry: &mut Registry) {
        registry.register(
            "proxy_requests",
            "Requests of proxies, by protocol and outcome",
            self.requests.clone(),
        );
        registry.register_with_unit(
            "envoy_answer",
            "Time until Envoy was told whether to send a call, with the call's wait",
            Unit::Seconds,
            self.envoy_answer.clone(),
        );
    }

    pub(crate) fn count(&self, protocol: Protocol, outcome: ProxyOutcome) {
        let protocol = match protocol {
            Protocol::Envoy => "envoy",
            Protocol::Check => "check",
        };
        let outcome = match outcome {
            ProxyOutcome::Admitted => "admitted",
            ProxyOutcome::Limited => "limited",
            ProxyOutcome::Invalid => "invalid",
            ProxyOutcome::Undecided => "undecided",
            ProxyOutcome::Released => "released",
            ProxyOutcome::Reported => "reported",
        };
        let labels = [("protocol", protocol), ("outcome", outcome)];
        self.requests.get_or_create(&labels).inc();
    }

    pub(crate) fn answered_envoy(&self, took: Duration) {
        self.envoy_answer.observe(took.as_secs_f64());
    }
}
