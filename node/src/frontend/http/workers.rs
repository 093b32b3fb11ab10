//! The routes for workers: admit, release, extend, cancel and report.

use super::shed::{overloaded, takes_return};
use super::{Api, Failure, Request, Response, Worker, body, json, require};
use crate::delegate::{DEFAULT_TENANT, DelegatedCall, Naming, Upstreams};
use crate::limits::{BODY_BYTES_MAX, REPORT_BODY_BYTES_MAX, SEND_WITHIN_DEFAULT};
use crate::telemetry::spans;
use crate::telemetry::traceparent::TraceParent;
use bytes::Bytes;
use http::Method;
use serde::de::DeserializeOwned;
use serde_json::value::RawValue;
use std::collections::BTreeMap;
use tokio::time::Instant;
use tracing::{Instrument, Span};
use weir_admission::lean::IntoTree as _;
use weir_admission::{CancelOutcome, ExtendOutcome, ReleaseOutcome, ReportOutcome, Verdict};
use weir_json::answers::{self, CancelStatus, ExtendStatus, ReleaseStatus, ReportStatus};
use weir_json::{Map, Millis, Units, requests};
use weir_proto::call::{
    Ending, Ignored, ProviderResponse, Receipt, Release, UngatedCall, affinity_of,
};
use weir_proto::convert::report;
use weir_proto::{money, v1};

/// The paths of the workers' routes.
pub(super) const PATHS: [&str; 5] = [
    "/v1/admit",
    "/v1/release",
    "/v1/extend",
    "/v1/cancel",
    "/v1/report",
];

impl Api {
    /// Identifies the caller, and only then reads its message. Nothing of the request outlives this.
    async fn open<T: DeserializeOwned>(
        &self,
        rpc: &'static str,
        request: Box<Request>,
        bytes_max: usize,
    ) -> Result<(Worker, Span, T), Failure> {
        let (worker, span, body) = self.receive(rpc, request, bytes_max).await?;
        Ok((worker, span, weir_json::parse(&body)?))
    }

    /// Like [`Api::open`], but leaves the body unparsed. Even a request that is shed has to be read, or its connection could
    /// not be used again.
    async fn receive(
        &self,
        rpc: &'static str,
        request: Box<Request>,
        bytes_max: usize,
    ) -> Result<(Worker, Span, Bytes), Failure> {
        require(&Method::POST, &request)?;
        if request.uri().query().is_some_and(|it| !it.is_empty()) {
            return Err(Failure::malformed(
                "query",
                "must be empty; send the fields as JSON in the body",
            ));
        }
        let span = spans::call(rpc, TraceParent::in_headers(request.headers()));
        let worker = self.worker(&request).await?;
        Ok((worker, span, body::read(*request, bytes_max).await?))
    }

    pub(super) async fn admit(&self, request: Box<Request>) -> Result<Response, Failure> {
        let arrived = Instant::now();
        let takes_return = takes_return(&request)?;
        let (worker, span, body) = Box::pin(self.receive("admit", request, BODY_BYTES_MAX)).await?;
        if let Err(pause) = self.screen_body(&worker.caller, &body) {
            if takes_return {
                return Ok(Failure::from(self.with_return(pause.into())).into_response());
            }
            return Ok(overloaded(pause));
        }
        // The block ends before a long poll sleeps, whose future would otherwise keep the room for a second copy of the call.
        let (target, tenant, admission) = {
            let call = Box::new(call_of(weir_json::parse(&body)?)?);
            (
                call.target.clone(),
                worker.caller.tenant_for(call.tenant.clone()),
                self.delegate.admit(&worker.caller, call).instrument(span),
            )
        };
        drop(body);
        let with_return = |error| {
            if takes_return {
                self.with_return(error)
            } else {
                error
            }
        };
        let permit = admission
            .await
            .map_err(with_return)?
            .permit(&self.delegate, (&target, &tenant))?;
        let admitted = permit.admitted;
        Ok(json(&answers::Admitted {
            grant: permit.grant,
            send_within_ms: Millis(permit.send_within),
            waited_ms: Millis(permit.at - arrived),
            charged: admitted.charged,
            upstream: Some(admitted.upstream).filter(|it| !it.is_empty()),
            extend_every_ms: unless_zero(admitted.extend_every_us),
            confirm_after_ms: unless_zero(admitted.confirm_after_us),
            would_hold: Some(admitted.would_hold).filter(|it| !it.is_empty()),
            ungated: permit.is_ungated.then_some(true),
            prepaid: permit.is_prepaid.then_some(true),
            expires_in_ms: unless_zero(admitted.expires_in_us),
            remaining: admitted.remaining.into_iter().map(remaining_of).collect(),
            feature_level: self.feature_level(),
        }))
    }

