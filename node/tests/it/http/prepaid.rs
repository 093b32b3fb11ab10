//! Calls without an id, on the prepaid grants of their nodes.

use super::*;
use crate::frontend::{add, metric, secure};
use envoy_types::pb::envoy::extensions::common::ratelimit::v3::RateLimitDescriptor;
use envoy_types::pb::envoy::extensions::common::ratelimit::v3::rate_limit_descriptor::Entry;
use envoy_types::pb::envoy::service::ratelimit::v3::RateLimitRequest;
use envoy_types::pb::envoy::service::ratelimit::v3::rate_limit_service_client::RateLimitServiceClient;
use envoy_types::pb::google::protobuf::value::Kind;
use futures::future::join_all;
use weir_client::QuotaQuery;
use weir_node::access::TokenHash;
use weir_proto::v1::change_access_request::Change;
use weir_proto::v1::{AddToken, Role};

/// Limits that count what was used and never bind, and a price of one micro-USD for a token.
const OPEN: &str = "
    priority = [{ name = 'high', weight = 1 }]
    prices.model.small = { tokens = '1' }
    limit = [
      { name = 'calls', each = 'tenant', dimension = 'requests', cap = 1_000_000_000, per = '1h' },
      { name = 'tokens', each = 'tenant', dimension = 'tokens', cap = 1_000_000_000_000, per = '1h' },
    ]";
/// Calls that are made at once, so that they are frequent also on a slow machine.
const WAVE: usize = 24;

async fn start_prepaid(nodes: usize, keys: &str) -> Cluster {
    start_configured(nodes, keys, |config| {
        (config.http.prepaid, config.http.ungated_after_ms) = (true, 3_600_000);
    })
    .await
}

fn chat(more: Value) -> Value {
    let chat = json!({"cost": {"requests": 1, "tokens": 100}, "labels": {"model": "small"}, "wait_ms": 30_000});
    with(call(chat), more)
}

fn is_prepaid(admitted: &Value) -> bool {
    admitted["prepaid"] == true
}

impl Caller {
    async fn wave(&self, message: &Value) -> Vec<Reply> {
        join_all((0..WAVE).map(|_| self.post("admit", message))).await
    }

    /// Admits calls until so many were prepaid. Returns those, and then the others.
    async fn until_prepaid(&self, wanted: usize) -> (Vec<Value>, Vec<Value>) {
        let mut all = Vec::new();
        eventually("prepaid calls", async || {
            let replies = self.wave(&chat(json!({}))).await;
            all.extend(replies.into_iter().map(Reply::ok));
            (all.iter().filter(|it| is_prepaid(it)).count() >= wanted).then_some(())
        })
        .await;
        all.into_iter().partition(is_prepaid)
    }

    async fn release_all(&self, calls: &[Value], more: Value) {
        for wave in calls.chunks(WAVE) {
            join_all(wave.iter().map(|it| self.release(it, more.clone()))).await;
        }
    }

    /// The status of the answer to a proxy.
    async fn check(&self) -> u16 {
        let request = self.http.get(format!("{}/v1/check", self.url));
        let request = request.header("weir-target", TARGET);
        let sent = request.header("weir-tenant", "acme").send();
        sent.await.unwrap().status().as_u16()
    }
}

fn operator(cluster: &Cluster) -> Client {
    Client::new(Options::new(cluster.client_addresses())).unwrap()
}

/// What the tenant has used of each limit, once all grants have ended.
async fn used_in_the_end(cluster: &Cluster) -> Vec<u64> {
    let has_ended = async || (target(cluster).await.grants == 0).then_some(());
    eventually("the end of all grants", has_ended).await;
    let quota = operator(cluster)
        .quota(QuotaQuery::new(TARGET, "acme"))
        .await;
    Vec::from_iter(quota.unwrap().limits.iter().map(|it| it.used))
}

async fn prepaid_calls(cluster: &Cluster, node: NodeId) -> u64 {
    metric(cluster, node, "weir_http_prepaid_calls_total").await
}

