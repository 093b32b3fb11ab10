//! One call from its admission to its release.

use super::*;
use crate::accounts::PLANS;

const HOURLY: &str = "
    priority = [{ name = 'high', weight = 1 }]
    limit = [
      { name = 'rph', dimension = 'requests', cap = 4, per = '1h', burst = '1h', initial_use = 'empty' },
      { name = 'tph', dimension = 'tokens', cap = 1000, per = '1h', burst = '1h', initial_use = 'empty' },
    ]";

#[tokio::test]
async fn any_node_admits_and_any_other_releases() {
    let cluster = start_with_policy(3, HOURLY).await;
    let nodes = Vec::from_iter(cluster.nodes().map(|(node, _)| Caller::of(&cluster, node)));
    for (index, node) in nodes.iter().enumerate() {
        let cost = json!({"requests": 1, "tokens": 100});
        let admitted = node.post("admit", &call(json!({"cost": cost}))).await.ok();
        assert_eq!(
            (&admitted["charged"], &admitted["send_within_ms"]),
            (&cost, &json!(50))
        );
        let other = &nodes[(index + 1) % 3];
        let extend = json!({"grant": admitted["grant"]});
        assert_eq!(
            other.post("extend", &extend).await.ok()["status"],
            "extended"
        );
        let actual = json!({"actual": {"tokens": 7}});
        assert_eq!(
            other.release(&admitted, actual).await,
            json!({"status": "applied", "feature_level": 6})
        );
        assert_eq!(
            node.release(&admitted, json!({})).await["status"],
            "already"
        );
    }
    assert_eq!(used(&cluster).await, [3, 21]);
}

#[tokio::test]
async fn an_id_is_charged_once_for_each_attempt() {
    let cluster = start_with_policy(3, HOURLY).await;
    let nodes = Vec::from_iter(cluster.nodes().map(|(node, _)| Caller::of(&cluster, node)));
    let named = call(json!({"id": "job-1"}));
    let mut last = nodes[0]
        .post("admit", &with(named.clone(), json!({"sequence": 1})))
        .await
        .ok();
    for node in nodes.iter().cycle().take(9) {
        last = node.post("admit", &named).await.ok();
    }
    assert_eq!(used(&cluster).await, [1, 0]);
    let other = with(named.clone(), json!({"cost": {"requests": 2}}));
    nodes[1]
        .post("admit", &other)
        .await
        .problem(409, "ID_CONFLICT");

    nodes[2].release(&last, json!({})).await;
    nodes[0].post("admit", &named).await.problem(409, "STALE");
    let again = with(named, json!({"attempt": "2"}));
    nodes[0].post("admit", &again).await.ok();
    assert_eq!(used(&cluster).await, [2, 0]);

    // Its caller never got the answer, and has sent the call ungated.
    let sent = |id, attempt| json!({"target": TARGET, "tenant": "acme", "id": id, "attempt": attempt, "actual": {"requests": 1}});
    let unknown = with(sent("job-3", "1"), json!({"target": "gone"}));
    let report = json!({"calls": [sent("job-1", "2"), unknown, sent("job-2", "1")]});
    let statuses = nodes[1].post("report", &report).await.ok();
    assert_eq!(
        statuses,
        json!({"statuses": ["settled", "dropped", "charged"], "feature_level": 6})
    );
    let statuses = nodes[2].post("report", &report).await.ok();
    assert_eq!(
        statuses,
        json!({"statuses": ["already", "dropped", "already"], "feature_level": 6})
    );
    assert_eq!(used(&cluster).await, [3, 0]);
}

#[tokio::test]
async fn a_429_has_the_tenants_own_cap_and_the_limits_own_name() {
    let policy = "
        priority = [{ name = 'high', weight = 1 }]
        limit = [{ name = 'image_usage', dimension = 'requests', each = 'tenant', cap = 5, per = '1h' }]";
    let cluster = start_with_policy(1, policy).await;
    let node = Caller::of(&cluster, leader(&cluster));
    let terms = json!({"target": TARGET, "tenant": "acme", "caps": {"image_usage": 1}});
    node.post("tenant", &terms).await.ok();
    node.post("admit", &call(json!({}))).await.ok();

    let reply = node.post("admit", &call(json!({"deadline_ms": 0}))).await;
    assert_eq!(
        reply.headers["ratelimit-policy"],
        r#""image_usage";q=1;w=3600"#
    );
    assert_eq!(
        reply.problem(429, "DEADLINE")["detail"],
        r#"limit "image_usage" has no room for the call in time"#
    );
}

#[tokio::test]
async fn requests_that_are_refused_before_they_reach_a_shard_are_counted() {
    let cluster = start_with_policy(1, HOURLY).await;
    let node = Caller::of(&cluster, leader(&cluster));
    let unnamed = json!({"target": TARGET, "id": "", "actual": {"requests": 1}});
    for (verb, message) in [
        ("admit", call(json!({"wait_ms": 120_001}))),
        ("release", json!({"grant": "typo"})),
        ("cancel", json!({"ticket": "typo"})),
        ("report", json!({"calls": [unnamed]})),
    ] {
        node.post(verb, &message).await.problem(400, "MALFORMED");
    }
    let (_, config) = cluster.nodes().next().unwrap();
    let metrics = reqwest::get(format!("http://{}/metrics", config.listen.admin));
    let metrics = metrics.await.unwrap().text().await.unwrap();
    let counted = r#"weir_refused_calls_total{reason="MALFORMED"} 4"#;
    assert!(metrics.lines().any(|it| it == counted), "{metrics}");
}

