//! Settling a guard with its provider's response, with and without a cluster.

use super::fake::Fake;
use super::net::Link;
use std::time::Duration;
use weir_client::provider::{Response, Verdict};
use weir_client::{Call, Client, Error, EstimateCause, Guard, Outcome, Settlement};
use weir_proto::v1::{self, CallOutcome};

const NOTHING: [(&str, u64); 0] = [];
const USAGE: &str = r#"{"usage":{"prompt_tokens":30,"completion_tokens":5,"prompt_tokens_details":{"cached_tokens":20}}}"#;

async fn admitted(client: &Client) -> Guard {
    let call = Call::new("llm", "acme", "").cost("requests", 1);
    let call = call.cost("tokens", 100).cost("input_tokens", 90);
    client.admit_wait(&call).await.unwrap()
}

fn response(status: u16, headers: &[(&str, &str)], body: &str) -> Response {
    let after = Duration::from_millis(3);
    let mut response = Response::new("POST", status, headers.iter().copied(), after);
    response.feed(body.as_bytes());
    response.end();
    response
}

#[test]
fn the_usage_of_a_stored_answer_is_not_charged_again() {
    for (path, is_read) in [
        ("/v1/chat/completions", true),
        ("/v1/chat/completions/chatcmpl-1", false),
        ("/v1/responses/resp_1/cancel", false),
    ] {
        let mut response = Response::new("POST", 200, [("", ""); 0], Duration::ZERO).at_path(path);
        response.feed(USAGE.as_bytes());
        response.end();
        assert_eq!(
            v1::ProviderResponse::from(response).usage.is_empty(),
            !is_read,
            "{path}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn the_node_s_verdict_is_returned_and_no_guess_overrides_it() {
    let fake = Fake::start();
    fake.world().verdict = (v1::Verdict::Exhausted, 7_000_000);
    let refusal = || response(429, &[("retry-after", "2")], r#"{"message":"no"}"#);
    let guard = admitted(&fake.client()).await;
    let read = guard.settle_response(refusal(), [("images", 2)]).await;
    let read = read.unwrap();
    assert_eq!(read.receipt.settlement, Settlement::Applied);
    assert_eq!((read.verdict, read.is_local), (Verdict::Exhausted, false));
    assert_eq!(read.retry_in, Duration::from_secs(7));
    let [release] = fake.world().releases.clone().try_into().unwrap();
    assert_eq!(release.outcome(), CallOutcome::Unspecified);
    assert_eq!((release.retry_after_us, release.actual["images"]), (0, 2));
    assert_eq!(release.response, Some(refusal().into()));
}

#[tokio::test(start_paused = true)]
async fn the_node_decides_on_failover_unless_it_is_too_old() {
    let fake = Fake::start();
    fake.world().verdict = (v1::Verdict::Failed, 0);
    let client = fake.client();
    for (status, told, expected) in [
        (400, Some(true), true),
        (502, Some(false), false),
        (400, None, false),
        (502, None, true),
    ] {
        fake.world().fail_over = told;
        let guard = admitted(&client).await;
        let read = guard.settle_response(response(status, &[], "{}"), NOTHING);
        assert_eq!(read.await.unwrap().fail_over, expected, "{status} {told:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_release_in_the_background_is_delivered_before_shutdown() {
    let fake = Fake::start();
    let client = fake.client();
    let guard = admitted(&client).await;
    guard.settle_response_later(response(200, &[], USAGE));
    client.shutdown().await;
    let [release] = fake.world().releases.clone().try_into().unwrap();
    assert_eq!(release.response, Some(response(200, &[], USAGE).into()));
}

#[tokio::test(start_paused = true)]
async fn an_older_node_gets_the_obvious_outcome() {
    let fake = Fake::start();
    fake.world().needs_outcome = true;
    let refusal = response(429, &[("retry-after", "2")], "");
    let guard = admitted(&fake.client()).await;
    let read = guard.settle_response(refusal, NOTHING).await.unwrap();
    assert_eq!((read.verdict, read.is_local), (Verdict::Throttled, true));
    let [release] = fake.world().releases.clone().try_into().unwrap();
    assert_eq!(release.outcome(), CallOutcome::Throttled);
    assert_eq!(release.retry_after_us, 2_000_000);
}

#[tokio::test(start_paused = true)]
async fn an_older_node_gets_it_from_the_background_too() {
    let fake = Fake::start();
    fake.world().needs_outcome = true;
    let client = fake.client();
    let refusal = response(429, &[("retry-after", "2")], "");
    admitted(&client).await.settle_response_later(refusal);
    client.shutdown().await;
    let [release] = fake.world().releases.clone().try_into().unwrap();
    assert_eq!(release.outcome(), CallOutcome::Throttled);
    assert_eq!(release.retry_after_us, 2_000_000);
}

#[tokio::test(start_paused = true)]
async fn a_malformed_release_is_sent_again_without_its_result() {
    let fake = Fake::start();
    fake.world().feature_level = 5;
    fake.world().refuses_results = true;
    let client = fake.client();
    let refused = admitted(&client).await.settle(Outcome::Ok, [("tokens", 7)]);
    assert!(matches!(refused.await, Err(Error::Invalid { .. })));
    let guard = admitted(&client).await;
    let read = guard.settle_response(response(200, &[], USAGE), NOTHING);
    assert_eq!(read.await.unwrap().verdict, Verdict::Ok);
    let guard = admitted(&client).await;
    guard.settle_response_later(response(500, &[], USAGE));
    assert_eq!(client.shutdown().await.releases_lost, 0);
    let releases = fake.world().releases.clone();
    let outcomes = Vec::from_iter(releases.iter().map(|it| it.outcome()));
    assert_eq!(outcomes, [CallOutcome::Ok, CallOutcome::Ok, CallOutcome::Failed]);
}

#[tokio::test(start_paused = true)]
async fn in_an_outage_status_and_retry_after_decide() {
    let date = ("date", "Tue, 01 Sep 2026 10:00:00 GMT");
    let until = ("retry-after", "Tue, 01 Sep 2026 10:00:09 GMT");
    let (two, quota) = (("retry-after", "2"), r#"{"code":"insufficient_quota"}"#);
    let cases = [
        (response(200, &[two], ""), Verdict::Ok, 0),
        (response(200, &[], r#"{"error":"x"}"#), Verdict::Failed, 0),
        (
            response(429, &[two, ("retry-after-ms", "1500")], ""),
            Verdict::Throttled,
            1_500,
        ),
        (response(429, &[date, until], ""), Verdict::Throttled, 9_000),
        (
            response(429, &[("retry-after", "-1")], ""),
            Verdict::Throttled,
            0,
        ),
        (response(429, &[], quota), Verdict::Exhausted, 0),
        (response(403, &[two], ""), Verdict::Throttled, 2_000),
        (response(403, &[], ""), Verdict::Failed, 0),
        (response(413, &[], ""), Verdict::TooLarge, 0),
        (response(529, &[two], ""), Verdict::Overloaded, 2_000),
        (Response::missing(), Verdict::Failed, 0),
    ];
    let fake = Fake::start();
    let client = fake.client();
    let mut granted = Some(admitted(&client).await);
    fake.net.set_all(Link::Hung);
    for (response, verdict, retry_in_ms) in cases {
        let guard = match granted.take() {
            Some(guard) => guard,
            None => admitted(&client).await,
        };
        let read = guard.settle_response(response, NOTHING).await.unwrap();
        let found = (read.verdict, read.retry_in.as_millis(), read.is_local);
        assert_eq!(found, (verdict, retry_in_ms, true));
    }
}

#[tokio::test(start_paused = true)]
async fn an_ungated_call_is_reported_with_its_usage() {
    let mut partial = Response::new("POST", 200, [("", ""); 0], Duration::ZERO);
    partial.feed(USAGE.as_bytes());
    let cases = [
        (response(200, &[], USAGE), [35, 10, 5, 20]),
        (partial, [100, 90, 5, 20]),
        (response(200, &[], "{}"), [100, 90, 0, 0]),
        (response(429, &[], ""), [0, 0, 0, 0]),
    ];
    for (response, expected) in cases {
        let fake = Fake::start();
        let client = fake.client();
        fake.net.set_all(Link::Hung);
        admitted(&client).await.settle_response_later(response);
        fake.net.set_all(Link::Up);
        tokio::time::sleep(Duration::from_secs(20)).await;
        let actual = fake.world().reports[0].calls[0].actual.clone();
        let found = ["tokens", "input_tokens", "output_tokens", "cache_read"];
        let found = found.map(|it| actual.get(it).copied().unwrap_or(0));
        assert_eq!((found, actual["requests"]), (expected, 1));
    }
}

#[tokio::test(start_paused = true)]
async fn a_call_that_outlasts_an_outage_is_reported_as_running_and_then_with_its_response() {
    let fake = Fake::start();
    fake.world().feature_level = 5;
    let client = fake.client();
    fake.net.set_all(Link::Hung);
    let guard = admitted(&client).await;
    fake.net.set_all(Link::Up);
    tokio::time::sleep(Duration::from_secs(20)).await;
    let headers = [("retry-after", "2"), ("x-input-token-count", "30")];
    let read = guard
        .settle_response(response(200, &headers, USAGE), NOTHING)
        .await;
    assert_eq!(read.unwrap().receipt.settlement, Settlement::Recorded);
    assert_eq!(client.shutdown().await.reports_done, 1);
    let calls = fake
        .world()
        .reports
        .iter()
        .flat_map(|it| it.calls.clone())
        .collect::<Vec<_>>();
    let [running, ended] = calls.try_into().unwrap();
    assert_eq!(
        (running.running, running.cost["tokens"], running.response),
        (true, 100, None)
    );
    assert_eq!(
        (ended.running, ended.outcome(), ended.attempt),
        (false, CallOutcome::Ok, running.attempt)
    );
    assert_eq!(
        ended.response,
        Some(response(200, &headers[1..], USAGE).into())
    );
    assert!(running.actual.is_empty() && ended.actual.is_empty());
}

#[tokio::test(start_paused = true)]
async fn an_older_cluster_gets_the_totals_of_a_long_usage_object() {
    let long =
        serde_json::json!({"usage": {"n": 1, "steps": vec![serde_json::json!({"n": 1}); 300]}});
    for (level, is_whole) in [(4, false), (5, true)] {
        let fake = Fake::start();
        fake.world().feature_level = level;
        let guard = admitted(&fake.client()).await;
        let settled = guard.settle_response(response(200, &[], &long.to_string()), NOTHING);
        settled.await.unwrap();
        let usage = fake.world().releases[0].response.clone().unwrap().usage;
        let expected = if is_whole {
            long["usage"].to_string()
        } else {
            r#"{"n":1}"#.to_owned()
        };
        assert_eq!(usage, expected);
    }
}

#[tokio::test(start_paused = true)]
async fn another_client_releases_a_batch_by_the_text_of_its_grant() {
    let fake = Fake::start();
    let guard = admitted(&fake.client()).await;
    let name = guard.grant().unwrap().to_string();
    fake.world().estimated = v1::EstimateCause::Background;
    fake.world().ignored = 0b10;
    let created = response(200, &[], r#"{"object":"batch"}"#);
    let read = guard
        .settle_response(created, [("tokns", 1), ("requests", 1)])
        .await;
    let receipt = read.unwrap().receipt;
    assert_eq!(
        (receipt.estimated(), receipt.ignored()),
        (Some(EstimateCause::Background), &["tokns"][..])
    );

    let (other, grant) = (fake.client(), name.parse::<weir_client::Grant>().unwrap());
    let ended = |tier: &str| Response::of_usage(r#"{"n":1}"#).service_tier(tier);
    let refused = other
        .settle_response("llm", grant, ended("a\nb"), NOTHING)
        .await;
    assert!(
        matches!(refused, Err(Error::Invalid { message }) if message.starts_with("service_tier"))
    );
    other
        .settle_response("llm", grant, ended("batch"), NOTHING)
        .await
        .unwrap();
    let [first, last] = fake.world().releases.clone().try_into().unwrap();
    assert_eq!(first.grant, last.grant);
    let told = [first, last].map(|it| it.response.unwrap());
    let told = told
        .each_ref()
        .map(|it| (it.background, &*it.service_tier, &*it.usage));
    assert_eq!(told, [(true, "", ""), (false, "batch", r#"{"n":1}"#)]);
}
