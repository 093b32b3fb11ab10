//! Routed calls: what is asked and released, and where they go in an outage.

use super::fake::{Act, Fake, admit};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::{Instant, sleep};
use weir_client::wire::admit_response::Decision;
use weir_client::wire::{
    CallOutcome, Deferred, Extent, Names, Policy, ProviderLimit, ScopedLimit, Upstream,
};
use weir_client::{Answer, Call, Client, Error, Grant, Handle, Mode, Options, Outcome};

const SECOND: Duration = Duration::from_secs(1);

fn call() -> Call {
    let call = Call::new("llm", "acme", "p1").cost("requests", 1);
    let call = call.label("model", "large-2025-08-07");
    call.upstreams(["east", "west", "spare", "other model", "unknown"])
}

fn upstream(name: &str, requests_a_second: u64) -> Upstream {
    let limit = ProviderLimit {
        dimension: "requests".into(),
        per_us: 1_000_000,
        cap: Some(requests_a_second),
        ..ProviderLimit::default()
    };
    Upstream {
        name: name.into(),
        models: vec!["large".into()],
        provider_limits: vec![limit],
        ..Upstream::default()
    }
}

/// A client that has made one routed call, and has read the policy since.
async fn start(options: impl FnOnce(Options) -> Options) -> (Fake, Client) {
    let fake = Fake::start();
    fake.world().feature_level = 5;
    fake.world().upstream = "west".into();
    let mut upstreams = vec![upstream("east", 30), upstream("west", 10)];
    upstreams.extend(["spare", "other model", "not listed"].map(|it| upstream(it, 1_000)));
    upstreams[2].spill_after_us = 1_000;
    upstreams[3].models = vec!["small*".into()];
    let names = vec!["east".into()];
    let budget = ScopedLimit {
        name: "budget".into(),
        only: [("provider".into(), Names { names })].into(),
        ..ScopedLimit::default()
    };
    let policy = Policy {
        provider: Some("any".into()),
        upstreams,
        scoped_limits: vec![budget],
        ..Policy::default()
    };
    fake.client().put_target("llm", policy, None).await.unwrap();
    let client = Client::new(options(fake.options())).unwrap();
    drop(client.admit_wait(&call()).await.unwrap());
    sleep(SECOND).await;
    (fake, client)
}

/// How many of so many calls go to each upstream.
async fn spread(client: &Client, count: u32, call: impl Fn(u32) -> Call) -> BTreeMap<String, u32> {
    let mut counts = BTreeMap::<String, u32>::new();
    for number in 0..count {
        let guard = client.admit_wait(&call(number)).await.unwrap();
        assert!(guard.is_ungated());
        *counts
            .entry(guard.upstream().unwrap().to_owned())
            .or_default() += 1;
    }
    counts
}

fn names(counts: &BTreeMap<String, u32>) -> Vec<&str> {
    Vec::from_iter(counts.keys().map(String::as_str))
}

#[tokio::test(start_paused = true)]
async fn the_fields_go_out_and_the_upstream_comes_back_also_through_text() {
    let (fake, client) = start(|it| it.prepaid(true)).await;
    fake.world().prepays = 100;
    let call = || {
        call()
            .avoid(["east"])
            .avoid(["spare", "east"])
            .affinity("a")
    };
    for _ in 0..300 {
        assert!(!client.admit_wait(&call()).await.unwrap().is_prepaid());
    }
    let guard = client.admit_wait(&call()).await.unwrap();
    let ask = fake.world().asks.pop().unwrap();
    assert_eq!((ask.upstreams.len(), ask.calls), (5, 0));
    assert_eq!(ask.avoid, ["east", "spare"]);
    // The published test vector of FNV-1a.
    assert_eq!(ask.affinity, 0xaf63_dc4c_8601_ec8c);
    let handle: Handle = guard.handle().unwrap().to_string().parse().unwrap();
    assert_eq!([guard.upstream(), handle.upstream()], [Some("west"); 2]);
    let grant: Grant = guard.detach().unwrap().to_string().parse().unwrap();
    let resumed = client.resume("llm", grant).unwrap();
    assert_eq!(resumed.upstream(), Some("west"));
    resumed.connection_failed().await.unwrap();
    client.connection_failed("llm", handle).await.unwrap();
    let releases = fake.world().releases.clone();
    let failed = releases.iter().filter(|it| it.connection_failed);
    let failed = Vec::from_iter(failed.map(|it| (it.grant.map(Grant::from), it.outcome())));
    assert_eq!(failed, [(Some(grant), CallOutcome::NotSent); 2]);
}