#[tokio::test]
async fn each_call_is_booked_once_wherever_and_however_often_it_is_released() {
    let cluster = start_prepaid(3, OPEN).await;
    let ids = [leader(&cluster), follower(&cluster)];
    let nodes = ids.map(|it| Caller::of(&cluster, it));
    let usage = json!({"status": 200, "usage": {"prompt_tokens": 5, "completion_tokens": 4, "total_tokens": 9}});
    let ends = [
        (json!({"actual": {"tokens": 7}}), [1, 7]),
        (json!({"actual": {"tokens": 250}}), [1, 250]),
        (json!({"actual": {"tokens": 0}}), [1, 0]),
        (json!({"response": usage}), [1, 9]),
        (json!({"outcome": "not_sent"}), [0, 0]),
        (json!({"outcome": "failed"}), [1, 100]),
        (json!({}), [1, 100]),
    ];
    let mut expected = [0, 0];
    for (id, node) in ids.into_iter().zip(&nodes) {
        let (prepaid, mut single) = node.until_prepaid(2 * ends.len()).await;
        let named = chat(json!({"id": id.to_string()}));
        single.push(node.post("admit", &named).await.ok());
        assert!(!single.iter().any(is_prepaid));
        assert_eq!(prepaid_calls(&cluster, id).await, prepaid.len() as u64);
        let (tried, others) = prepaid.split_at(2 * ends.len());
        for (turn, admitted) in tried.iter().enumerate() {
            let (first, second) = (&nodes[turn % 2], &nodes[1 - turn % 2]);
            let (end, [calls, tokens]) = &ends[turn / 2];
            assert_eq!(admitted["charged"]["tokens"], 100);
            assert_eq!(admitted["send_within_ms"], 50);
            let grant = json!({"grant": admitted["grant"]});
            let wrong = with(grant.clone(), json!({"actual": {"": 1}}));
            let refused = first.post("release", &wrong).await;
            refused.problem(400, "MALFORMED");
            let extended = first.post("extend", &grant).await.ok();
            assert_eq!(extended["expires_in_ms"], 600_000);
            let released = first.release(admitted, end.clone()).await;
            assert_eq!(released["status"], "applied");
            assert_eq!(released["verdict"] == "ok", end.get("response").is_some());
            let again = second.release(admitted, json!({"outcome": "not_sent"}));
            assert_eq!(again.await["status"], "already");
            assert_eq!(second.post("extend", &grant).await.ok()["status"], "ended");
            expected = [expected[0] + calls, expected[1] + tokens];
        }
        single.extend_from_slice(others);
        node.release_all(&single, ends[0].0.clone()).await;
        let rest = single.len() as u64;
        expected = [expected[0] + rest, expected[1] + 7 * rest];
    }
    assert_eq!(used_in_the_end(&cluster).await, expected);
    let ledger = operator(&cluster).read_ledger(TARGET).await.unwrap();
    let booked = ledger
        .rows()
        .iter()
        .map(|it| (it.calls, it.total_pico_usd()));
    let price = u128::from(expected[1]) * 1_000_000;
    assert_eq!(Vec::from_iter(booked), [(expected[0], price)]);
}

