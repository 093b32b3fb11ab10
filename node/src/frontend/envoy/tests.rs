//! From descriptors to calls, and from refusals to statuses.

use super::wire::{Code, Entry, RateLimitDescriptor};
use super::*;
use crate::delegate::DelegatedCall;
use crate::frontend::texts::{millis, units};
use crate::telemetry::metrics::{Metrics, SpanMetrics};
use proptest::prelude::*;
use proptest::sample::select;
use std::collections::BTreeMap;
use weir_proto::call::Ending;

/// Descriptors are separated by `|`. Each has words `key=value`, and may have `+hits`, `negative` and `override`.
fn request(text: &str) -> RateLimitRequest {
    let descriptor = |text: &str| {
        let mut it = RateLimitDescriptor::default();
        for word in text.split_whitespace() {
            match (word, word.split_once('=')) {
                (_, Some((key, value))) => it.entries.push(Entry {
                    key: key.into(),
                    value: value.into(),
                }),
                ("negative", _) => it.is_negative_hits = true,
                ("override", _) => it.limit = Some(()),
                (hits, _) => it.hits_addend = Some(hits.parse().unwrap()),
            }
        }
        it
    };
    RateLimitRequest {
        domain: "weir".into(),
        descriptors: text.split('|').map(descriptor).collect(),
        hits_addend: 0,
    }
}

fn call(message: &RateLimitRequest) -> DelegatedCall {
    match descriptors::read(message).unwrap() {
        Question::Asked(asked) => asked.call,
        other => panic!("{other:?}"),
    }
}

fn end(text: &str) -> (Ended, Vec<String>) {
    match descriptors::read(&request(text)).unwrap() {
        Question::Ended(ended, warnings) => (ended, warnings),
        other => panic!("{other:?}"),
    }
}

fn mistake(message: &RateLimitRequest) -> String {
    descriptors::read(message)
        .unwrap_err()
        .problem()
        .detail
        .clone()
}

fn shown(units: &BTreeMap<String, u64>) -> String {
    Vec::from_iter(units.iter().map(|(name, it)| format!("{name}={it}"))).join(" ")
}

#[test]
fn all_descriptors_are_one_call() {
    let call = call(&request(
        "target=llm tenant=acme cost=requests | target=llm cost=tokens +800 | cost_max.tokens=4000 \
         priority=batch label.gen_ai.model=m wait_ms=250 send_within_ms=5",
    ));
    assert_eq!(
        [&*call.target, &*call.tenant, &*call.priority],
        ["llm", "acme", "batch"]
    );
    assert_eq!(shown(&call.cost), "requests=1 tokens=800");
    assert_eq!(shown(&call.cost_max), "tokens=4000");
    assert_eq!(call.labels, [("gen_ai.model".into(), "m".into())].into());
    assert_eq!(
        [call.wait, call.send_within],
        [250, 5].map(Duration::from_millis)
    );
}

#[test]
fn hits_are_the_cost_and_none_at_all_are_a_peek() {
    let cases = [
        ("target=a", 0, "requests=1", false),
        ("target=a", 7, "requests=7", false),
        ("target=a +3", 0, "requests=3", false),
        ("target=a cost=tokens", 7, "tokens=7", false),
        (
            "target=a cost=tokens | cost=requests +1",
            7,
            "requests=1 tokens=7",
            false,
        ),
        (
            "target=a cost=requests | cost=tokens +0",
            0,
            "requests=1 tokens=0",
            false,
        ),
        ("target=a cost=tokens +0", 0, "tokens=1", true),
        ("target=a +0", 0, "requests=1", true),
    ];
    for (text, hits_addend, cost, is_peek) in cases {
        let call = call(&RateLimitRequest {
            hits_addend,
            ..request(text)
        });
        assert_eq!(
            (&*shown(&call.cost), call.is_peek),
            (cost, is_peek),
            "{text}"
        );
    }
}