#[tokio::test]
async fn a_limit_is_a_429_with_the_standard_headers_and_a_ticket() {
    let cluster = start_with_policy(1, HOURLY).await;
    let node = Caller::of(&cluster, leader(&cluster));
    let all = call(json!({"cost": {"tokens": 900}}));
    let first = node.post("admit", &all).await.ok();

    let reply = node.post("admit", &all).await;
    let header = |name| reply.headers[name].to_str().unwrap().to_owned();
    let retry_in = reply.body["retry_in_ms"].as_f64().unwrap();
    assert_eq!(
        header("retry-after"),
        (retry_in / 1000.0).ceil().to_string()
    );
    assert_eq!(header("retry-after-ms"), retry_in.ceil().to_string());
    assert_eq!(
        header("ratelimit-policy"),
        r#""tph";q=1000;w=3600;qu="tokens""#
    );
    assert!(header("ratelimit").starts_with(r#""tph";r=0;t=3"#));
    assert_eq!(header("x-should-retry"), "false");
    let deferred = reply.problem(429, "DEFERRED");
    assert_eq!(
        (&deferred["limit"], &deferred["place"]),
        (&json!("tph"), &json!(0))
    );

    let second = node.post("admit", &all).await.problem(429, "DEFERRED");
    assert_eq!(second["place"], 1);
    let back = with(all.clone(), json!({"ticket": deferred["ticket"]}));
    assert_eq!(
        node.post("admit", &back).await.problem(429, "DEFERRED")["place"],
        0
    );
    let wrong = with(back.clone(), json!({"tenant": "globex"}));
    assert_eq!(
        node.post("admit", &wrong).await.problem(400, "MALFORMED")["errors"][0]["field"],
        "ticket"
    );
    let cancelled = node
        .post("cancel", &json!({"ticket": second["ticket"]}))
        .await;
    assert_eq!(cancelled.ok()["status"], "place_dropped");

    let now_or_never = with(all.clone(), json!({"deadline_ms": 0}));
    let too_late = node.post("admit", &now_or_never).await;
    assert_eq!(too_late.problem(429, "DEADLINE")["limit"], "tph");
    let huge = call(json!({"cost": {"tokens": 1001}}));
    let never = node.post("admit", &huge).await.problem(422, "NEVER_FITS");
    assert_eq!(
        (&never["limit"], &never["cost"]),
        (&json!("tph"), &json!(1001))
    );
    assert_eq!(target(&cluster).await.waiting, 1);

    // The first ticket still works, although a later request has used it.
    node.release(&first, json!({"outcome": "not_sent"})).await;
    node.post("admit", &with(back, json!({"wait_ms": 40_000})))
        .await
        .ok();
    assert_eq!(target(&cluster).await.waiting, 0);
}

#[tokio::test]
async fn a_release_tells_the_price_and_what_the_response_means() {
    let cluster = start_with_policy(3, PLANS).await;
    let node = Caller::of(&cluster, follower(&cluster));
    let cost = json!({"requests": 1, "input": 100, "output": 100});
    let priced = call(json!({"cost": cost, "labels": {"model": "small"}}));
    let admitted = node.post("admit", &priced).await.ok();
    let released = node
        .release(&admitted, json!({"actual": {"input": 10, "output": 2}}))
        .await;
    assert_eq!(
        released,
        json!({"status": "applied", "price_usd": 0.000018, "feature_level": 6})
    );

    let admitted = node.post("admit", &priced).await.ok();
    let response =
        json!({"status": 429, "headers": {"Retry-After": 2}, "error": {"error": "slow down"}});
    let released = node.release(&admitted, json!({"response": response})).await;
    assert_eq!(
        (&released["verdict"], &released["retry_in_ms"]),
        (&json!("throttled"), &json!(2000))
    );
}

#[tokio::test]
async fn what_was_held_up_on_its_way_does_not_touch_a_later_grant() {
    let cluster = start_with_policy(1, ONE_SLOT).await;
    let node = Caller::of(&cluster, leader(&cluster));
    let running = node.post("admit", &call(json!({}))).await.ok();
    let nth = |sequence: u32| call(json!({"id": "a", "sequence": sequence}));
    let deferred = node.post("admit", &nth(2)).await.problem(429, "DEFERRED");
    node.release(&running, json!({})).await;
    let admitted = node.post("admit", &nth(4)).await.ok();

    for sequence in [1, 3] {
        let poll = with(nth(sequence), json!({"wait_ms": 1000}));
        node.post("admit", &poll).await.problem(409, "STALE");
    }
    let by_id = json!({"target": TARGET, "tenant": "acme", "id": "a", "sequence": 3});
    for cancel in [by_id, json!({"ticket": deferred["ticket"]})] {
        assert_eq!(node.post("cancel", &cancel).await.ok()["status"], "stale");
    }
    node.post("admit", &call(json!({})))
        .await
        .problem(429, "DEFERRED");
    assert_eq!(
        node.release(&admitted, json!({})).await["status"],
        "applied"
    );
}

#[tokio::test]
async fn a_cancel_refunds_its_attempt_after_the_next_one_has_been_admitted() {
    let cluster = start_with_policy(1, HOURLY).await;
    let node = Caller::of(&cluster, leader(&cluster));
    let name = |attempt: &str| json!({"target": TARGET, "tenant": "acme", "id": "a", "attempt": attempt, "sequence": 1});
    let ask = |attempt| with(call(json!({"cost": {"tokens": 400}})), name(attempt));
    node.post("admit", &ask("given up")).await.ok();
    let retry = node.post("admit", &ask("retry")).await.ok();

    let cancelled = node.post("cancel", &name("given up")).await.ok();
    assert_eq!(cancelled["status"], "grant_refunded");
    assert_eq!(target(&cluster).await.grants, 1);
    assert_eq!(node.release(&retry, json!({})).await["status"], "applied");
}
