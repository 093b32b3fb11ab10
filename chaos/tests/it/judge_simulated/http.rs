//! The callers of the HTTP API.

use super::harness::Judged;
use super::workload::{Run, simulate};
use serde_json::{Value, json};
use std::sync::LazyLock;
use weir_chaos::judge::Check;
use weir_chaos::workload::record::{HttpExchange, HttpReply};

static OVER_HTTP: LazyLock<Run> = LazyLock::new(|| simulate(true));

impl Run {
    /// The last request over HTTP whose answer has this field, and that answer.
    fn http_with(&mut self, path: &str, field: &str) -> (&mut Value, &mut HttpReply) {
        let exchanges = self.record.http.iter_mut().filter(|it| it.path == path);
        let mut answered = exchanges
            .filter_map(|HttpExchange { body, reply, .. }| Some((body, &mut reply.as_mut()?.1)));
        answered
            .rfind(|(_, reply)| reply.body.get(field).is_some())
            .unwrap()
    }
}

#[test]
fn a_healthy_run_over_http_breaks_no_promise() {
    assert_eq!(OVER_HTTP.findings(), []);
    let counts = OVER_HTTP.record.counts();
    for event in ["http-call-granted", "http-hedged-call", "http-unnamed-call"] {
        assert!(counts.contains_key(event), "no {event} in {counts:?}");
    }
}

#[test]
fn http_answers_that_the_log_does_not_bear_out() {
    OVER_HTTP.finds(Check::AcknowledgedSurvives, |run| {
        run.http_with("/v1/admit", "charged").1.body["charged"]["tokens"] = 1.into()
    });
    OVER_HTTP.finds(Check::AcknowledgedSurvives, |run| {
        run.http_with("/v1/admit", "place").1.body["place"] = 99.into()
    });
    OVER_HTTP.finds(Check::AcknowledgedSurvives, |run| {
        run.http_with("/v1/release", "status").1.body["status"] = "expired".into()
    });
    OVER_HTTP.finds(Check::RefusedNeverHappens, |run| {
        let (_, reply) = run.http_with("/v1/release", "status");
        (reply.status, reply.body) = (503, json!({"reason": "NO_QUORUM"}));
    });
    OVER_HTTP.finds(Check::NoPhantom, |run| {
        run.record.http.retain(|it| it.path != "/v1/extend")
    });
    OVER_HTTP.finds(Check::Expected, |run| {
        run.http_with("/v1/admit", "place").1.status = 500
    });
}

#[test]
fn http_calls_that_are_too_dense_ungated_or_charged_twice() {
    OVER_HTTP.finds(Check::CapByArrivals, |run| {
        let calls = run.calls(None).filter(|it| it.target.ends_with("/http"));
        calls
            .flat_map(|it| &mut it.arrivals)
            .for_each(|it| it.at_us /= 3)
    });
    OVER_HTTP.finds(Check::OutageMode, |run| {
        run.http_with("/v1/admit", "charged").1.body["ungated"] = true.into()
    });
    OVER_HTTP.finds(Check::OneEffect, |run| {
        let named = run
            .record
            .http
            .iter_mut()
            .filter_map(|it| it.body.get_mut("attempt"));
        named.for_each(|attempt| *attempt = "1".into())
    });
}
