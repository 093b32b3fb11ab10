//! One ungated call, and the report of it in the form that its cluster reads.

use crate::clock::micros;
use prost::Message as _;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::time::Instant;
use weir_admission::limits::CALLER_DURATION_MAX;
use weir_admission::{TargetName, pool_of};
use weir_proto::response::counts_tokens;
use weir_proto::v1::{self, AdmitRequest, CallOutcome, ProviderResponse};

/// Identifies one ungated call. A report carries calls of one pool.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct UngatedKey {
    pub(super) pool: String,
    pub(super) target: String,
    id: String,
    attempt: u64,
}

impl UngatedKey {
    pub(crate) fn new(target: &TargetName, id: &str, attempt: u64) -> UngatedKey {
        UngatedKey {
            pool: pool_of(target).to_owned(),
            target: target.as_str().to_owned(),
            id: id.to_owned(),
            attempt,
        }
    }
}

/// What is known of an ungated call when it goes out. Its guard and the queue of reports share it.
#[derive(Debug)]
pub(crate) struct UngatedCall {
    pub(super) key: UngatedKey,
    ask: AdmitRequest,
    sent_at: Instant,
    /// True if an ask may have got a grant that nobody has heard of, and the cluster can end that by a report.
    pub(super) may_have_grant: bool,
    /// True if no further report of the call would count, or none is to be sent.
    is_closed: AtomicBool,
}

/// How an ungated call has ended.
#[derive(Debug)]
pub(crate) struct UngatedEnd {
    pub(super) outcome: CallOutcome,
    actual: BTreeMap<String, u64>,
    response: Option<Box<ProviderResponse>>,
    /// The use with what this client has read from the response, for a cluster that cannot do that.
    of_older_cluster: BTreeMap<String, u64>,
}

impl UngatedEnd {
    pub(crate) fn new(
        outcome: CallOutcome,
        actual: BTreeMap<String, u64>,
        mut response: Option<Box<ProviderResponse>>,
        of_older_cluster: BTreeMap<String, u64>,
    ) -> UngatedEnd {
        if let Some(response) = &mut response {
            // What the provider said of its limits is out of date by the time of the report.
            response.headers.retain(|name, _| counts_tokens(name));
        }
        UngatedEnd {
            outcome,
            actual,
            response,
            of_older_cluster,
        }
    }

    pub(super) fn response_bytes(&self) -> usize {
        self.response.as_ref().map_or(0, |it| it.encoded_len())
    }

    /// Keeps of the response only what takes a few bytes, so that a refused call still costs nothing.
    pub(super) fn drop_details(&mut self) {
        if let Some(response) = &mut self.response {
            **response = ProviderResponse {
                status: response.status,
                partial: response.partial,
                output_bytes: response.output_bytes,
                background: response.background,
                request: response.request,
                ..ProviderResponse::default()
            };
            if self.outcome == CallOutcome::Unspecified && response.status < 400 {
                // Only the error in its body said so.
                self.outcome = CallOutcome::Failed;
            }
        }
    }
}

impl UngatedCall {
    pub(crate) fn new(
        key: UngatedKey,
        ask: AdmitRequest,
        sent_at: Instant,
        may_have_grant: bool,
    ) -> Arc<UngatedCall> {
        Arc::new(UngatedCall {
            key,
            ask,
            sent_at,
            may_have_grant,
            is_closed: AtomicBool::new(false),
        })
    }

    /// The upper bound in every dimension.
    pub(crate) fn bound(&self) -> BTreeMap<String, u64> {
        let mut bound = self.ask.cost.clone();
        bound.extend(self.ask.cost_max.clone());
        bound
    }

    pub(super) fn set_closed(&self, is_closed: bool) {
        self.is_closed.store(is_closed, Ordering::Relaxed);
    }

    pub(super) fn is_closed(&self) -> bool {
        self.is_closed.load(Ordering::Relaxed)
    }

    /// The call in a report. `is_billed`: the cluster reads responses, and estimates what is unknown.
    pub(crate) fn report(
        &self,
        end: Option<&UngatedEnd>,
        is_billed: bool,
        now: Instant,
    ) -> v1::UngatedCall {
        let (key, ask) = (&self.key, &self.ask);
        let age = now.saturating_duration_since(self.sent_at);
        let mut call = v1::UngatedCall {
            target: key.target.clone(),
            tenant: ask.tenant.clone(),
            priority: ask.priority.clone(),
            admission_id: key.id.clone(),
            attempt: key.attempt,
            labels: ask.labels.clone(),
            age_us: micros(age).min(CALLER_DURATION_MAX),
            ..v1::UngatedCall::default()
        };
        if !is_billed {
            call.actual = self.bound();
            let used = end.into_iter().flat_map(|it| it.of_older_cluster.clone());
            call.actual.extend(used);
            return call;
        }
        (call.cost, call.cost_max) = (ask.cost.clone(), ask.cost_max.clone());
        call.running = end.is_none();
        if let Some(end) = end {
            (call.outcome, call.actual) = (end.outcome.into(), end.actual.clone());
            call.response = end.response.as_deref().cloned();
        }
        call
    }
}