#[tokio::test]
async fn a_prepaid_call_is_billed_like_a_single_one() {
    let keys = "
        priority = [{ name = 'high', weight = 1 }]
        prices.model.small = { input_tokens = '1', output_tokens = '10', when = [
          { service_tier = 'flex', output_tokens = '5' }, { above_input_tokens = 500, input_tokens = '2' }] }
        limit = [{ name = 'budget', each = 'tenant', kind = 'fixed', cap = '$1000', per = '31d' }]";
    let cluster = start_prepaid(3, keys).await;
    let [node, other] = [leader(&cluster), follower(&cluster)].map(|it| Caller::of(&cluster, it));
    let usage = |input: u64| json!({"prompt_tokens": input, "completion_tokens": 20});
    let response = |more| json!({"response": with(json!({"status": 200}), more)});
    // Each with its price in micro-USD, and the cause of an estimate.
    let ends = [
        (response(json!({"usage": usage(100)})), 300_u32, None),
        (response(json!({"usage": usage(600)})), 1400, None),
        (
            response(json!({"usage": usage(100), "service_tier": "flex"})),
            200,
            None,
        ),
        (
            json!({"actual": {"input": 7, "output": 1, "typo": 3}}),
            17,
            None,
        ),
        (response(json!({"status": 400})), 0, None),
        (response(json!({})), 600, Some("no_usage")),
        (
            response(json!({"background": true})),
            600,
            Some("background"),
        ),
    ];
    let cost = json!({"cost": {"input_tokens": 100, "output_tokens": 50}});
    let message = with(chat(json!({})), cost);
    let mut all = Vec::new();
    eventually("prepaid calls", async || {
        all.extend(node.wave(&message).await.into_iter().map(Reply::ok));
        (all.iter().filter(|it| is_prepaid(it)).count() >= 2 * ends.len()).then_some(())
    })
    .await;
    let (mut prepaid, mut rest): (Vec<_>, Vec<_>) = all.into_iter().partition(is_prepaid);
    let mut sums = [0; 2];
    for (turn, (end, micro_usd, cause)) in ends.iter().enumerate() {
        let named = with(message.clone(), json!({"id": turn.to_string()}));
        let single = node.post("admit", &named).await.ok();
        let expected = node.release(&single, end.clone()).await;
        let price = expected["price_usd"].as_f64().unwrap_or_default();
        assert_eq!((price * 1e6).round(), f64::from(*micro_usd), "{end}");
        assert_eq!(expected["estimated"].as_str(), *cause, "{end}");
        for releaser in [&node, &other] {
            let admitted = prepaid.pop().unwrap();
            assert_eq!(admitted["expires_in_ms"], 600_000);
            assert_eq!(releaser.release(&admitted, end.clone()).await, expected);
            let again = releaser.release(&admitted, ends[0].0.clone()).await;
            let is_open = *cause == Some("background");
            assert_eq!(again["status"], if is_open { "expired" } else { "already" });
        }
        sums[usize::from(cause.is_some())] += 3 * u128::from(*micro_usd);
    }
    rest.append(&mut prepaid);
    node.release_all(&rest, json!({"outcome": "not_sent"}))
        .await;
    used_in_the_end(&cluster).await;
    let booked = super::ungated::booked(&operator(&cluster), "acme").await;
    assert_eq!(booked[1..], sums);
}

/// Releases each call at both nodes at once, and returns the tokens of all.
async fn release_twice(nodes: &[Caller; 2], calls: &[Value]) -> u64 {
    let mut tokens = 0;
    for wave in calls.chunks(WAVE) {
        let release = async |(admitted, tokens): (&Value, u64)| {
            let end = json!({"actual": {"tokens": tokens}});
            let answers = join_all(nodes.iter().map(|it| it.release(admitted, end.clone()))).await;
            let applied = answers.iter().filter(|it| it["status"] == "applied");
            assert!(applied.count() <= 1, "{answers:?}");
            tokens
        };
        let ends = wave.iter().zip((0..).step_by(20));
        tokens += join_all(ends.map(release)).await.iter().sum::<u64>();
    }
    tokens
}

#[tokio::test]
async fn several_threads_share_a_cache_and_book_each_call_once() {
    let cluster = start_configured(3, OPEN, |config| {
        (config.http.prepaid, config.http.ungated_after_ms) = (true, 3_600_000);
        (config.threads.count, config.threads.shards) = (4, 1);
    })
    .await;
    let ids = [leader(&cluster), follower(&cluster)];
    let nodes = ids.map(|it| Caller::of(&cluster, it));
    let (mut running, mut calls, mut tokens) = (Vec::new(), 0, 0);
    // Each node starts calls while those of the round before end.
    for node in nodes.iter().cycle().take(4) {
        let ((prepaid, single), used) =
            tokio::join!(node.until_prepaid(WAVE), release_twice(&nodes, &running));
        running = [prepaid, single].concat();
        (calls, tokens) = (calls + running.len() as u64, tokens + used);
    }
    tokens += release_twice(&nodes, &running).await;
    assert_eq!(used_in_the_end(&cluster).await, [calls, tokens]);
    let ledger = operator(&cluster).read_ledger(TARGET).await.unwrap();
    let booked = (ledger.rows().iter()).map(|it| (it.calls, it.total_pico_usd()));
    let price = u128::from(tokens) * 1_000_000;
    assert_eq!(Vec::from_iter(booked), [(calls, price)]);
    for id in ids {
        assert_eq!(metric(&cluster, id, "weir_http_prepaid_running").await, 0);
    }
}

