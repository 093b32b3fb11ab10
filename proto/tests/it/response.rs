//! A provider's response in a release: its bounds, what the caller's own words change in it, and the verdict's way back.

use crate::generate_providers::{self, VERDICTS};
use crate::{generate, wire};
use proptest::collection::btree_map;
use proptest::prelude::*;
use prost::Message;
use std::collections::BTreeMap;
use weir_admission::limits::DIMENSIONS_MAX;
use weir_admission::{
    CallOutcome, DimensionName, Operation, Release, ReleaseOutcome, Response, ShardId, Stamp,
    Verdict, WorkerOperation,
};
use weir_proto::call::{self, Answer, Meaning, NameCache, Unparsed, implied_response};
use weir_proto::convert::{RequestContext, link, release, session};
use weir_proto::limits::{RESPONSE_BYTES_MAX, RESPONSE_HEADERS_MAX};
use weir_proto::response::is_passed_on;
use weir_proto::stored::encode_batch;
use weir_proto::v1;

const SHARDS: u32 = 16;

/// Checks `release` as a request with a response, after `change`.
fn check(
    release: &Release,
    change: impl FnOnce(&mut v1::ReleaseRequest),
) -> (Release, Option<Unparsed>) {
    let mut request = wire::release(release, SHARDS);
    request.response = Some(v1::ProviderResponse {
        status: 429,
        error: "private".into(),
        ..Default::default()
    });
    change(&mut request);
    let context = RequestContext {
        principal: &release.principal,
        shards: SHARDS,
        wakes: false,
    };
    let checked = call::Release::from(request).check(&mut NameCache::default(), context);
    let (Operation::Worker(WorkerOperation::Release(release)), unparsed) = checked.unwrap() else {
        panic!("not a release");
    };
    (Release::clone(&release), unparsed)
}

fn say_nothing(request: &mut v1::ReleaseRequest) {
    (request.outcome, request.retry_after_us) = (0, 0);
    request.actual.clear();
}

#[test]
fn only_headers_about_limits_and_usage_are_passed_on() {
    for (name, is) in [
        ("Date", true),
        ("X-RateLimit-Remaining-Tokens", true),
        ("x-rate-limit-reset", true),
        ("retry-after-ms", true),
        ("X-Shopify-Shop-Api-Call-Limit", true),
        ("x-amzn-ErrorType", true),
        ("X-Amzn-Bedrock-Input-Token-Count", true),
        ("x-update", false),
        ("authorization", false),
        ("set-cookie", false),
        ("", false),
    ] {
        assert_eq!(is_passed_on(name), is, "{name}");
    }
}

#[test]
fn what_is_beyond_a_bound_is_left_out() {
    let widest = |number: usize| (format!("ratelimit{number:0119}"), "v".repeat(512));
    let mut response = v1::ProviderResponse {
        status: u32::MAX,
        headers_after_us: u64::MAX,
        headers: (0..40).map(widest).collect(),
        error: format!("x{}", "é".repeat(3000)),
        usage: " ".repeat(8192),
        partial: true,
        model: "m".repeat(128),
        service_tier: "t".repeat(128),
        output_bytes: Some(u64::MAX),
        background: true,
        request: Some(v1::SentRequest {
            renamed: true,
            flex: true,
            characters: u32::MAX,
            images: u32::MAX,
            seconds: u32::MAX,
        }),
    };
    let beyond = [
        ("authorization".into(), "secret".into()),
        ("a-ratelimit".into(), "1".repeat(513)),
        (format!("{}ratelimit", "a".repeat(120)), "1".into()),
    ];
    response.headers.extend(beyond);
    response.trim();
    let kept: BTreeMap<_, _> = (0..RESPONSE_HEADERS_MAX).map(widest).collect();
    assert_eq!(response.headers, kept);
    assert_eq!((response.error.len(), response.usage.len()), (4095, 8192));
    assert_eq!(response.headers_after_us, 0);
    assert!(response.encoded_len() <= RESPONSE_BYTES_MAX);
    for text in [
        &mut response.usage,
        &mut response.model,
        &mut response.service_tier,
    ] {
        text.push(' ');
    }
    response.trim();
    assert_eq!(
        [response.usage, response.model, response.service_tier],
        [""; 3]
    );
}