    pub(super) async fn release(&self, request: Box<Request>) -> Result<Response, Failure> {
        let (worker, span, body) = self.receive("release", request, BODY_BYTES_MAX).await?;
        let message: requests::Release = weir_json::parse(&body)?;
        let mut release = Release::default();
        release.actual = numbers(message.actual);
        release.outcome = message.outcome.map(ending_of);
        release.retry_after_us = message.retry_after_ms.map_or(0, Millis::micros);
        release.throttled_dimension = message.throttled_dimension.unwrap_or_default();
        release.response = message.response.map(response_of);
        release.connection_failed = message.connection_failed.unwrap_or_default();
        if release.connection_failed && message.outcome != Some(requests::Outcome::NotSent) {
            let rule = "needs the outcome not_sent; a call that got no answer has a response with the status 0";
            return Err(Failure::malformed("connection_failed", rule));
        }
        let sent_late = message.sent_late_ms.map(|it| it.0);
        let released = (self.delegate).release(&worker.caller, &message.grant, release, sent_late);
        let receipt = released.instrument(span).await?;
        let mut answer = released_of(receipt, self.feature_level());
        if receipt.ignored != Ignored::default() {
            // That is rare, so the names are read again and not kept for every release.
            let stated = numbers(weir_json::parse::<requests::Release>(&body)?.actual);
            answer.ignored = receipt.ignored.among(stated.into_keys()).collect();
        }
        Ok(json(&answer))
    }

    pub(super) async fn extend(&self, request: Box<Request>) -> Result<Response, Failure> {
        let opened = self.open::<requests::Extend>("extend", request, BODY_BYTES_MAX);
        let (worker, span, message) = opened.await?;
        let sent_late = message.sent_late_ms.map(|it| it.0);
        let extended = self
            .delegate
            .extend(&worker.caller, &message.grant, sent_late);
        let (status, expires_in) = match extended.instrument(span).await? {
            ExtendOutcome::Extended { expires_in } => (ExtendStatus::Extended, expires_in),
            ExtendOutcome::Ended => (ExtendStatus::Ended, 0),
            ExtendOutcome::Unknown => (ExtendStatus::Unknown, 0),
        };
        Ok(json(&answers::Extended {
            status,
            expires_in_ms: Millis::from_micros(expires_in),
        }))
    }

    pub(super) async fn cancel(&self, request: Box<Request>) -> Result<Response, Failure> {
        let opened = self.open::<requests::Cancel>("cancel", request, BODY_BYTES_MAX);
        let (worker, span, message) = opened.await?;
        let names = match (message.target, message.tenant) {
            (None, Some(_)) => return Err(Failure::malformed("target", "is required with tenant")),
            (target, tenant) => target.map(|target| (target, tenant_of(tenant))),
        };
        let naming = Naming {
            id: message.id,
            attempt: message.attempt,
            ticket: message.ticket,
            sequence: message.sequence.map(|it| it.0),
        };
        let cancelled = self.delegate.cancel(&worker.caller, names, naming);
        let status = match cancelled.instrument(span).await? {
            CancelOutcome::PlaceDropped => CancelStatus::PlaceDropped,
            CancelOutcome::GrantRefunded => CancelStatus::GrantRefunded,
            CancelOutcome::Nothing => CancelStatus::Nothing,
            CancelOutcome::Stale => CancelStatus::Stale,
        };
        Ok(json(&answers::Cancelled { status }))
    }

