//! Tests the mock provider over real HTTP, and both kinds of fleet against it.

use super::cluster::Cluster;
use super::fleet::chat::{Chat, Reply};
use super::fleet::gated::Gate;
use super::fleet::workload::Workload;
use super::fleet::{Activity, DemoCall, Fleet, Step};
use super::limits::DRAIN_MAX;
use super::plan::Plan;
use super::provider::window::WindowKind;
use super::provider::{Provider, ProviderConfig, ProviderCounts};
use super::report::{Failover, Measured, Report, wrapped};
use super::run::{GatedRun, run_ungated};
use serde_json::{Value, json};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

fn provider_config(cap_requests: u64, cap_tokens: u64) -> ProviderConfig {
    ProviderConfig {
        cap_requests,
        cap_tokens,
        // Longer than any test, so that no call leaves the window.
        window: Duration::from_secs(600),
        kind: WindowKind::Sliding,
        counts: ProviderCounts::Use,
        rejected_counts: true,
        latency: (Duration::ZERO, Duration::from_millis(1)),
        completion_percent: (50, 50),
        halves_after: None,
        seed: 3,
    }
}

fn request(content: &str, max_tokens: u64) -> Value {
    json!({
        "model": "mock",
        "messages": [{ "role": "user", "content": content }],
        "max_tokens": max_tokens,
        "user": "aster",
        "metadata": { "priority": "p1" },
    })
}

async fn post(provider: &Provider, body: String) -> reqwest::Response {
    let url = format!("http://{}/v1/chat/completions", provider.address());
    let client = reqwest::Client::builder().no_proxy().build().unwrap();
    client.post(url).body(body).send().await.unwrap()
}

fn header<'a>(answer: &'a reqwest::Response, name: &str) -> &'a str {
    answer
        .headers()
        .get(name)
        .unwrap_or_else(|| panic!("no {name}"))
        .to_str()
        .unwrap()
}

#[tokio::test]
async fn the_provider_serves_counts_and_refuses_calls() {
    let provider = Provider::start(provider_config(2, 1_000)).unwrap();
    let served = post(&provider, request("12345678", 100).to_string()).await;
    assert_eq!(served.status(), 200);
    assert_eq!(header(&served, "x-ratelimit-limit-requests"), "2");
    assert_eq!(header(&served, "x-ratelimit-limit-tokens"), "1000");
    assert_eq!(header(&served, "x-ratelimit-remaining-requests"), "1");
    assert_eq!(header(&served, "x-ratelimit-remaining-tokens"), "948");
    assert!(header(&served, "x-ratelimit-reset-tokens").ends_with("ms"));
    let body: Value = served.json().await.unwrap();
    let usage = json!({ "prompt_tokens": 2, "completion_tokens": 50, "total_tokens": 52 });
    assert_eq!(body["usage"], usage);
    assert!(body["id"].as_str().unwrap().starts_with("chatcmpl-"));
    assert_eq!(body["choices"][0]["message"]["role"], "assistant");

    assert_eq!(
        post(&provider, request("a", 100).to_string())
            .await
            .status(),
        200
    );
    let refused = post(&provider, request("a", 100).to_string()).await;
    assert_eq!(refused.status(), 429);
    assert_eq!(header(&refused, "x-ratelimit-remaining-requests"), "0");
    let after_ms: u64 = header(&refused, "retry-after-ms").parse().unwrap();
    let after_s: u64 = header(&refused, "retry-after").parse().unwrap();
    assert!((590_000..=600_000).contains(&after_ms), "{after_ms}");
    assert_eq!(after_s, after_ms.div_ceil(1_000));
    let body: Value = refused.json().await.unwrap();
    assert_eq!(body["error"]["code"], "rate_limit_exceeded");
    assert_eq!(body["error"]["type"], "requests");

    let counts = provider.counts();
    let all = counts.total(
        |series| series.tenant == "aster" && series.priority == "p1",
        0..9,
    );
    assert_eq!((all.accepted, all.throttled, all.tokens), (2, 1, 103));
    assert_eq!(counts.worst_requests, 1.5, "refused calls count");
}

#[tokio::test]
async fn a_reservation_is_the_larger_of_max_tokens_and_the_prompt() {
    let config = ProviderConfig {
        counts: ProviderCounts::Reservation,
        ..provider_config(9, 1_000)
    };
    let provider = Provider::start(config).unwrap();
    for (prompt, remaining, used) in [(2, "900", 52), (300, "600", 350)] {
        let served = post(&provider, request(&"abcd".repeat(prompt), 100).to_string()).await;
        assert_eq!(header(&served, "x-ratelimit-remaining-tokens"), remaining);
        let body: Value = served.json().await.unwrap();
        assert_eq!(body["usage"]["total_tokens"], used);
    }
}