#[test]
fn a_mistake_names_its_key() {
    let cases = [
        ("tenant=a", "target is in no descriptor"),
        ("target=a | target=b", "target has two values"),
        (
            "target=a cost.tokens=1 | cost=tokens +2",
            "cost.tokens has two values",
        ),
        ("target=a tennant=b", "did you mean tenant?"),
        ("target=a label=b", "did you mean label.NAME?"),
        ("target=a remote_address=b", "remote_address is no key"),
        (
            "target=a cost.tokens=-5",
            "cost.tokens must be a whole number",
        ),
        ("target=a wait_ms=soon", "wait_ms must be a number"),
        ("target=a +0 wait_ms=5", "wait_ms needs a cost above 0"),
        (
            "target=a | cost=tokens +5 negative",
            "is_negative_hits is not supported",
        ),
        ("target=a override", "limit cannot be overridden"),
        (
            "target=a actual=tokens +5",
            "actual.tokens needs apply_on_stream_done",
        ),
        ("target=a host=b", "host needs apply_on_stream_done"),
        ("target=a path=/b", "path needs apply_on_stream_done"),
    ];
    for (text, expected) in cases {
        let detail = mistake(&request(text));
        assert!(detail.contains(expected), "{text}: {detail}");
    }
    let mut message = request("target=a cost.tokens=5");
    message.hits_addend = 2;
    assert!(mistake(&message).starts_with("hits_addend needs"));
    message.domain = "é".repeat(5000);
    let detail = mistake(&message);
    assert!(detail.starts_with("domain must be \"weir\"") && detail.len() < 200);
}

#[test]
fn the_end_of_a_call_releases_its_grant_whatever_else_is_wrong() {
    let text =
        "grant=g1 status=429 attempts=1 header.retry-after=7 actual.images=many | actual=tokens +0";
    let (Ended::Granted(grant, release), warnings) = end(text) else {
        panic!("not released");
    };
    assert_eq!((&*grant, &*shown(&release.actual)), ("g1", "tokens=0"));
    let response = release.response.unwrap();
    assert_eq!(
        (response.status, &*response.headers["retry-after"]),
        (429, "7")
    );
    assert!(
        warnings[0].starts_with("actual.images must be"),
        "{warnings:?}"
    );
}

#[test]
fn an_endpoint_with_prices_of_its_own_is_named_in_the_tier() {
    #[rustfmt::skip]
    let cases = [
        ("", ""),
        ("host=api.openai.com path=/v1/responses", ""),
        ("host=eu.api.openai.com:443", "standard+regional"),
        ("path=/v1/decisions?a=b", "decisions"),
        ("path=/v1/responses?a=/decisions", ""),
        ("host=eu.api.openai.com | path=/v1/decisions", "decisions+regional"),
        ("host=us-east5-aiplatform.googleapis.com path=/models/gemini-2.5-pro:generateContent", ""),
    ];
    for (endpoint, expected) in cases {
        for grant in ["g1", "none"] {
            let text = format!("target=a | grant={grant} status=200 | {endpoint}");
            let (ended, warnings) = end(&text);
            let response = match ended {
                Ended::Granted(_, release) => release.response,
                Ended::Ungated(call) => call.response,
                Ended::Nothing => None,
            };
            assert_eq!(response.unwrap().service_tier, expected, "{text}");
            assert!(warnings.is_empty(), "{text}: {warnings:?}");
        }
    }
    let (_, warnings) = end("grant=g1 host=eu.api.openai.com");
    assert!(warnings[0].starts_with("host needs the key status"));
}

#[test]
fn only_a_call_that_was_sent_is_charged() {
    let (Ended::Granted(_, release), _) = end("grant=g1 status=429 attempts=0") else {
        panic!("not released");
    };
    assert_eq!(
        (release.outcome, release.response),
        (Some(Ending::NotSent), None)
    );
    assert_eq!(
        end("grant=none attempts=0 | target=a"),
        (Ended::Nothing, vec![])
    );
    assert_eq!(
        end("grant=refused | target=a cost.b=x"),
        (Ended::Nothing, vec![])
    );
    let text = "grant=none attempts=1 actual.c=2 | target=a tenant=t cost.a=1 cost.b=1 cost_max.b=9 cost.c=5";
    let (Ended::Ungated(call), _) = end(text) else {
        panic!("not reported");
    };
    assert_eq!((&*call.tenant, &*shown(&call.actual)), ("t", "c=2"));
    assert_eq!(
        [&call.cost, &call.cost_max].map(shown),
        ["a=1 b=1 c=5", "b=9"]
    );
}