    pub(super) async fn report(&self, request: Box<Request>) -> Result<Response, Failure> {
        let received = self.receive("report", request, REPORT_BODY_BYTES_MAX);
        let (worker, span, body) = received.await?;
        if let Err(pause) = self.handler.screen_report() {
            return Ok(overloaded(pause));
        }
        let message: requests::Report = weir_json::parse(&body)?;
        let calls = message.calls.into_iter().enumerate().map(ungated_of);
        let calls = calls.collect::<Result<_, _>>()?;
        let reported = self.delegate.report(&worker.caller, calls);
        let reported = reported.instrument(span).await?;
        let statuses = reported.iter().map(|call| match call.outcome {
            Some(ReportOutcome::Charged) => ReportStatus::Charged,
            Some(ReportOutcome::Settled) => ReportStatus::Settled,
            Some(ReportOutcome::Already) => ReportStatus::Already,
            None => ReportStatus::Dropped,
        });
        Ok(json(&answers::Reported {
            statuses: statuses.collect(),
            ignored: report::ignored_in(&reported),
            feature_level: self.feature_level(),
        }))
    }

    /// The level by which a caller knows what it may send.
    pub(super) fn feature_level(&self) -> u32 {
        self.shards.groups().feature_level().0
    }
}

fn call_of(message: requests::Admit) -> Result<DelegatedCall, Failure> {
    if message.upstreams.as_ref().is_some_and(Vec::is_empty) {
        let rule = "must have a name; leave it out if the caller chooses where the call goes";
        return Err(Failure::malformed("upstreams", rule));
    }
    let upstreams = Upstreams {
        listed: message.upstreams.unwrap_or_default(),
        avoid: message.avoid.unwrap_or_default(),
        // As in the clients, an empty text names no conversation. All such calls would otherwise prefer one upstream.
        affinity: (message.affinity.filter(|it| !it.is_empty()))
            .map_or(0, |it| affinity_of(it.as_bytes())),
    };
    Ok(DelegatedCall {
        upstreams: (upstreams != Upstreams::default()).then(|| Box::new(upstreams)),
        target: message.target,
        tenant: tenant_of(message.tenant),
        priority: message.priority.unwrap_or_default(),
        cost: message.cost.numbers(),
        cost_max: numbers(message.cost_max),
        labels: message.labels.unwrap_or_default().0,
        naming: Naming {
            id: message.id,
            attempt: message.attempt,
            ticket: message.ticket,
            sequence: message.sequence.map(|it| it.0),
        },
        wait: message.wait_ms.unwrap_or_default().0,
        deadline: message.deadline_ms.map(|it| it.0),
        send_within: message
            .send_within_ms
            .map_or(SEND_WITHIN_DEFAULT, |it| it.0),
        fails_over: message.failover.unwrap_or_default(),
        ..DelegatedCall::default()
    })
}

fn remaining_of(it: v1::Remaining) -> answers::Remaining {
    answers::Remaining {
        limit: it.limit,
        dimension: it.dimension,
        cap: it.cap,
        remaining: it.remaining,
        resets_in_ms: it.resets_in_us.map(Millis::from_micros),
    }
}