#[tokio::test]
async fn the_provider_refuses_invalid_requests() {
    let provider = Provider::start(provider_config(2, 1_000)).unwrap();
    let bad = [
        String::new(),
        "{".to_owned(),
        request("a", 0).to_string(),
        request("a", u64::MAX).to_string(),
        json!({ "model": "mock", "max_tokens": 5 }).to_string(),
    ];
    for body in bad {
        let answer = post(&provider, body.clone()).await;
        assert_eq!(answer.status(), 400, "{body}");
        let body: Value = answer.json().await.unwrap();
        assert_eq!(body["error"]["type"], "invalid_request_error");
    }
    assert_eq!(
        post(&provider, request(&"a".repeat(100_000), 5).to_string())
            .await
            .status(),
        413
    );
    assert!(provider.counts().series.is_empty());
}

/// Admits calls at a fixed interval and defers the others until their earliest start.
struct Pacer {
    chat: Chat,
    every: Duration,
    next: Mutex<Instant>,
}

impl Activity for Pacer {
    /// The call's earliest start, once assigned.
    type Memory = Option<Instant>;

    async fn run(
        &self,
        _worker: usize,
        call: &mut DemoCall<Option<Instant>>,
        _stop: &CancellationToken,
    ) -> Step {
        let now = Instant::now();
        let turn = *call.memory.get_or_insert_with(|| {
            let mut next = self.next.lock().unwrap();
            let turn = (*next).max(now);
            *next = turn + self.every;
            turn
        });
        if turn > now {
            return Step::Again(turn - now);
        }
        match self.chat.send(call).await {
            Reply::Served { .. } => Step::Done,
            Reply::Throttled { .. } | Reply::Failed => Step::Again(Duration::from_secs(1)),
        }
    }
}

/// Short runs against a provider with a window of one second.
fn short_plan() -> Plan {
    let provider = ProviderConfig {
        cap_requests: 60,
        cap_tokens: 60 * 400,
        window: Duration::from_secs(1),
        latency: (Duration::from_millis(5), Duration::from_millis(15)),
        completion_percent: (10, 70),
        ..provider_config(1, 1)
    };
    let workload = Workload::cross_priority(5);
    Plan {
        workload,
        provider,
        seconds: 5,
        warm_seconds: 1,
        kill_leader: false,
    }
}

async fn run_paced(plan: &Plan) -> Measured {
    let provider = Provider::start(plan.provider.clone()).unwrap();
    let chat = Chat::new(provider.address());
    // Two thirds of the cap leave room for timers that fire late and close together.
    let pacer = Pacer {
        chat,
        every: Duration::from_millis(25),
        next: Mutex::new(Instant::now()),
    };
    let warm = provider.epoch() + Duration::from_secs(plan.warm_seconds);
    let fleet = Fleet::start(plan.workload.clone(), Arc::new(pacer), warm).unwrap();
    tokio::time::sleep_until(provider.epoch() + Duration::from_secs(plan.seconds)).await;
    let counts = provider.counts();
    let figures = fleet.stop(DRAIN_MAX).await;
    let asks = counts.total(|_| true, 0..99).accepted;
    Measured {
        counts,
        figures,
        asks,
        span: plan.span(),
        failover: None,
    }
}

#[tokio::test]
async fn both_fleets_run_against_the_provider() {
    let plan = short_plan();
    let (ungated, paced) = tokio::join!(run_ungated(&plan), run_paced(&plan));
    let ungated = ungated.unwrap();
    let window = plan.provider.window;
    let (raw, gated) = (
        ungated.summary(&plan.workload, window),
        paced.summary(&plan.workload, window),
    );
    assert!(raw.share_429 > 0.1, "{raw:?}");
    assert!(raw.asks_per_ok > 1.1, "{raw:?}");
    assert!(raw.slot_ms > gated.slot_ms, "{raw:?} {gated:?}");
    assert_eq!(gated.share_429, 0.0, "{gated:?}");
    assert!(gated.worst_window <= 1.0, "{gated:?}");
    assert!(gated.cap_used > 0.3, "{gated:?}");
    assert!(paced.figures.done() > 50, "{:?}", paced.figures);

    let gap = Duration::from_millis(1_234);
    let workload = plan.workload.clone();
    let failover = Some(Failover { gap });
    let report = Report {
        workload,
        window,
        sleeping: paced.clone(),
        sleeping_ungated_calls: 0,
        weir: paced,
        ungated,
        failover,
        ungated_calls: 0,
    };
    check_json_keys(&report);
    let words = report.words();
    assert!(
        words.contains("1234 ms") && words.contains("No call was sent"),
        "{words}"
    );
    let lines = wrapped(&words);
    assert!(
        lines
            .lines()
            .all(|line| line.len() <= 90 && line == line.trim()),
        "{lines}"
    );
    assert_eq!(lines.replace('\n', " "), words);
    assert!(report.notes().contains("first 1 s"), "{}", report.notes());
    assert!(
        report.tables().contains("p3 (weight 2)"),
        "{}",
        report.tables()
    );
}