#[tokio::test(start_paused = true)]
async fn the_grant_of_a_node_that_ignores_upstreams_is_refunded() {
    let fake = Fake::start();
    let client = fake.client();
    let error = client.admit_wait(&call()).await.unwrap_err();
    assert!(matches!(&error, Error::Invalid { message } if message.starts_with("upstreams need")));
    client.shutdown().await;
    let world = fake.world();
    let outcomes = Vec::from_iter(world.releases.iter().map(|it| it.outcome()));
    assert_eq!(outcomes, [CallOutcome::NotSent]);
    assert_eq!((world.asks.len(), world.cancels.len()), (1, 0));
}

#[tokio::test(start_paused = true)]
async fn an_outage_draws_by_caps_among_the_first_upstreams_that_are_not_avoided() {
    let (fake, client) = start(|it| it.random_seed(1)).await;
    fake.world().no_quorum = true;
    let drawn = spread(&client, 1_000, |_| call()).await;
    assert_eq!(names(&drawn), ["east", "west"]);
    assert!(drawn["east"].abs_diff(750) < 60, "{drawn:?}");
    let rows: [(&[&str], &[&str]); 3] = [
        (&["east"], &["west"]),
        (&["east", "west"], &["spare"]),
        (&["east", "west", "spare"], &["east", "west"]),
    ];
    for (avoid, expected) in rows {
        let drawn = spread(&client, 100, |_| call().avoid(avoid)).await;
        assert_eq!(names(&drawn), expected, "{avoid:?}");
    }
    assert_eq!(spread(&client, 50, |_| call().affinity("a")).await.len(), 1);
    let conversations = spread(&client, 100, |it| call().affinity(it.to_string())).await;
    assert_eq!(names(&conversations), ["east", "west"]);
    let unserved = client.admit_wait(&call().label("model", "none")).await;
    assert!(matches!(unserved, Err(Error::Unavailable { .. })));

    let newcomer = fake.client();
    let drawn = spread(&newcomer, 100, |_| {
        call().upstreams(["a", "b", "c"]).avoid(["b"])
    })
    .await;
    assert_eq!(names(&drawn), ["a", "c"]);
}

#[tokio::test(start_paused = true)]
async fn a_report_charges_the_drawn_upstream_and_not_that_of_an_unheard_grant() {
    let (fake, client) = start(|it| it).await;
    fake.script(|_| Act::Silent(Box::new(admit())));
    fake.world().dry_runs_hang = true;
    let guard = client.admit_wait(&call().avoid(["west"])).await.unwrap();
    let handle: Handle = guard.handle().unwrap().to_string().parse().unwrap();
    assert_eq!([guard.upstream(), handle.upstream()], [Some("east"); 2]);
    guard.settle(Outcome::Ok, [("requests", 1)]).await.unwrap();
    fake.world().dry_runs_hang = false;
    sleep(SECOND * 20).await;
    let world = fake.world();
    let unheard = world.asks.last().unwrap().attempt;
    let calls = world.reports.iter().flat_map(|it| &it.calls);
    let (refunds, sent): (Vec<_>, Vec<_>) = calls.partition(|it| it.attempt == unheard);
    assert_eq!((refunds.len(), sent.len()), (1, 1));
    assert_eq!(refunds[0].outcome(), CallOutcome::NotSent);
    assert_eq!(sent[0].outcome(), CallOutcome::Ok);
    assert_eq!(sent[0].labels["provider"], "east");
}