/// The call at this position of a report, and the name of its attempt.
fn ungated_of(
    (position, message): (usize, requests::UngatedCall),
) -> Result<(UngatedCall, Option<String>), Failure> {
    let tells_use = message.actual.is_some() || message.response.is_some();
    if !tells_use && message.cost.is_none() && message.outcome != Some(requests::Outcome::NotSent) {
        let rule = "is required, unless the call has a response or a cost";
        return Err(Failure::malformed(
            &format!("calls[{position}].actual"),
            rule,
        ));
    }
    let mut call = UngatedCall::default();
    (call.target, call.tenant) = (message.target, tenant_of(message.tenant));
    call.priority = message.priority.unwrap_or_default();
    (call.admission_id, call.actual) = (message.id, numbers(message.actual));
    call.age_us = message.age_ms.map_or(0, Millis::micros);
    call.labels = message.labels.unwrap_or_default().0;
    call.outcome = message.outcome.map(ending_of);
    call.response = message.response.map(response_of);
    (call.cost, call.cost_max) = (numbers(message.cost), numbers(message.cost_max));
    call.running = message.running.unwrap_or_default();
    Ok((call, message.attempt))
}

fn ending_of(outcome: requests::Outcome) -> Ending {
    match outcome {
        requests::Outcome::Ok => Ending::Ok,
        requests::Outcome::Failed => Ending::Failed,
        requests::Outcome::Throttled => Ending::Throttled,
        requests::Outcome::NotSent => Ending::NotSent,
    }
}

fn response_of(message: requests::ProviderResponse) -> Box<ProviderResponse> {
    let mut response = Box::<ProviderResponse>::default();
    let status = message
        .status
        .map(|Units(it)| u32::try_from(it).unwrap_or(u32::MAX));
    response.status = status.unwrap_or(0);
    response.headers_after_us = message.headers_after_ms.map_or(0, Millis::micros);
    let headers = message.headers.unwrap_or_default().0.into_iter();
    response.headers = headers.map(|(name, value)| (name, value.0)).into_tree();
    response.error = message.error.unwrap_or_default().0;
    response.usage = message.usage.unwrap_or_default().0;
    response.partial = message.partial.unwrap_or_default();
    response.model = message.model.unwrap_or_default();
    response.service_tier = message.service_tier.unwrap_or_default();
    response.output_bytes = message.output_bytes.map(|Units(bytes)| bytes);
    response.background = message.background.unwrap_or_default();
    response
}

fn released_of(receipt: Receipt, feature_level: u32) -> answers::Released {
    let dollars = |pico: u64| RawValue::from_string(money::decimal(pico.into(), money::PICO)).ok();
    answers::Released {
        status: match receipt.outcome {
            ReleaseOutcome::Applied => ReleaseStatus::Applied,
            ReleaseOutcome::Already => ReleaseStatus::Already,
            ReleaseOutcome::Expired => ReleaseStatus::Expired,
            ReleaseOutcome::Unknown => ReleaseStatus::Unknown,
        },
        verdict: receipt.meaning.map(|it| match it.verdict {
            Verdict::Ok => answers::Verdict::Ok,
            Verdict::Failed => answers::Verdict::Failed,
            Verdict::Throttled => answers::Verdict::Throttled,
            Verdict::Overloaded => answers::Verdict::Overloaded,
            Verdict::Exhausted | Verdict::Unpaid => answers::Verdict::Exhausted,
            Verdict::TooLarge => answers::Verdict::TooLarge,
        }),
        retry_in_ms: receipt.meaning.and_then(|it| unless_zero(it.retry_in)),
        fail_over: receipt.meaning.and_then(|it| it.fail_over),
        price_usd: receipt.price.and_then(dollars),
        estimated: receipt.estimated.map(|it| it.as_str()),
        ignored: Vec::new(),
        feature_level,
    }
}

fn tenant_of(named: Option<String>) -> String {
    named.unwrap_or_else(|| DEFAULT_TENANT.into())
}

fn numbers(units: Option<Map<Units>>) -> BTreeMap<String, u64> {
    units.unwrap_or_default().numbers()
}

fn unless_zero(micros: u64) -> Option<Millis> {
    (micros > 0).then(|| Millis::from_micros(micros))
}
