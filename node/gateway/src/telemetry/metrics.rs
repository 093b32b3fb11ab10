//! The metrics of a gateway.

use crate::limits::{MODEL_LABELS_MAX, REQUEST_SERIES_MAX, UNPROVEN_MODEL_LABELS_MAX};
use crate::refusal::Cause;
use crate::shared::{Shared, lock};
use prometheus_client::encoding::{EncodeLabelSet, text};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::Histogram;
use prometheus_client::metrics::info::Info;
use prometheus_client::registry::Registry;
use std::collections::HashSet;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Mutex, OnceLock};
use std::time::Duration;

/// The value of a label beyond its bound.
const OTHER: &str = "other";
/// The upper bounds of the histograms' buckets, in seconds: from an ask at a near leader to a long answer.
const BUCKETS: [f64; 15] = [
    0.001, 0.0025, 0.01, 0.025, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0, 30.0, 60.0, 120.0, 600.0,
];

static BUILD: OnceLock<(&str, &str)> = OnceLock::new();

/// Names the program in `weir_gateway_build_info`, for the gateways that start later. Only the first call has an effect.
pub fn set_build(version: &'static str, commit: &'static str) {
    BUILD.get_or_init(|| (version, commit));
}

/// Who has cut an answer short.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Breaker {
    Upstream,
    /// The caller has hung up, or has stopped reading.
    Caller,
    Gateway,
}

impl Breaker {
    /// Who is the cause if a caller's connection ends now.
    pub(crate) fn of_leaving(shared: &Shared) -> Breaker {
        match shared.stages.cut.is_cancelled() {
            true => Breaker::Gateway,
            false => Breaker::Caller,
        }
    }

    fn as_str(self) -> &'static str {
        match self {
            Breaker::Upstream => "upstream",
            Breaker::Caller => "caller",
            Breaker::Gateway => "gateway",
        }
    }

    /// The reason in the log and in the counter of requests.
    pub(crate) fn reason(self) -> &'static str {
        match self {
            Breaker::Upstream => "upstream_broke",
            Breaker::Caller => "caller_left",
            Breaker::Gateway => "gateway_stopped",
        }
    }
}

/// How an upstream has failed a try.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Failure {
    Unreachable,
    Key,
    Silent,
    /// It has answered with a status from 500.
    Error,
}

impl Failure {
    pub(crate) fn as_str(self) -> &'static str {
        match self {
            Failure::Unreachable => "unreachable",
            Failure::Key => "key",
            Failure::Silent => "silent",
            Failure::Error => "error",
        }
    }
}

/// A request that has ended. What was not known by then is empty.
#[derive(Clone, Copy, Default)]
pub(super) struct Ended<'a> {
    pub(super) route: &'a str,
    pub(super) upstream: &'a str,
    pub(super) model: &'a str,
    pub(super) tenant: &'a str,
    pub(super) key: &'a str,
    pub(super) status: u16,
    pub(super) reason: &'static str,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct RequestLabels {
    route: String,
    upstream: String,
    model: String,
    tenant: String,
    key: String,
    status: u16,
    reason: &'static str,
}