#[tokio::test(start_paused = true)]
async fn the_local_mode_has_its_share_of_each_upstream() {
    let (fake, client) = start(|it| it.mode(Mode::Local).local_share_ppm(500_000)).await;
    fake.world().no_quorum = true;
    spread(&client, 20, |_| call()).await;
    let began = Instant::now();
    let sent = spread(&client, 600, |_| call()).await;
    let seconds = began.elapsed().as_secs_f64();
    assert_eq!(names(&sent), ["east", "west"]);
    for (name, share) in [("east", 15.0), ("west", 5.0)] {
        let rate = f64::from(sent[name]) / seconds;
        assert!((share / 2.0..=share).contains(&rate), "{name}: {rate}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_budget_for_one_upstream_keeps_calls_only_from_there() {
    let (fake, client) = defer_by_budget(Mode::Open, call().upstreams(["east"])).await;
    keeps_calls_from_east(&fake, &client).await;
}

#[tokio::test(start_paused = true)]
async fn the_policy_tells_at_which_upstream_a_budget_has_deferred_a_call() {
    let (fake, client) = defer_by_budget(Mode::Open, call()).await;
    keeps_calls_from_east(&fake, &client).await;
}

#[tokio::test(start_paused = true)]
async fn the_closed_mode_names_the_budget_of_an_upstream_too() {
    let (fake, client) = defer_by_budget(Mode::Closed, call()).await;
    fake.world().no_quorum = true;
    let pinned = call().upstreams(["east"]).deadline(SECOND * 60);
    let error = client.admit_wait(&pinned).await.unwrap_err();
    assert!(matches!(error, Error::Rejected(it) if it.limit == "budget"));
}

async fn defer_by_budget(mode: Mode, call: Call) -> (Fake, Client) {
    let (fake, client) = start(|it| it.mode(mode)).await;
    let extent = Extent {
        only: "provider".into(),
        room_in_us: Some(3_600_000_000),
        ..Extent::default()
    };
    fake.acts([Act::Decide(Decision::Deferred(Deferred {
        retry_in_us: 1_000_000,
        earliest_in_us: 3_600_000_000,
        limit: "budget".into(),
        own_limit: Some(extent),
        ..Deferred::default()
    }))]);
    let deferred = client.try_admit(&call, None).await.unwrap();
    assert!(matches!(deferred, Answer::Deferred(_)));
    (fake, client)
}

async fn keeps_calls_from_east(fake: &Fake, client: &Client) {
    fake.world().no_quorum = true;
    assert_eq!(names(&spread(client, 50, |_| call()).await), ["west"]);
    for held in [
        call().upstreams(["east"]),
        call().upstreams(["east", "unknown"]),
    ] {
        let answer = client.try_admit(&held, None).await.unwrap();
        assert!(matches!(answer, Answer::Deferred(it) if it.limit == "budget"));
    }
}

#[tokio::test(start_paused = true)]
async fn all_tries_of_a_call_share_its_deadline() {
    let (fake, client) = start(|it| it).await;
    let call = call().deadline(SECOND * 10);
    let guard = client.admit_wait(&call).await.unwrap();
    sleep(SECOND * 4).await;
    let next = guard.failover(&call).unwrap();
    sleep(SECOND * 2).await;
    drop(client.admit_wait(&next).await.unwrap());
    let left_us = fake.world().asks.pop().unwrap().deadline_us;
    assert!((3_000_000..=4_000_000).contains(&left_us), "{left_us}");
    sleep(SECOND * 4).await;
    assert!(guard.failover(&call).is_none());
}

#[tokio::test(start_paused = true)]
async fn words_that_an_error_repeats_of_the_request_blame_no_upstream() {
    let (_fake, client) = start(|it| it).await;
    let guard = client.admit_wait(&call()).await.unwrap();
    for (error, goes_on) in [
        (r#""message":"Invalid value","input":"My API key?""#, false),
        (r#""message":"Invalid value: 'My API key?'""#, false),
        (r#""message":"The account 'acme' has been disabled.""#, true),
    ] {
        let next = guard.failover_after(&call(), 400, format!(r#"{{"error":{{{error}}}}}"#));
        assert_eq!(next.is_some(), goes_on, "{error}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_success_that_begins_with_an_error_fails_over() {
    let (_fake, client) = start(|it| it).await;
    let guard = client.admit_wait(&call()).await.unwrap();
    let event =
        |kind: &str| format!("event: error\ndata: {{\"error\":{{\"type\":\"{kind}\"}}}}\n\n");
    let word = "data: {\"choices\":[{\"delta\":{\"content\":\"overloaded\"}}]}\n\n";
    for (body, goes_on) in [
        (event("overloaded_error"), true),
        (r#"[{"error":{"code":503}}]"#.to_owned(), true),
        (event("invalid_request_error"), false),
        (word.to_owned(), false),
        (word.to_owned() + &event("overloaded_error"), false),
    ] {
        let next = guard.failover_after(&call(), 200, &body);
        assert_eq!(next.is_some(), goes_on, "{body}");
    }
}