#[tokio::test]
async fn checks_at_all_nodes_get_a_quota_to_its_last_call_and_no_more() {
    const CAP: usize = 600;
    let keys = format!(
        "priority = [{{ name = 'high', weight = 1 }}]
        limit = [{{ each = 'tenant', dimension = 'requests', cap = {CAP}, per = '1h' }}]"
    );
    let cluster = start_prepaid(3, &keys).await;
    let ids = Vec::from_iter(cluster.nodes().map(|(id, _)| id));
    let nodes = Vec::from_iter(ids.iter().map(|it| Caller::of(&cluster, *it)));
    let mut admitted = 0;
    let mut round = async || {
        let checks = nodes.iter().cycle().take(3 * WAVE).map(Caller::check);
        let statuses = join_all(checks).await;
        admitted += statuses.iter().filter(|it| **it == 200).count();
        admitted
    };
    eventually("the whole quota", async || {
        (round().await >= CAP).then_some(())
    })
    .await;
    assert_eq!(used_in_the_end(&cluster).await, [CAP as u64]);
    assert_eq!(round().await, CAP);
}

#[tokio::test]
async fn a_cache_serves_only_a_principal_that_may_still_call() {
    let cluster = start_prepaid(1, OPEN).await;
    let ops = secure(&cluster).await;
    add(&ops, "other", Role::Client, "*", None).await;
    let nobody = Caller::of(&cluster, leader(&cluster));
    let [fleet, other] = ["fleet", "other"].map(|token| Caller {
        token: Some(token),
        ..nobody.clone()
    });
    let (prepaid, _) = fleet.until_prepaid(1).await;
    assert!(!is_prepaid(
        &other.post("admit", &chat(json!({}))).await.ok()
    ));
    for verb in ["release", "extend"] {
        let grant = json!({"grant": prepaid[0]["grant"]});
        other.post(verb, &grant).await.problem(403, "NOT_OWNER");
    }
    for refused in fleet.wave(&chat(json!({"tenant": "globex"}))).await {
        refused.problem(403, "FORBIDDEN");
    }
    fleet.until_prepaid(1).await;
    let revoke = Change::RevokeToken(TokenHash::of("fleet").id());
    ops.change_access(revoke).await.unwrap();
    for refused in fleet.wave(&chat(json!({}))).await {
        refused.problem(401, "UNAUTHENTICATED");
    }
}

#[tokio::test]
async fn calls_are_booked_for_their_use_although_their_token_is_replaced() {
    let cluster = start_prepaid(3, OPEN).await;
    let ops = secure(&cluster).await;
    let nodes = [("fleet", follower(&cluster)), ("renewed", leader(&cluster))];
    let [before, after] = nodes.map(|(token, node)| Caller {
        token: Some(token),
        ..Caller::of(&cluster, node)
    });
    let (prepaid, single) = before.until_prepaid(1).await;
    let renewal = Change::AddToken(AddToken {
        principal: "fleet".into(),
        sha256: TokenHash::of("renewed").as_bytes().to_vec().into(),
        ..AddToken::default()
    });
    for change in [renewal, Change::RevokeToken(TokenHash::of("fleet").id())] {
        ops.change_access(change).await.unwrap();
    }
    // The releases are passed on, so the node that has the calls never sees the new token.
    let calls = [prepaid, single].concat();
    let end = json!({"actual": {"tokens": 7}});
    after.release_all(&calls, end).await;
    let expected = [calls.len() as u64, 7 * calls.len() as u64];
    eventually("the calls' use", async || {
        let quota = ops.quota(QuotaQuery::new(TARGET, "acme")).await.ok()?;
        let used = Vec::from_iter(quota.limits.iter().map(|it| it.used));
        (used == expected).then_some(())
    })
    .await;
}

#[tokio::test]
async fn a_node_that_stops_returns_its_cached_grants_and_running_calls_keep_their_estimates() {
    let mut cluster = start_prepaid(3, OPEN).await;
    let id = follower(&cluster);
    let [node, other] = [id, leader(&cluster)].map(|it| Caller::of(&cluster, it));
    let (prepaid, single) = node.until_prepaid(2).await;
    cluster.stop(id).await.unwrap();
    other.release_all(&single, json!({})).await;
    let refund = json!({"outcome": "not_sent"});
    let released = other.release(&prepaid[0], refund.clone()).await;
    assert_eq!(released["status"], "unknown");
    let calls = (prepaid.len() + single.len()) as u64;
    assert_eq!(used_in_the_end(&cluster).await, [calls, 100 * calls]);

    // Its next run gives the same numbers to other calls.
    cluster.restart(id).await.unwrap();
    node.until_prepaid(prepaid.len()).await;
    for at in [&node, &other] {
        let released = at.release(&prepaid[1], refund.clone()).await;
        assert_eq!(released["status"], "unknown");
    }
}

