//! Reads a try's error: what it means for the failover, and whether it counts against its upstream.

use super::failover::{End, Outcome, UpstreamError};
use super::fault::{self, Fault};
use super::send::Try;
use crate::config::Api;
use crate::relay::EarlyError;
use crate::telemetry::Failure;
use crate::upstream::Symptom;
use http::{HeaderMap, StatusCode};
use weir_client::ResponseReceipt;
use weir_client::provider::Verdict;
use weir_client::provider::watched::Running;

impl Try<'_> {
    /// Releases a try whose success has an error in place of any output. That is judged as if it had come with its own status.
    pub(super) async fn failed_early(&self, error: EarlyError) -> (Outcome, Option<Symptom>) {
        let (status, headers) = (fault::status_within(&error.body), HeaderMap::new());
        let fault = self.fault_of(status, &headers, &error.body);
        let symptom = self.symptom_of(status, &headers, &error.body);
        let mut receipt = None;
        if let Some(mut running) = error.running {
            if let Some(event) = error.later_event.filter(|_| fault.is_none()) {
                running.keep_only_error(&event);
            }
            self.blame_if_known(&mut running, fault, symptom);
            if let Some(release) = running.release() {
                receipt = release.await;
            }
        }
        if status.is_server_error() {
            (self.worker.shared.metrics)
                .count_failure(&self.prepared.upstream.name, Failure::Error);
        }
        let error = UpstreamError {
            is_within_success: true,
            refuses_key: false,
            ..self.error_of((status, &headers, &error.body), receipt, fault)
        };
        // The cluster makes calls wait after the other verdicts, and counts no error within a success by itself.
        let counts =
            receipt.is_some_and(|it| matches!(it.verdict, Verdict::Failed | Verdict::Overloaded));
        (
            End::Error(error).outcome(self.prospects),
            symptom.filter(|_| counts),
        )
    }

    /// True if the words of an `error` may be those of the request. They must then hold no other call, and close no upstream.
    fn is_quotation(&self, status: StatusCode, error: &[u8]) -> bool {
        fault::quotes_request(status, error, self.prepared.request().body())
    }

    /// Has a call released without the words of its `error`, if they are a quotation.
    pub(super) fn withhold_quotation(
        &self,
        status: StatusCode,
        error: &[u8],
        running: &mut Running,
    ) {
        if self.is_quotation(status, error) {
            running.keep_only_status(status.as_u16());
        }
    }

    /// What is wrong with the upstream of a routed call, by an error that would otherwise be the caller's.
    pub(super) fn fault_of(
        &self,
        status: StatusCode,
        headers: &HeaderMap,
        error: &[u8],
    ) -> Option<Fault> {
        if !self.prepared.is_routed() || self.route.api == Api::Http {
            return None;
        }
        let (upstream, model) = (&self.prepared.upstream, self.prepared.model.as_deref());
        // Such a call is about a file, a batch or the like, which another upstream of `stateful` may have.
        if model.is_none() && !self.prepared.is_model_list() {
            let is_unknown = status == StatusCode::NOT_FOUND
                || Fault::of(status, headers, error, ("", true)) == Some(Fault::UnknownState);
            return (is_unknown && self.prepared.upstreams().len() > 1)
                .then_some(Fault::UnknownState);
        }
        let call = (
            upstream.own_name(model).or(model).unwrap_or_default(),
            self.prepared.has_state(),
        );
        let fault = match Fault::of(status, headers, error, call) {
            Some(Fault::Closed) if self.is_quotation(status, error) => Some(Fault::Doubtful),
            fault => fault,
        };
        if fault == Some(Fault::Closed)
            && let Some(missed) = self.worker.shared.warnings.due("closed")
        {
            tracing::warn!(
                upstream = upstream.name.as_str(),
                model,
                status = status.as_u16(),
                missed,
                "an upstream lacks a model, or does not serve the gateway's account; check its models and the account"
            );
        }
        fault
    }

    /// `None` if the error says nothing about the model's other calls, even if another upstream serves this one.
    pub(super) fn symptom_of(
        &self,
        status: StatusCode,
        headers: &HeaderMap,
        error: &[u8],
    ) -> Option<Symptom> {
        let (prepared, model) = (self.prepared, self.prepared.model.as_deref()?);
        // Many servers cannot count tokens.
        let is_count = prepared.path().to_ascii_lowercase().ends_with("tokens");
        if prepared.upstreams().len() < 2
            || prepared.has_state()
            || is_count
            || self.is_objection(status, error)
        {
            return None;
        }
        let place = (&prepared.upstream.name, model, prepared.path());
        let wording = fault::wording(status, headers, error)?;
        Some((self.worker.shared.evidence).symptom((place, status.as_u16(), wording)))
    }

    /// Has an error count for the circuit breaker if it is known to be the upstream's own.
    pub(super) fn blame_if_known(
        &self,
        running: &mut Running,
        fault: Option<Fault>,
        symptom: Option<Symptom>,
    ) {
        let is_confirmed = symptom.is_some_and(|it| self.worker.shared.evidence.take(it));
        if is_confirmed || fault == Some(Fault::Closed) {
            running.blame_upstream();
        }
    }

    /// True if the error is about the field that the gateway has added.
    fn is_objection(&self, status: StatusCode, error: &[u8]) -> bool {
        self.prepared.hides_usage && fault::names_stream_options(status, error)
    }

    /// What the failover has to know of an error. `receipt` is `None` if no profile has read it.
    pub(super) fn error_of(
        &self,
        (status, headers, error): (StatusCode, &HeaderMap, &[u8]),
        receipt: Option<ResponseReceipt>,
        fault: Option<Fault>,
    ) -> UpstreamError {
        let (warnings, upstream) = (&self.worker.shared.warnings, &self.prepared.upstream.name);
        let is_exhausted = receipt.is_some_and(|it| it.verdict == Verdict::Exhausted);
        if is_exhausted && let Some(missed) = warnings.due("exhausted") {
            tracing::warn!(
                upstream,
                missed,
                "an upstream says that its bill is unpaid or its quota is used up; `weir ctl target` shows whether calls are held"
            );
        }
        let objects = self.is_objection(status, error);
        if objects && let Some(missed) = warnings.due("stream_options") {
            tracing::warn!(
                upstream,
                missed,
                "an upstream refuses stream_options, so a stream is sent again without it, and may be billed at an estimate; \
                 drop = [\"stream_options\"] spares the first try"
            );
        }
        UpstreamError {
            status,
            verdict: receipt.map(|it| (it.verdict, it.retry_in)),
            fault,
            is_within_success: false,
            refuses_key: fault::refuses_key(status, headers, error),
            objects,
        }
    }
}