type Labels<const N: usize> = [(&'static str, String); N];

/// The gauges and counters that are read from elsewhere at each scrape.
#[derive(Default)]
struct Read {
    waiting: Gauge,
    body_bytes: Gauge,
    body_bytes_max: Gauge,
    ready: Gauge,
    lost_releases: Counter,
}

pub(crate) struct Metrics {
    registry: Registry,
    requests: Family<RequestLabels, Counter>,
    /// How often a request has found no series of its own.
    request_series: AtomicUsize,
    /// The models that have series of their own.
    models: Mutex<HashSet<String>>,
    waits: Family<Labels<1>, Histogram>,
    upstream_times: Family<Labels<1>, Histogram>,
    broken: Family<[(&'static str, &'static str); 1], Counter>,
    failures: Family<Labels<2>, Counter>,
    read: Read,
    pub(crate) running: Gauge,
    pub(crate) connections: Gauge,
    pub(crate) shed: Counter,
    pub(crate) ungated: Counter,
    pub(crate) reload_ok: Gauge,
}

impl Metrics {
    pub(crate) fn new() -> Metrics {
        let histogram: fn() -> Histogram = || Histogram::new(BUCKETS);
        let mut metrics = Metrics {
            registry: Registry::with_prefix("weir_gateway"),
            requests: Family::default(),
            request_series: AtomicUsize::new(0),
            models: Mutex::default(),
            waits: Family::new_with_constructor(histogram),
            upstream_times: Family::new_with_constructor(histogram),
            broken: Family::default(),
            failures: Family::default(),
            read: Read::default(),
            running: Gauge::default(),
            connections: Gauge::default(),
            shed: Counter::default(),
            ungated: Counter::default(),
            reload_ok: Gauge::default(),
        };
        metrics.reload_ok.set(1);
        // An alert sees the first increase only of a series that has existed before.
        for by in [Breaker::Upstream, Breaker::Caller, Breaker::Gateway] {
            metrics.broken.get_or_create_owned(&[("by", by.as_str())]);
        }
        metrics.register_calls();
        metrics.register_process();
        metrics
    }

    fn register_calls(&mut self) {
        let registry = &mut self.registry;
        let help = "Requests that have ended. The reason is empty unless the gateway refused the request, or its answer was cut short";
        registry.register("requests", help, self.requests.clone());
        let help = "How long calls have waited for their admission, over all their tries";
        registry.register("wait_seconds", help, self.waits.clone());
        let help = "The time from sending a try to the head of its answer";
        registry.register("upstream_seconds", help, self.upstream_times.clone());
        let help = "Calls that are being read, or wait for their admission";
        registry.register("waiting_calls", help, self.read.waiting.clone());
        let help = "Calls that have been sent, and whose answers have not ended";
        registry.register("running_calls", help, self.running.clone());
        let help = "Answers that were cut short, by the upstream, the caller or the gateway";
        registry.register("broken_streams", help, self.broken.clone());
        let help = "Tries whose upstream was unreachable, has refused the gateway's key, was silent for too long, or has answered with 5xx";
        registry.register("upstream_failures", help, self.failures.clone());
        let help = "Tries that were sent without a decision, because the cluster did not answer";
        registry.register("ungated_calls", help, self.ungated.clone());
        let help = "Calls whose end never reached the cluster, so that they are billed at their estimate or not at all";
        registry.register("lost_releases", help, self.read.lost_releases.clone());
    }

    fn register_process(&mut self) {
        let registry = &mut self.registry;
        registry.register(
            "connections",
            "Open connections of callers",
            self.connections.clone(),
        );
        let help = "Bytes of the requests' bodies that are held";
        registry.register("body_bytes", help, self.read.body_bytes.clone());
        let help = "The bound on the bytes of all bodies";
        registry.register("body_bytes_max", help, self.read.body_bytes_max.clone());
        let help = "Requests that were refused because the gateway was short of processor time";
        registry.register("shed", help, self.shed.clone());
        let help = "1 once the cluster has answered, and 0 again while the gateway drains";
        registry.register("ready", help, self.read.ready.clone());
        let help = "0 if the last reload has failed, so that an earlier configuration is in force";
        registry.register("config_reload_ok", help, self.reload_ok.clone());
        let (version, commit) = BUILD
            .get()
            .copied()
            .unwrap_or((env!("CARGO_PKG_VERSION"), "unknown"));
        let build = Info::new([("version", version), ("commit", commit)]);
        registry.register("build", "Version of this program", build);
    }

    pub(super) fn count_request(&self, ended: &Ended<'_>) {
        let has_series = self.admits_model(ended.model, (200..300).contains(&ended.status));
        let mut labels = RequestLabels {
            route: escaped(ended.route),
            upstream: escaped(ended.upstream),
            model: escaped(if has_series { ended.model } else { OTHER }),
            tenant: escaped(ended.tenant),
            key: escaped(ended.key),
            status: ended.status,
            reason: ended.reason,
        };
        if self.requests.get(&labels).map(|it| it.inc()).is_some() {
            return;
        }
        if self.request_series.fetch_add(1, Ordering::Relaxed) >= REQUEST_SERIES_MAX {
            for label in [&mut labels.model, &mut labels.tenant, &mut labels.key] {
                OTHER.clone_into(label);
            }
        }
        self.requests.get_or_create(&labels).inc();
    }

    fn admits_model(&self, model: &str, has_succeeded: bool) -> bool {
        let mut models = lock(&self.models);
        let most = if has_succeeded {
            MODEL_LABELS_MAX
        } else {
            UNPROVEN_MODEL_LABELS_MAX
        };
        model.is_empty()
            || models.contains(model)
            || (models.len() < most && models.insert(model.to_owned()))
    }

    /// Counts a request that is refused before its head is whole.
    pub(crate) fn count_unrouted(&self, cause: Cause) {
        self.count_request(&Ended {
            status: cause.status().as_u16(),
            reason: cause.as_str(),
            ..Ended::default()
        });
    }

    pub(super) fn observe_wait(&self, route: &str, waited: Duration) {
        (self.waits.get_or_create(&[("route", escaped(route))])).observe(waited.as_secs_f64());
    }

    pub(crate) fn observe_upstream(&self, upstream: &str, time: Duration) {
        let labels = [("upstream", escaped(upstream))];
        (self.upstream_times.get_or_create(&labels)).observe(time.as_secs_f64());
    }

    pub(crate) fn count_broken(&self, by: Breaker) {
        self.broken.get_or_create(&[("by", by.as_str())]).inc();
    }

    pub(crate) fn count_failure(&self, upstream: &str, failure: Failure) {
        self.failures_of(upstream, failure).inc();
    }

    fn failures_of(&self, upstream: &str, failure: Failure) -> Counter {
        let labels = [
            ("upstream", escaped(upstream)),
            ("kind", failure.as_str().to_owned()),
        ];
        self.failures.get_or_create_owned(&labels)
    }

    /// All metrics as OpenMetrics. Only one thread may call it.
    pub(crate) fn encode(&self, shared: &Shared) -> String {
        let (config, held, stats) = (shared.config(), shared.room.held(), shared.client.stats());
        let number = |count: usize| i64::try_from(count).unwrap_or(i64::MAX);
        let read = &self.read;
        read.waiting.set(number(held.waiting));
        read.body_bytes.set(number(held.bytes));
        read.body_bytes_max.set(number(config.bounds.bodies_max));
        read.ready.set(shared.stages.is_ready().into());
        let lost = stats.releases_lost + stats.reports_lost;
        (read.lost_releases).inc_by(lost.saturating_sub(read.lost_releases.get()));
        for upstream in config.routes.iter().flat_map(|it| &it.upstreams) {
            for failure in [
                Failure::Unreachable,
                Failure::Key,
                Failure::Silent,
                Failure::Error,
            ] {
                self.failures_of(&upstream.name, failure);
            }
        }
        self.text()
    }

    fn text(&self) -> String {
        let mut encoded = String::new();
        // Writing to a string cannot fail.
        let _written = text::encode(&mut encoded, &self.registry);
        encoded
    }
}

/// A label's value as the format wants it. The library escapes nothing.
fn escaped(name: &str) -> String {
    let mut value = String::with_capacity(name.len());
    for character in name.chars() {
        match character {
            '\\' | '"' => value.extend(['\\', character]),
            _ if character.is_control() => value.push('_'),
            _ => value.push(character),
        }
    }
    value
}

#[cfg(test)]
mod tests {
    use super::*;

    fn count(metrics: &Metrics, model: &str, tenant: &str, status: u16) {
        metrics.count_request(&Ended {
            model,
            tenant,
            status,
            ..Ended::default()
        });
    }

    #[test]
    fn names_stay_text() {
        let metrics = Metrics::new();
        count(&metrics, "a\"} 9\nb\\", "", 200);
        let text = metrics.text();
        assert!(text.contains(r#"model="a\"} 9_b\\",tenant="""#), "{text}");
    }

    #[test]
    fn series_are_bounded_and_no_request_goes_uncounted() {
        let (metrics, each) = (Metrics::new(), REQUEST_SERIES_MAX + 10);
        (0..each).for_each(|it| count(&metrics, &it.to_string(), "a", 404));
        count(&metrics, "real", "a", 200);
        (1..each).for_each(|it| count(&metrics, "real", &it.to_string(), 200));
        let text = metrics.text();
        assert!(text.contains(r#"model="real",tenant="a""#));
        let series = text
            .lines()
            .filter(|it| it.starts_with("weir_gateway_requests_total"));
        let counts = Vec::from_iter(
            series.map(|it| it.rsplit(' ').next().unwrap().parse::<usize>().unwrap()),
        );
        assert_eq!(
            (counts.len(), counts.iter().sum()),
            (REQUEST_SERIES_MAX + 1, 2 * each)
        );
    }
}