#[test]
fn a_refused_call_that_envoy_has_sent_is_charged() {
    let (Ended::Ungated(call), _) = end("grant=refused attempts=1 | target=a cost.b=3") else {
        panic!("not reported");
    };
    assert_eq!(shown(&call.cost), "b=3");
    assert_eq!(end("grant=refused attempts=0 | target=a").0, Ended::Nothing);
}

#[test]
fn hits_beside_a_grant_need_a_dimension() {
    let (Ended::Ungated(call), warnings) = end("grant=none +800 | target=a") else {
        panic!("not reported");
    };
    assert_eq!(shown(&call.cost), "requests=1");
    assert!(warnings[0].contains("needs the key actual"), "{warnings:?}");
}

#[test]
fn statuses_are_in_the_order_of_the_descriptors() {
    let counted = descriptors::dimensions(&request("target=a | cost=tokens +5 | cost.requests=1"));
    let metrics = Metrics::new(SpanMetrics::default());
    let codes = |dimension: &str| {
        let mut failure = Failure::new(http::StatusCode::TOO_MANY_REQUESTS, "DEADLINE", "");
        failure.details().own_limit = Some(weir_json::OwnLimit {
            each: "tenant".into(),
            only: String::new(),
            dimension: dimension.into(),
            room_in_ms: None,
            reservation: None,
            refuse_with: None,
            credit: None,
            restored: None,
        });
        let answer = answer::refused(failure, &metrics, &counted);
        assert_eq!(answer.overall_code(), Code::OverLimit);
        Vec::from_iter(answer.statuses.iter().map(|it| it.code()))
    };
    assert_eq!(codes("tokens"), [Code::Ok, Code::OverLimit, Code::Ok]);
    assert_eq!(codes("micro_usd"), [Code::OverLimit; 3]);
}

#[test]
fn the_answer_leaves_before_the_timeout() {
    let now = Instant::now();
    let cases = [
        (Some(0), 0, 0),
        (Some(20), 15, 10),
        (Some(5000), 4500, 4000),
        (Some(60_000), 9500, 9000),
        (None, 9500, 9000),
    ];
    for (timeout, answer_by, wait_max) in cases {
        let clock = Clock::new(now, timeout.map(|it| now + Duration::from_millis(it)));
        let found = [clock.answer_by - now, clock.wait_max];
        assert_eq!(found, [answer_by, wait_max].map(Duration::from_millis));
    }
}