#[tokio::test]
async fn a_429_stops_the_cache_and_holds_the_target() {
    let keys = "
        priority = [{ name = 'high', weight = 1 }]
        limit = [
          { dimension = 'requests', cap = 1_000_000_000, per = '1h' },
          { dimension = 'tokens', cap = 1_000_000_000_000, per = '1h' },
        ]";
    let cluster = start_prepaid(1, keys).await;
    let node = Caller::of(&cluster, leader(&cluster));
    let (prepaid, _) = node.until_prepaid(1).await;
    let response = json!({"response": {"status": 429, "headers": {"retry-after": "600"}}});
    let released = node.release(&prepaid[prepaid.len() - 1], response).await;
    assert_eq!(released["verdict"], "throttled");
    assert_eq!(released["retry_in_ms"], 600_000);
    let at_once = chat(json!({"wait_ms": 0, "deadline_ms": 0}));
    assert!(!is_prepaid(&node.post("admit", &at_once).await.body));
    let is_held = async || Some(node.post("admit", &at_once).await).filter(|it| it.status != 200);
    eventually("the hold", is_held)
        .await
        .problem(429, "DEADLINE");
    assert_eq!(target(&cluster).await.priorities[0].throttled, 1);
}

#[tokio::test]
async fn calls_ask_singly_without_the_setting_and_where_they_need_a_slot() {
    let slots = "
        priority = [{ name = 'high', weight = 1 }]
        limit = [{ dimension = 'requests', kind = 'slots', cap = 10_000, ttl = '5m' }]";
    let (off, on) = tokio::join!(start_with_policy(1, OPEN), start_prepaid(1, slots));
    for (cluster, keys) in [(off, 0), (on, 1)] {
        let (id, mut calls) = (leader(&cluster), 0);
        let node = Caller::of(&cluster, id);
        let message = if keys == 0 { chat } else { call }(json!({}));
        let mut is_hot = async || {
            for reply in node.wave(&message).await {
                assert!(!is_prepaid(&reply.ok()));
            }
            calls += WAVE as u64;
            (metric(&cluster, id, "weir_http_prepaid_keys").await == keys).then_some(())
        };
        for _ in 0..3 {
            eventually("a hot key", &mut is_hot).await;
        }
        // A call that the node has given up is cancelled in the background, and sent again.
        let is_exact = async || (target(&cluster).await.grants == calls).then_some(());
        eventually("one grant for each call", is_exact).await;
    }
}

#[tokio::test]
async fn envoy_starts_and_ends_its_calls_on_cached_grants() {
    let cluster = start_prepaid(1, OPEN).await;
    let id = leader(&cluster);
    let envoy = RateLimitServiceClient::new(channel(&cluster, id));
    let send = async |more: &[(&str, &str)]| {
        let call = [
            ("target", TARGET),
            ("tenant", "acme"),
            ("label.model", "small"),
        ];
        let entries = call.iter().chain(more).map(|(key, value)| Entry {
            key: (*key).into(),
            value: (*value).into(),
        });
        let request = RateLimitRequest {
            domain: "weir".into(),
            descriptors: vec![RateLimitDescriptor {
                entries: entries.collect(),
                ..RateLimitDescriptor::default()
            }],
            hits_addend: 0,
        };
        let answer = envoy.clone().should_rate_limit(request).await;
        answer.unwrap().into_inner().dynamic_metadata
    };
    let call = async || {
        let facts = send(&[("cost.requests", "1"), ("cost.tokens", "100")]).await;
        let facts = facts.unwrap().fields;
        assert!(!facts.contains_key("reason"), "{facts:?}");
        let Some(Kind::StringValue(grant)) = &facts["grant"].kind else {
            panic!("{facts:?}")
        };
        send(&[("grant", grant), ("actual.tokens", "7")]).await;
    };
    let mut calls = 0;
    eventually("prepaid calls", async || {
        calls += join_all((0..WAVE).map(|_| call())).await.len() as u64;
        (prepaid_calls(&cluster, id).await >= 10).then_some(())
    })
    .await;
    assert_eq!(used_in_the_end(&cluster).await, [calls, 7 * calls]);
    assert_eq!(metric(&cluster, id, "weir_http_prepaid_running").await, 0);
}
