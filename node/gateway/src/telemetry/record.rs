//! What is known of one request. When that ends, it is counted, logged and traced. It has no key, query or prompt.

use super::metrics::{Breaker, Ended};
use super::shown;
use crate::config::{Route, Upstream};
use crate::keys::CallerKey;
use crate::shared::Worker;
use http::{HeaderMap, HeaderValue, StatusCode};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::time::Instant;
use tracing::Span;
use tracing::field::Empty;

/// Stands for the status of a request whose caller has left before it got one, as in nginx's log.
const NO_STATUS: u16 = 499;

type Link = fn(&Span, &HeaderMap) -> Option<String>;

static LINK: OnceLock<Link> = OnceLock::new();

/// Tells all gateways of this process how to continue a caller's trace. `link` makes a new span the child of the one that a
/// request's headers name, and returns the `traceparent` to pass on. Only the first call has an effect.
pub fn link_spans(link: fn(&Span, &HeaderMap) -> Option<String>) {
    LINK.get_or_init(|| link);
}

pub(crate) struct Record {
    worker: Arc<Worker>,
    is_logged: bool,
    span: Span,
    /// The trace context for its asks, if the gateway records spans and the caller samples a trace of its own.
    pub(crate) traceparent: Option<String>,
    pub(crate) began: Instant,
    pub(crate) route: Option<Arc<Route>>,
    pub(crate) key: Option<Arc<CallerKey>>,
    pub(crate) tenant: Option<Arc<str>>,
    pub(crate) model: Option<String>,
    pub(crate) upstream: Option<Arc<Upstream>>,
    /// The sum of the waits that are over; `None` if the call has never asked.
    waited: Option<Duration>,
    waits_since: Option<Instant>,
    pub(crate) tries: u32,
    pub(crate) is_ungated: bool,
    status: Option<StatusCode>,
    /// Why the gateway has refused the request, or why its answer was cut short. Otherwise empty.
    pub(crate) reason: &'static str,
    pub(crate) request_bytes: usize,
    pub(crate) answer_bytes: usize,
}

impl Record {
    /// Begins a request. If it is traced, its `traceparent` is replaced, so that the ask and the upstream continue its span.
    pub(crate) fn new(worker: Arc<Worker>, is_logged: bool, headers: &mut HeaderMap) -> Record {
        let span = tracing::debug_span!(
            target: "weir_gateway::road",
            parent: None,
            "receive",
            trace_id = Empty,
            route = Empty,
            tenant = Empty,
            model = Empty,
            upstream = Empty,
            waited_ms = Empty,
            tries = Empty,
            status = Empty,
            reason = Empty,
        );
        let mut traceparent = None;
        if !span.is_disabled()
            && let Some(own) = LINK.get().and_then(|link| link(&span, headers))
            && let Ok(value) = HeaderValue::try_from(own.as_str())
        {
            let is_callers = headers.insert("traceparent", value).is_some();
            traceparent = Some(own).filter(|it| is_callers && it.ends_with("-01"));
        }
        Record {
            worker,
            is_logged,
            span,
            traceparent,
            began: Instant::now(),
            route: None,
            key: None,
            tenant: None,
            model: None,
            upstream: None,
            waited: None,
            waits_since: None,
            tries: 0,
            is_ungated: false,
            status: None,
            reason: "",
            request_bytes: 0,
            answer_bytes: 0,
        }
    }

    pub(crate) fn begin_wait(&mut self) {
        self.waits_since = Some(Instant::now());
    }

    pub(crate) fn end_wait(&mut self) {
        if let Some(since) = self.waits_since.take() {
            self.waited = Some(self.waited() + since.elapsed());
        }
    }

    pub(crate) fn waited(&self) -> Duration {
        self.waited.unwrap_or_default()
    }

    /// Notes the status that the caller gets, after which the call waits no more.
    pub(crate) fn answered(&mut self, status: StatusCode) {
        self.status = Some(status);
        self.observe_wait();
    }

    fn observe_wait(&self) {
        if let Some(waited) = self.waited {
            self.worker
                .shared
                .metrics
                .observe_wait(self.prefix(), waited);
        }
    }

    fn prefix(&self) -> &str {
        match self.route.as_ref().map(|it| it.prefix.as_str()) {
            Some("") => "/",
            prefix => prefix.unwrap_or_default(),
        }
    }
}

impl Drop for Record {
    fn drop(&mut self) {
        if self.status.is_none() {
            self.reason = Breaker::of_leaving(&self.worker.shared).reason();
            self.end_wait();
            self.observe_wait();
        }
        let ended = Ended {
            route: self.prefix(),
            upstream: self.upstream.as_ref().map_or("", |it| &it.name),
            model: shown(self.model.as_deref().unwrap_or_default()),
            tenant: shown(self.tenant.as_deref().unwrap_or_default()),
            key: self.key.as_ref().map_or("", |it| &it.id),
            status: self.status.map_or(NO_STATUS, |it| it.as_u16()),
            reason: self.reason,
        };
        self.worker.shared.metrics.count_request(&ended);
        let millis = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
        let Ended {
            route,
            upstream,
            model,
            tenant,
            key,
            status,
            reason,
        } = ended;
        let (waited_ms, tries) = (millis(self.waited()), self.tries);
        if !self.span.is_disabled() {
            self.span
                .record("route", route)
                .record("tenant", tenant)
                .record("model", model);
            self.span
                .record("upstream", upstream)
                .record("waited_ms", waited_ms)
                .record("tries", tries);
            self.span.record("status", status).record("reason", reason);
        }
        if self.is_logged {
            // Names are fields of text, which every format of the log quotes and escapes.
            tracing::info!(
                target: "weir_gateway::access",
                key,
                tenant,
                model,
                route,
                upstream,
                status,
                reason,
                waited_ms,
                tries,
                ungated = self.is_ungated,
                request_bytes = self.request_bytes,
                answer_bytes = self.answer_bytes,
                duration_ms = millis(self.began.elapsed()),
                "request"
            );
        }
    }
}