/// Mostly what a configuration has, so that the deeper checks are reached.
fn any_descriptor() -> impl Strategy<Value = RateLimitDescriptor> {
    let known = "target|tenant|priority|id|wait_ms|send_within_ms|grant|status|attempts|host|path|\
                 (cost|cost_max|actual)(\\.[ab])?|(label|header)\\.[ab]";
    let key = prop_oneof![20 => known, 1 => "(cost\\.|label\\.)?(?s:.){0,300}"];
    let words = select(&["none", "refused", "g*2", "-1", "1e3", "1e999", "0.5"][..]);
    let value =
        prop_oneof![6 => "[012ab]", 3 => words.prop_map(String::from), 1 => "(?s:.){0,300}"];
    let entry = (key, value).prop_map(|(key, value)| Entry { key, value });
    let hits = prop::option::weighted(0.2, prop_oneof![0..3_u64, any::<u64>()]);
    (prop::collection::vec(entry, 0..3), hits).prop_map(|(entries, hits)| RateLimitDescriptor {
        entries,
        hits_addend: hits,
        ..RateLimitDescriptor::default()
    })
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 2000, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn any_descriptors_are_read_as_they_stand_or_refused(
        more in prop::collection::vec(any_descriptor(), 0..4),
        hits_addend in prop_oneof![4 => 0..2_u32, 1 => any::<u32>()],
    ) {
        let mut message = RateLimitRequest { hits_addend, ..request("target=a tenant=b") };
        message.descriptors.extend(more);
        let entries = message.descriptors.iter().flat_map(|it| &it.entries);
        let entries = Vec::from_iter(entries.filter(|it| !it.value.is_empty()));
        let has_grant = entries.iter().any(|it| it.key == "grant");
        match descriptors::read(&message) {
            Ok(Question::Ended(_, warnings)) => {
                prop_assert!(has_grant);
                prop_assert!(warnings.iter().map(String::len).sum::<usize>() < 1024);
            }
            Ok(Question::Asked(asked)) => {
                let Asked { call, id } = *asked;
                prop_assert!(!has_grant && !call.cost.is_empty());
                for Entry { key, value } in entries {
                    let is_taken = match key.split_once('.').unwrap_or((key, "")) {
                        ("target", "") => call.target == *value,
                        ("tenant", "") => call.tenant == *value,
                        ("priority", "") => call.priority == *value,
                        ("id", "") => id.as_ref() == Some(value),
                        ("wait_ms", "") => Ok(call.wait) == millis(value),
                        ("send_within_ms", "") => Ok(call.send_within) == millis(value),
                        ("label", name) => call.labels.get(name) == Some(value),
                        ("cost", "") => call.cost.contains_key(value),
                        ("cost_max", "") => call.is_peek || call.cost_max.contains_key(value),
                        ("cost" | "cost_max", _) if call.is_peek => units(value) == Ok(0),
                        ("cost", name) => Ok(call.cost[name]) == units(value),
                        ("cost_max", name) => Ok(call.cost_max[name]) == units(value),
                        _ => false,
                    };
                    prop_assert!(is_taken, "{key}={value} is not in {call:?}");
                }
            }
            Err(failure) => {
                let problem = failure.problem();
                prop_assert!(!has_grant && problem.status == 400 && problem.detail.len() < 1024);
            }
        }
    }
}

/// Asks a node with the descriptors of [`request`]. Returns whether the answer and each of its statuses say `OK`, and the body for Envoy's user.
pub(in crate::frontend) async fn ask_node(
    node: &tonic::transport::Channel,
    descriptors: &str,
) -> (Vec<bool>, String) {
    use http_body_util::{BodyExt, Full};
    let message = request(descriptors);
    let length = u32::try_from(message.encoded_len()).unwrap().to_be_bytes();
    let body = [&[0], &length[..], &message.encode_to_vec()].concat();
    let request = http::Request::post(ENVOY_PATH).header("content-type", "application/grpc");
    let request = request.body(Body::new(Full::new(bytes::Bytes::from(body))));
    let response = tower::ServiceExt::oneshot(node.clone(), request.unwrap()).await;
    let bytes = response.unwrap().into_body().collect().await.unwrap();
    let answer = wire::RateLimitResponse::decode(&bytes.to_bytes()[5..]).unwrap();
    let codes = answer.statuses.iter().map(|it| it.code);
    let codes = [answer.overall_code].into_iter().chain(codes);
    let are_ok = codes.map(|it| it == i32::from(Code::Ok)).collect();
    (are_ok, String::from_utf8(answer.raw_body).unwrap())
}

#[test]
fn skimming_drops_only_the_end_of_a_call_for_which_there_is_nothing_to_do() {
    for (text, is_dropped) in [
        ("target=t | grant=refused attempts=0", true),
        ("grant= | grant=refused", true),
        ("target=t | grant=refused attempts=1", false),
        ("target=t | grant=none attempts=1", false),
        ("target=t | grant=g attempts=0 | grant=refused", false),
        ("target=t | negative grant=refused", false),
    ] {
        let message = request(text);
        let skimmed = descriptors::skim(&message);
        assert_eq!(skimmed == Skimmed::EndOfRefused, is_dropped, "{text}");
        let read = descriptors::read(&message);
        let is_nothing = matches!(read, Ok(Question::Ended(Ended::Nothing, _)));
        assert_eq!(is_nothing, is_dropped, "{text}");
    }
}
