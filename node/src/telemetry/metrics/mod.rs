//! Prometheus metrics that count events, with one file for each group.
//!
//! [`Metrics`] owns the registry, and hands each part of the node the handles that it updates. Names end in the base unit. A
//! series costs memory for as long as the process runs, so callers must not be able to create them: the tenant is never a
//! label, the sets of targets and priorities are bounded (`series`), and a dimension counts only if a policy has it
//! (`dimensions`). The output is OpenMetrics, or the `classic` text format for scrapers that do not ask for that.

mod batch;
mod bookings;
mod branch;
mod classic;
mod decisions;
mod delegate;
mod dimensions;
mod estimates;
mod overload;
mod prepaid;
mod proxies;
mod series;
mod sessions;
mod spans;

pub use self::batch::BatchMetrics;
pub(crate) use self::bookings::BookingMetrics;
pub(crate) use self::branch::BranchMetrics;
pub(crate) use self::delegate::DelegateMetrics;
pub use self::estimates::EstimateMetrics;
pub(crate) use self::estimates::Measured;
pub(crate) use self::overload::OverloadMetrics;
pub(crate) use self::prepaid::PrepaidMetrics;
pub(crate) use self::proxies::{Protocol, ProxyMetrics, ProxyOutcome};
pub(crate) use self::series::label_value;
pub use self::sessions::OpenSession;
pub use self::spans::SpanMetrics;

use self::decisions::DecisionMetrics;
use self::sessions::SessionMetrics;
use crate::build_info::{COMMIT, VERSION};
use prometheus_client::collector::Collector;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::info::Info;
use prometheus_client::registry::Registry;
use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use weir_admission::{AdmitOutcome, DimensionName, PriorityName, TargetName, Verdict};
use weir_history::HistoryMetrics;
use weir_net::metrics::{ConnectionMetrics, PortMetrics};
use weir_raft::host::ThreadPlan;

/// The metrics of one node. Cheap to clone; clones share their counts.
#[derive(Clone, Debug)]
pub struct Metrics {
    registry: Arc<Mutex<Registry>>,
    decisions: DecisionMetrics,
    estimates: EstimateMetrics,
    bookings: BookingMetrics,
    prepaid: PrepaidMetrics,
    batch: BatchMetrics,
    overload: OverloadMetrics,
    branch: BranchMetrics,
    connections: ConnectionMetrics,
    sessions: SessionMetrics,
    delegate: DelegateMetrics,
    history: HistoryMetrics,
    spans: SpanMetrics,
}

impl Default for Metrics {
    fn default() -> Metrics {
        Metrics::new(SpanMetrics::default())
    }
}

impl Metrics {
    /// Registers all metrics of a node. They start at zero, except those for spans, which belong to the process.
    pub fn new(spans: SpanMetrics) -> Metrics {
        let decisions = DecisionMetrics::default();
        let metrics = Metrics {
            registry: Arc::new(Mutex::new(Registry::with_prefix("weir"))),
            prepaid: PrepaidMetrics::new(decisions.clone()),
            decisions,
            estimates: EstimateMetrics::default(),
            bookings: BookingMetrics::default(),
            batch: BatchMetrics::default(),
            overload: OverloadMetrics::default(),
            branch: BranchMetrics::default(),
            connections: ConnectionMetrics::default(),
            sessions: SessionMetrics::default(),
            delegate: DelegateMetrics::default(),
            history: HistoryMetrics::default(),
            spans,
        };
        metrics.register();
        metrics
    }

    /// Adds the numbers of threads.
    pub(crate) fn with_threads(self, plan: ThreadPlan) -> Metrics {
        let threads = Family::<[(&str, &str); 1], Gauge>::default();
        for (role, count) in [("shards", plan.shards), ("clients", plan.clients)] {
            threads.get_or_create(&[("role", role)]).set(count as i64);
        }
        let help = "Threads that run shards, and threads that serve clients";
        self.registry().register("threads", help, threads);
        self
    }