fn check_json_keys(report: &Report) {
    let keys =
        |value: &Value| -> Vec<String> { value.as_object().unwrap().keys().cloned().collect() };
    let json = serde_json::to_value(report.summary()).unwrap();
    assert_eq!(
        keys(&json),
        [
            "failover_ms",
            "sleeping",
            "sleeping_ungated_calls",
            "ungated",
            "ungated_calls",
            "weir"
        ]
    );
    let figures = [
        "asks_per_ok",
        "cap_used",
        "class_error_max",
        "longest_wait_s",
        "p1_p95_ms",
        "share_429",
        "slot_ms",
        "worst_window",
    ];
    for fleet in ["weir", "sleeping", "ungated"] {
        assert_eq!(keys(&json[fleet]), figures);
        assert!(
            json[fleet]
                .as_object()
                .unwrap()
                .values()
                .all(Value::is_number),
            "{json}"
        );
    }
    assert_eq!(json["failover_ms"], 1234.0);
}

/// Calls served and refused, of a woken and a sleeping fleet, at providers with room for 20 reservations. Their policy
/// says that they count `told`.
async fn against_reservations(told: ProviderCounts) -> [(u64, u64); 2] {
    let mut plan = short_plan();
    plan.provider = ProviderConfig {
        // So long that nothing is paced and nothing leaves the window: no result depends on timing.
        window: Duration::from_secs(86_400),
        completion_percent: (10, 10),
        counts: told,
        ..provider_config(1_000, 20 * plan.workload.max_tokens)
    };
    let cluster = Cluster::start(1, &plan).await.unwrap();
    plan.provider.counts = ProviderCounts::Reservation;
    let run = async |gate| {
        let run = GatedRun::start(&plan, &cluster, gate).unwrap();
        let all = run
            .finish(&plan)
            .await
            .measured
            .counts
            .total(|_| true, 0..99);
        (all.accepted, all.throttled)
    };
    tokio::join!(run(Gate::WOKEN), run(Gate::SLEEPING)).into()
}

#[tokio::test]
async fn a_policy_that_counts_reservations_avoids_the_429s_of_the_default() {
    let (default, told) = tokio::join!(
        against_reservations(ProviderCounts::Use),
        against_reservations(ProviderCounts::Reservation)
    );
    assert!(
        default.iter().all(|(_, refused)| *refused > 0),
        "{default:?}"
    );
    assert_eq!(told, [(20, 0); 2]);
}

#[tokio::test]
async fn a_provider_that_has_halved_its_limit_says_so_and_keeps_to_it() {
    let config = ProviderConfig {
        halves_after: Some(Duration::ZERO),
        ..provider_config(2, 1_000)
    };
    let provider = Provider::start(config).unwrap();
    for status in [200, 429] {
        let answer = post(&provider, request("a", 100).to_string()).await;
        assert_eq!(answer.status(), status);
        assert_eq!(
            header(&answer, "ratelimit-policy"),
            r#""requests";q=1;w=600"#
        );
        assert_eq!(header(&answer, "ratelimit"), r#""requests";r=0;t=600"#);
    }
}

#[tokio::test]
async fn a_followed_limit_is_found_and_then_gets_fewer_429s_than_a_typed_one() {
    let mut plan = short_plan();
    // So low that the search finds it before it is halved.
    (plan.provider.cap_requests, plan.seconds, plan.warm_seconds) = (8, 8, 2);
    let halving = super::halving::run(1, &plan).await.unwrap();
    let (typed, followed) = (halving.typed, halving.followed);
    assert!(followed.calls_429 < typed.calls_429, "{halving:?}");
    assert!(followed.cap_used > 0.3, "{halving:?}");
    let json = serde_json::to_value(&halving).unwrap();
    let scene = ["at_s", "limit_before", "limit_after"].map(|key| json[key].clone());
    assert_eq!(scene, [4, 8, 4]);
    assert!(halving.words().contains("from 8 to 4 calls in 1 s"));
    assert!(halving.table().contains("followed"));
}

#[tokio::test]
async fn an_upstream_that_dies_fails_no_call_and_soon_gets_none() {
    let plan = Plan {
        seconds: 3,
        ..short_plan()
    };
    let dying = super::dying::run(&plan).await.unwrap();
    let served: u64 = dying.served.iter().flatten().sum();
    assert_eq!(
        (dying.calls, dying.failed, served),
        (60, 0, 60),
        "{dying:?}"
    );
    // Without a circuit breaker it would look empty, and get all 20 calls of that second.
    assert!((1..20).contains(&dying.sent_in_vain), "{dying:?}");
    assert!(dying.words().contains("From second 1 to second 2"));
    assert!(dying.table().contains("by the second"));
}