#[test]
fn a_verdict_crosses_a_link() {
    for &verdict in VERDICTS {
        let answer = |verdict| {
            let response = Response {
                verdict,
                wait: 7,
                ..Response::default()
            };
            Answer::Release(ReleaseOutcome::Already.into()).or_meaning(Some(Meaning::of(&response)))
        };
        let read = link::read_answer(session::write_answer(1, Ok(answer(verdict))), ShardId(0));
        let is_unpaid = verdict == Verdict::Unpaid;
        let told = if is_unpaid {
            Verdict::Exhausted
        } else {
            verdict
        };
        assert_eq!(read, Some(Ok(answer(told))));
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn a_response_alone_tells_outcome_and_use(
        (sent, parsed, actual) in (generate::release(), generate_providers::response(), generate::amounts()),
    ) {
        let (mut release, unparsed) = check(&sent, say_nothing);
        unparsed.unwrap().complete(&mut release, parsed.clone(), &actual);
        let outcome = parsed.outcome();
        prop_assert_eq!(release, Release { outcome, actual, response: Some(Box::new(parsed)), ..sent });
    }

    #[test]
    fn what_the_caller_says_wins(
        (sent, named) in (generate::release(), generate::dimension()),
        (parsed, actual, earlier) in (generate_providers::response(), generate::amounts(), generate_providers::response()),
    ) {
        let is_throttled = matches!(sent.outcome, CallOutcome::Throttled { .. });
        let named = is_throttled.then_some(named);
        let text = named.as_ref().map(DimensionName::to_string).unwrap_or_default();
        let (mut release, unparsed) = check(&sent, |it| it.throttled_dimension = text);
        prop_assert_eq!(&release, &sent);
        prop_assert_eq!(unparsed.is_none(), sent.outcome == CallOutcome::NotSent);
        let Some(unparsed) = unparsed else { return Ok(()) };
        let mut again = release.clone();
        unparsed.complete(&mut release, parsed.clone(), &actual);
        let response = release.response.as_deref().unwrap();

        let outcome = if sent.outcome == (CallOutcome::Throttled { retry_after: 0 }) {
            CallOutcome::Throttled { retry_after: parsed.wait }
        } else {
            sent.outcome
        };
        prop_assert_eq!((release.outcome, response.outcome()), (outcome, outcome));
        if std::mem::discriminant(&parsed.outcome()) == std::mem::discriminant(&outcome) {
            prop_assert_eq!(response.verdict, parsed.verdict);
        }
        prop_assert!(named.is_none() || response.dimension == named);
        for (merged, of_response) in [(&release.actual, &actual), (&response.counted, &parsed.counted)] {
            for (dimension, units) in merged.iter() {
                prop_assert_eq!(Some(units), sent.actual.get(dimension).or(of_response.get(dimension)));
            }
            prop_assert!(sent.actual.iter().all(|(it, _)| merged.get(it).is_some()));
            let is_overruled = outcome == CallOutcome::Ok && parsed.verdict != Verdict::Ok;
            for (dimension, units) in of_response.iter().filter(|(it, _)| sent.actual.get(it).is_none()) {
                let expected = (units > 0 || !is_overruled).then_some(units);
                prop_assert!(merged.len() == DIMENSIONS_MAX || merged.get(dimension) == expected);
            }
        }
        prop_assert!(encode_batch(Stamp::ZERO, &[release.clone().into()]).is_ok());

        // As on a leader, after another node has passed the release on.
        unparsed.complete(&mut again, earlier.clone(), &earlier.counted);
        let passed_on = release::read_unparsed(release::write_unparsed(&unparsed)).unwrap();
        passed_on.complete(&mut again, parsed, &actual);
        prop_assert_eq!(again, release);
        let shown = format!("{passed_on:?}");
        prop_assert!(!shown.contains("private"));
    }

    #[test]
    fn no_response_makes_a_release_invalid(
        (sent, status, headers_after_us) in (generate::release(), any::<u32>(), any::<u64>()),
        (headers, error, usage) in (btree_map("(ratelimit)?.{0,3}", ".{0,3}", 0..80), ".{0,9}", ".{0,9}"),
    ) {
        let (error, usage) = (error.repeat(999), usage.repeat(999));
        let mut response = v1::ProviderResponse { status, headers_after_us, headers, error, usage, partial: false, ..Default::default() };
        let (_, unparsed) = check(&sent, |it| {
            say_nothing(it);
            it.response = Some(response.clone());
        });
        response.trim();
        prop_assert_eq!(unparsed.as_ref().map(Unparsed::response), Some(&response));
    }

    #[test]
    fn the_response_that_a_release_implies_has_its_outcome_and_use(release in generate::release()) {
        let implied = implied_response(&release, None).map(|it| (it.outcome(), it.counted));
        let was_sent = release.outcome != CallOutcome::NotSent;
        prop_assert_eq!(implied, was_sent.then_some((release.outcome, release.actual)));
    }
}