    fn register(&self) {
        let mut registry = self.registry();
        registry.register(
            "build",
            "Version of this program",
            Info::new([("version", VERSION), ("commit", COMMIT)]),
        );
        self.decisions.register(&mut registry);
        self.estimates.register(&mut registry);
        self.bookings.register(&mut registry);
        self.prepaid.register(&mut registry);
        self.batch.register(&mut registry);
        self.overload.register(&mut registry);
        self.branch.register(&mut registry);
        self.connections.register(&mut registry);
        self.sessions.register(&mut registry);
        self.delegate.register(&mut registry);
        self.history.register(&mut registry);
        self.spans.register(&mut registry);
    }

    fn registry(&self) -> MutexGuard<'_, Registry> {
        self.registry.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Metrics of the usage history.
    pub fn history(&self) -> HistoryMetrics {
        self.history.clone()
    }

    /// Adds metrics that are computed at scrape time.
    pub fn collect(&self, collector: Box<dyn Collector>) {
        self.registry().register_collector(collector);
    }

    /// Metrics on the accuracy of estimates.
    pub fn estimates(&self) -> EstimateMetrics {
        self.estimates.clone()
    }

    /// Metrics of what ledgers book.
    pub(crate) fn bookings(&self) -> BookingMetrics {
        self.bookings.clone()
    }

    /// Metrics of prepaid grants.
    pub(crate) fn prepaid(&self) -> PrepaidMetrics {
        self.prepaid.clone()
    }

    /// Metrics for the connections of a port.
    pub fn port_metrics(&self, port: &'static str) -> PortMetrics {
        self.connections.port_metrics(port)
    }

    /// Metrics of batchers.
    pub fn batch(&self) -> BatchMetrics {
        self.batch.clone()
    }

    /// Metrics of overload control.
    pub(crate) fn overload(&self) -> OverloadMetrics {
        self.overload.clone()
    }

    /// Metrics of the branch.
    pub(crate) fn branch(&self) -> BranchMetrics {
        self.branch.clone()
    }

    /// Metrics of the requests of proxies.
    pub(crate) fn proxies(&self) -> &ProxyMetrics {
        &self.delegate.proxies
    }

    /// Metrics of long polls and ungated calls.
    pub(crate) fn delegate(&self) -> DelegateMetrics {
        self.delegate.clone()
    }

    /// Counts decisions, made this long after their asks arrived.
    pub fn decided<'a>(
        &self,
        decisions: impl IntoIterator<Item = (&'a TargetName, &'a PriorityName, &'a AdmitOutcome)>,
        after: Duration,
    ) {
        self.decisions.decided(decisions, after);
    }

    /// Counts a 429 for a granted call, by the dimension that the provider named. `dimensions` returns those of the
    /// target's policy, and is called only occasionally.
    pub fn throttled(
        &self,
        target: &TargetName,
        dimension: Option<&DimensionName>,
        dimensions: impl FnOnce() -> BTreeSet<DimensionName>,
    ) {
        self.decisions.throttled(target, dimension, dimensions);
    }

    /// Counts the provider's response to a granted call.
    pub fn responded(&self, target: &TargetName, verdict: Verdict) {
        self.decisions.responded(target, verdict);
    }

    /// Counts a call that was answered with an error.
    pub fn refused(&self, reason: &'static str) {
        self.decisions.refused(reason);
    }

    /// Counts a new session, which is open until the returned value is dropped.
    pub fn session(&self) -> OpenSession {
        self.sessions.open()
    }

    /// Counts a received frame with this many operations.
    pub fn session_frame(&self, operations: usize) {
        self.sessions.frame(operations);
    }

    /// Counts a session that was closed because its client did not read.
    pub fn session_cut_off(&self) {
        self.sessions.cut_off();
    }

    /// All metrics in the older text format of Prometheus, which more tools support.
    pub fn render_classic(&self) -> Result<String, std::fmt::Error> {
        self.render().map(|text| classic::classic(&text))
    }

    /// All metrics in the OpenMetrics text format.
    pub fn render(&self) -> Result<String, std::fmt::Error> {
        let registry = self.registry();
        let mut text = String::new();
        prometheus_client::encoding::text::encode(&mut text, &registry)?;
        Ok(text)
    }
}
