//! Ends of calls that reach the cluster long after the calls.

use super::fake::Fake;
use super::net::Link;
use std::time::Duration;
use tokio::time::{Instant, sleep};
use weir_client::provider::Response;
use weir_client::{Call, Client, Error, Guard, Handle, Outcome, Settlement};
use weir_proto::v1::CallOutcome;

const SECOND: Duration = Duration::from_secs(1);
const NOTHING: [(&str, u64); 0] = [];

fn start() -> (Fake, Client) {
    let fake = Fake::start();
    fake.world().feature_level = 5;
    let client = fake.client();
    (fake, client)
}

async fn admitted(client: &Client) -> Guard {
    let call = Call::new("llm", "acme", "p1").cost("tokens", 800);
    client.admit_wait(&call).await.unwrap()
}

fn response(status: u16, body: &str) -> Response {
    let headers = [("retry-after", "20"), ("x-ratelimit-remaining", "0")];
    let mut response = Response::new("POST", status, headers, SECOND);
    response.feed(body.as_bytes());
    response.end();
    response
}

#[tokio::test(start_paused = true)]
async fn releases_outlast_an_outage_without_waits_that_have_passed() {
    let (fake, client) = start();
    let (served, refused) = (admitted(&client).await, admitted(&client).await);
    let (unsent, held) = (admitted(&client).await, admitted(&client).await);
    let grants = [&served, &refused, &unsent, &held].map(|it| it.grant().unwrap());
    fake.net.set_all(Link::Dead);
    served.settle_response_later(response(200, r#"{"usage":{"total_tokens":7}}"#));
    refused.settle_response_later(response(429, "try again in 20s"));
    assert_eq!(unsent.not_sent().await, Ok(Settlement::Pending));
    let hour = Outcome::Throttled {
        retry_after: 3_600 * SECOND,
        dimension: None,
    };
    assert_eq!(held.settle(hour, NOTHING).await, Ok(Settlement::Pending));
    sleep(60 * SECOND).await;
    let before = client.stats().retries;
    sleep(60 * SECOND).await;
    let tries = client.stats().retries - before;
    assert!((5..=31).contains(&tries), "{tries} in a minute");
    let began = Instant::now();
    assert_eq!(client.clone().shutdown().await.releases_pending, 4);
    assert_eq!(began.elapsed(), Duration::ZERO);

    fake.net.set_all(Link::Up);
    sleep(20 * SECOND).await;
    let stats = client.stats();
    assert_eq!((stats.releases_pending, stats.releases_lost), (0, 0));
    let releases = fake.world().releases.clone();
    let [served, refused, unsent, held] = grants.map(|grant| {
        let found = releases.iter().find(|it| it.grant == Some(grant.into()));
        found.unwrap().clone()
    });
    let response = served.response.unwrap();
    assert!(response.usage.contains('7') && response.headers.is_empty());
    assert_eq!(refused.outcome(), CallOutcome::Throttled);
    assert_eq!((refused.retry_after_us, refused.response), (0, None));
    assert_eq!(unsent.outcome(), CallOutcome::NotSent);
    let wait_s = held.retry_after_us / 1_000_000;
    assert!((3_455..=3_481).contains(&wait_s), "{wait_s}");
}

#[tokio::test(start_paused = true)]
async fn a_shutdown_waits_for_kept_releases_once_their_shard_has_answered() {
    let (fake, client) = start();
    let guard = admitted(&client).await;
    fake.net.set_all(Link::Dead);
    drop(guard);
    sleep(60 * SECOND).await;
    fake.net.set_all(Link::Up);
    sleep(Duration::from_millis(1)).await;
    let _detached = admitted(&client).await.detach();
    let stats = client.shutdown().await;
    assert_eq!((stats.releases_pending, stats.releases_lost), (0, 0));
    assert_eq!(fake.world().releases.len(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_release_leaves_a_dead_connection_once_calls_are_gated_again() {
    let mut delays = Vec::new();
    for tenths in (5..80).step_by(5) {
        let (fake, _) = start();
        // A release gets so long after slow answers, when the retry budget is used up.
        let options = fake.options().try_timeout(8 * SECOND);
        let client = Client::new(options.answer_within(SECOND / 2)).unwrap();
        let guard = admitted(&client).await;
        fake.net.set_all(Link::Dropped);
        drop(guard);
        let back = async {
            sleep(tenths * SECOND / 10).await;
            fake.net.set_all(Link::Up);
        };
        let gated = async {
            while admitted(&client).await.is_ungated() {
                sleep(SECOND / 10).await;
            }
        };
        tokio::join!(gated, back);
        let since = Instant::now();
        while client.stats().releases_pending > 0 {
            sleep(SECOND / 100).await;
        }
        delays.push(since.elapsed());
    }
    assert!(delays.iter().all(|it| *it < SECOND * 5 / 2), "{delays:?}");
}

#[tokio::test(start_paused = true)]
async fn a_release_is_given_up_after_a_day() {
    let (fake, client) = start();
    let guard = admitted(&client).await;
    fake.net.set_all(Link::Dead);
    drop(guard);
    sleep(20 * SECOND).await;
    tokio::time::advance(23 * 3_600 * SECOND).await;
    sleep(20 * SECOND).await;
    assert_eq!(client.stats().releases_pending, 1);
    tokio::time::advance(3_600 * SECOND).await;
    sleep(20 * SECOND).await;
    let stats = client.stats();
    assert_eq!((stats.releases_pending, stats.releases_lost), (0, 1));
}

#[tokio::test(start_paused = true)]
async fn another_client_settles_the_batch_of_an_ungated_call() {
    let (fake, client) = start();
    let _detached = admitted(&client).await.detach();
    fake.net.set_all(Link::Dead);
    let guard = admitted(&client).await;
    assert!(guard.is_ungated());
    let text = guard.handle().unwrap().to_string();
    guard.settle_response_later(response(200, "{}").in_background());
    fake.net.set_all(Link::Up);
    sleep(10 * SECOND).await;

    assert!((0..text.len()).all(|at| text.split_at(at).0.parse::<Handle>().is_err()));
    let (other, handle) = (fake.client(), text.parse::<Handle>().unwrap());
    let wrong = other.settle_handle("other", handle.clone(), Outcome::Ok, NOTHING);
    assert!(matches!(wrong.await, Err(Error::Invalid { .. })));
    let ended = Response::of_usage(r#"{"total_tokens":7}"#).service_tier("batch");
    let settled = other.settle_response("llm", handle, ended, NOTHING).await;
    assert_eq!(settled.unwrap().receipt.settlement, Settlement::Applied);
    let reports = fake.world().reports.clone();
    let calls = Vec::from_iter(reports.into_iter().flat_map(|it| it.calls));
    let (first, last) = (calls.first().unwrap(), calls.last().unwrap());
    assert_eq!(calls.len(), 2);
    assert_eq!(
        (&first.admission_id, first.attempt, &first.cost),
        (&last.admission_id, last.attempt, &last.cost)
    );
    assert!(first.response.as_ref().unwrap().background && !last.running);
    assert_eq!(last.response.as_ref().unwrap().service_tier, "batch");
}

#[tokio::test(start_paused = true)]
async fn a_kept_release_that_is_refused_goes_without_its_result() {
    let (fake, client) = start();
    let guard = admitted(&client).await;
    fake.net.set_all(Link::Dead);
    guard.settle_response_later(response(500, "broken"));
    sleep(60 * SECOND).await;
    fake.world().needs_outcome = true;
    fake.net.set_all(Link::Up);
    sleep(20 * SECOND).await;
    let stats = client.stats();
    assert_eq!((stats.releases_pending, stats.releases_lost), (0, 0));
    let release = fake.world().releases.last().cloned().unwrap();
    assert_eq!(release.outcome(), CallOutcome::Failed);
    assert_eq!(release.response, None);
}

#[tokio::test(start_paused = true)]
async fn a_failed_call_passes_its_whole_response_on() {
    let (fake, client) = start();
    let served = Response::of_usage(r#"{"total_tokens":7}"#).failed();
    let guard = admitted(&client).await;
    guard.settle_response(served, NOTHING).await.unwrap();
    let release = fake.world().releases.last().cloned().unwrap();
    assert_eq!(release.outcome(), CallOutcome::Failed);
    let response = release.response.unwrap();
    assert_eq!((response.status, response.partial), (200, false));
}

#[tokio::test(start_paused = true)]
async fn a_client_that_starts_at_an_empty_node_learns_the_feature_level_from_the_leader() {
    for leader in 1..=3 {
        let (fake, client) = start();
        fake.world().leader = Some(leader);
        fake.world().empty = Vec::from_iter((1..=3).filter(|it| *it != leader));
        let _guard = admitted(&client).await;
        tokio::time::sleep(SECOND).await;
        assert!(client.bills_calls(), "node {leader} leads");
    }
}
