//! How each ending of a call is billed: released or reported, over HTTP and gRPC, at a leader and through a follower.

use super::*;
use crate::observe::http;
use std::collections::BTreeMap;
use weir_proto::v1 as wire;
use weir_raft::FeatureLevel;

/// A token costs 1 micro-USD as input and 10 as output.
const PLAIN: &str = "
    priority = [{ name = 'high', weight = 1 }]
    limit = [{ name = 'budget', each = 'tenant', dimension = 'micro_usd', kind = 'fixed', cap = 5_000_000, per = '31d', queue_max = 0 }]
    prices.model.small = { input_tokens = '1', output_tokens = '10' }";

const DETAILED: &str = "
    prices.model.tiered = { input_tokens = '1', output_tokens = '10', extra = { web_searches = '1000' }, when = [
      { service_tier = 'flex', output_tokens = '5' }, { from = '2999-01-01', input_tokens = '7' }] }
    prices.model.old = { input_tokens = '1', output_tokens = '10' }
    prices.model.old-1106 = { input_tokens = '2', output_tokens = '10' }
    prices.model.a-search-preview = { input_tokens = '1', output_tokens = '10' }
    prices.model.'*' = { input_tokens = '2', output_tokens = '20', estimated = true }";

/// Pico-USD in a micro-USD.
const MICRO: u64 = 1_000_000;

/// A call of 100 tokens of input and 50 of output. It has no range, so its estimate is 600 micro-USD whatever is learned.
fn ask_for(id: &str, model: &str) -> Value {
    let cost = json!({"input_tokens": 100, "output_tokens": 50});
    json!({"target": TARGET, "tenant": id, "id": id, "cost": cost, "labels": {"model": model}})
}

/// The call's model, what its caller tells of its end, its price in micro-USD, and why that is an estimate.
type Ending = (&'static str, Value, u64, Option<&'static str>);

#[rustfmt::skip]
fn endings() -> Vec<Ending> {
    let usage = json!({"prompt_tokens": 80, "completion_tokens": 20});
    let said = |response: Value| json!({"response": response});
    let served = |more| said(with(json!({"status": 200, "usage": usage}), more));
    let overloaded = json!({"type": "error", "error": {"type": "overloaded_error"}});
    let counts = json!({"x-amzn-bedrock-input-token-count": "80", "x-amzn-bedrock-output-token-count": "20"});
    let long = with(usage.clone(), json!({"padding": vec!["seven"; 700]}));
    vec![
        ("small", served(json!({})), 280, None),
        ("small", served(json!({"usage": long})), 280, None),
        ("small", said(json!({"status": 200, "headers": counts})), 280, None),
        ("small", said(json!({"status": 200})), 600, Some("no_usage")),
        ("small", said(json!({"status": 200, "output_bytes": 40})), 200, Some("no_usage")),
        ("small", said(json!({"status": 200, "partial": true, "output_bytes": 400})), 1_100, Some("partial")),
        ("small", said(json!({"status": 504})), 600, Some("no_response")),
        ("small", said(json!({"status": 0})), 600, Some("no_response")),
        ("small", json!({"outcome": "failed"}), 600, Some("no_response")),
        ("small", said(json!({"status": 429})), 0, None),
        ("small", said(json!({"status": 400})), 0, None),
        ("small", said(json!({"status": 200, "error": overloaded, "output_bytes": 0})), 0, None),
        ("small", json!({"outcome": "not_sent"}), 0, None),
        ("small", said(json!({"status": 200, "background": true})), 600, Some("background")),
        ("small", json!({"actual": {"input": 80, "output": 20}}), 280, None),
        ("small", with(served(json!({})), json!({"actual": {"output": 30}})), 380, None),
        ("small-2025-08-07", served(json!({})), 280, None),
        ("tiered", served(json!({"service_tier": "flex"})), 180, None),
        ("tiered", with(served(json!({})), json!({"actual": {"web_searches": 2}})), 2_280, None),
        ("new", served(json!({})), 560, Some("default_price")),
        ("old", served(json!({})), 280, None),
        ("old", served(json!({"model": "old-0613"})), 280, Some("default_price")),
        ("a-search-preview", served(json!({})), 280, Some("default_price")),
        ("deployment", served(json!({"model": "models/small"})), 280, None),
    ]
}

async fn start(nodes: usize) -> Cluster {
    // A 429 without a Retry-After would hold the target for the later calls.
    start_with_policy(nodes, &format!("hold_max = '0s'\n{PLAIN}\n{DETAILED}")).await
}

/// The settled and the estimated micro-USD of each tenant that has any.
async fn ledger(cluster: &Cluster) -> BTreeMap<String, [u64; 2]> {
    let client = Client::new(Options::new(cluster.client_addresses())).unwrap();
    let ledger = client.read_ledger(TARGET).await.unwrap();
    let rows = ledger.rows().iter().map(|row| {
        let sums = [row.settled_pico_usd, row.estimated_pico_usd];
        let micro = sums.map(|pico| u64::try_from(pico).unwrap() / MICRO);
        (row.tenant.clone().unwrap(), micro)
    });
    rows.filter(|(_, sums)| *sums != [0, 0]).collect()
}

fn amounts(value: &Value) -> BTreeMap<String, u64> {
    serde_json::from_value(value.clone()).unwrap_or_default()
}

/// The outcome and the response of an ending, for gRPC.
fn on_the_wire(end: &Value) -> (i32, Option<wire::ProviderResponse>) {
    let outcome = end["outcome"]
        .as_str()
        .unwrap_or("unspecified")
        .to_uppercase();
    let outcome = wire::CallOutcome::from_str_name(&format!("CALL_OUTCOME_{outcome}"));
    let response = end.get("response").map(|it| {
        let json = |field| it.get(field).map(Value::to_string).unwrap_or_default();
        let text = |field| it[field].as_str().unwrap_or_default().to_owned();
        wire::ProviderResponse {
            status: it["status"].as_u64().unwrap().try_into().unwrap(),
            headers: serde_json::from_value(it["headers"].clone()).unwrap_or_default(),
            error: json("error"),
            usage: json("usage"),
            partial: it["partial"] == true,
            model: text("model"),
            service_tier: text("service_tier"),
            output_bytes: it["output_bytes"].as_u64(),
            background: it["background"] == true,
            request: None,
            headers_after_us: 0,
        }
    });
    match (outcome.unwrap(), response) {
        (wire::CallOutcome::Unspecified, None) => (wire::CallOutcome::Ok.into(), None),
        (outcome, response) => (outcome.into(), response),
    }
}

fn grpc_ask(id: &str, model: &str) -> wire::AdmitRequest {
    wire::AdmitRequest {
        tenant: id.into(),
        cost: amounts(&ask_for(id, model)["cost"]),
        labels: [("model".into(), model.into())].into(),
        ..ask(id)
    }
}

/// Ends one call over gRPC by a release, and one by a report. Returns the answer to the former.
async fn over_grpc(cluster: &Cluster, ids: [&str; 2], ending: &Ending) -> wire::ReleaseResponse {
    let (model, end, ..) = ending;
    let mut node = admission(cluster, leader_now(cluster).await);
    let (outcome, response) = on_the_wire(end);
    let [released, reported] = ids.map(|id| grpc_ask(id, model));
    let calls = vec![wire::UngatedCall {
        target: reported.target,
        tenant: reported.tenant,
        admission_id: reported.admission_id,
        attempt: 1,
        labels: reported.labels,
        cost: reported.cost,
        actual: amounts(&end["actual"]),
        outcome,
        response: response.clone(),
        ..Default::default()
    }];
    let report = wire::ReportRequest { calls };
    retry(async || node.report(report.clone()).await).await;
    let answer = retry(async || node.admit(released.clone()).await).await;
    let request = wire::ReleaseRequest {
        actual: amounts(&end["actual"]),
        outcome,
        response,
        ..release(admitted(answer.get_ref()).grant.unwrap())
    };
    retry(async || node.release(request.clone()).await)
        .await
        .into_inner()
}

#[tokio::test]
async fn each_ending_is_billed_alike_on_every_way() {
    let cluster = start(3).await;
    let nodes = [
        ("leader", leader(&cluster)),
        ("follower", follower(&cluster)),
    ];
    let (mut expected, mut reports) = (BTreeMap::new(), BTreeMap::<_, Vec<_>>::new());
    for (row, ending) in endings().iter().enumerate() {
        let (model, end, price, cause) = ending;
        let sums = if cause.is_some() {
            [0, *price]
        } else {
            [*price, 0]
        };
        let mut id = |way: &str| {
            let id = format!("{row} {way}");
            expected.extend((*price > 0).then(|| (id.clone(), sums)));
            id
        };
        for (role, node) in nodes {
            let caller = Caller::of(&cluster, node);
            let call = with(ask_for(&id(role), model), json!({"wait_ms": 30_000}));
            let admitted = caller.post("admit", &call).await.ok();
            let answer = caller.release(&admitted, end.clone()).await;
            let micro = (answer["price_usd"].as_f64().unwrap_or(0.0) * 1e6).round();
            let told = (micro, answer["estimated"].as_str(), answer.get("ignored"));
            assert_eq!(told, (*price as f64, *cause, None), "{end} at the {role}");
            let call = with(ask_for(&id(&format!("{role} report")), model), end.clone());
            reports.entry(node).or_default().push(call);
        }
        let answer = over_grpc(&cluster, [&id("grpc"), &id("grpc report")], ending).await;
        let told = weir_proto::convert::release::read_cause(answer.estimated());
        let told = (
            answer.price_pico_usd.unwrap_or(0),
            told.map(|it| it.as_str()),
        );
        assert_eq!(told, (price * MICRO, *cause), "{end} over gRPC");
    }
    for (node, calls) in reports {
        let (caller, report) = (Caller::of(&cluster, node), json!({"calls": calls}));
        for _ in ["once", "again"] {
            caller.post("report", &report).await.ok();
        }
    }
    assert_eq!(ledger(&cluster).await, expected);
    cluster.shutdown().await;
}

#[tokio::test]
async fn an_open_estimate_is_counted_and_then_corrected_once() {
    let cluster = start(1).await;
    let node = Caller::of(&cluster, NodeId(1));
    let served =
        json!({"response": {"status": 200, "usage": {"input_tokens": 80, "output_tokens": 20}}});
    let report = async |more: &Value| {
        let calls = [with(ask_for("ungated", "small"), more.clone())];
        node.post("report", &json!({"calls": calls})).await.ok()["statuses"][0].clone()
    };
    let batch = node.post("admit", &ask_for("batch", "small")).await.ok();
    assert!(
        batch["expires_in_ms"].as_f64() >= Some(600_000.0),
        "{batch}"
    );
    assert_eq!(batch["feature_level"], 6);
    let started = json!({"response": {"status": 200, "background": true}});
    node.release(&batch, started).await;
    assert_eq!(report(&json!({"running": true})).await, "charged");
    assert_eq!(
        Vec::from_iter(ledger(&cluster).await.into_values()),
        [[0, 600]; 2]
    );
    let shows = async |samples: &[&str]| {
        let metrics = http(&cluster, NodeId(1), "/metrics").await.2;
        for sample in samples {
            let sample = sample.replace("{", "{target=\"demo/chat\"");
            assert!(metrics.contains(&format!("weir_{sample}\n")), "{sample}");
        }
    };
    shows(&[
        "open_bookings{} 2",
        "estimated_calls_total{,cause=\"running\"} 1",
    ])
    .await;

    for (released, reported) in [("applied", "settled"), ("already", "already")] {
        assert_eq!(
            node.release(&batch, served.clone()).await["status"],
            released
        );
        assert_eq!(report(&served).await, reported);
    }
    assert_eq!(
        Vec::from_iter(ledger(&cluster).await.into_values()),
        [[280, 0]; 2]
    );
    shows(&["open_bookings{} 0", "reversed_usd_total{} 0.0012"]).await;
    cluster.shutdown().await;
}

#[tokio::test]
async fn names_without_an_effect_are_told_also_through_a_follower() {
    let cluster = start(3).await;
    let node = Caller::of(&cluster, follower(&cluster));
    let actual = json!({"actual": {"completion": 20, "input": 80, "prompt": 1}});
    let admitted = node.post("admit", &ask_for("a", "small")).await.ok();
    let released = node.release(&admitted, actual.clone()).await;
    let calls = [with(ask_for("b", "small"), actual)];
    let reported = node.post("report", &json!({"calls": calls})).await.ok();
    for answer in [&released, &reported] {
        assert_eq!(answer["ignored"], json!(["completion", "prompt"]));
    }
    assert_eq!(released["estimated"], "no_usage");

    let empty = json!({"calls": [{"target": TARGET, "id": "c"}]});
    let refused = node.post("report", &empty).await.problem(400, "MALFORMED");
    assert_eq!(refused["errors"][0]["field"], "calls[0].actual");
    cluster.shutdown().await;
}

#[tokio::test]
async fn a_call_keeps_the_prices_under_which_it_was_admitted() {
    let cluster = start(1).await;
    let node = Caller::of(&cluster, NodeId(1));
    let admitted = node.post("admit", &ask_for("a", "tiered")).await.ok();
    let operator = Client::new(Options::new(cluster.client_addresses())).unwrap();
    let dearer = parsed(&format!(
        "{PLAIN}\n{}",
        DETAILED.replace("'1000'", "'9000'")
    ));
    operator.put_target(TARGET, dearer, None).await.unwrap();
    let used = json!({"actual": {"input": 0, "output": 0, "web_searches": 1}});
    assert_eq!(node.release(&admitted, used).await["price_usd"], 0.001);
    cluster.shutdown().await;
}

#[tokio::test]
async fn a_refusal_tells_reservations_from_a_spent_budget_and_a_suspension() {
    let keys = PLAIN.replace(
        "queue_max = 0",
        "queue_max = 0, estimate = 'reserve', caps = { gone = 0 }",
    );
    let cluster = start_with_policy(1, &keys).await;
    let node = Caller::of(&cluster, NodeId(1));
    let large = |id, tenant| {
        let more = json!({"tenant": tenant, "cost_max": {"output_tokens": 299_990}});
        with(ask_for(id, "small"), more)
    };
    let first = node.post("admit", &large("a", "acme")).await.ok();
    let refused = node.post("admit", &large("b", "acme")).await;
    let refused = refused.problem(429, "QUEUE_FULL");
    assert_eq!(refused["spent"], false, "{refused}");
    assert_eq!(refused["own_limit"]["reservation"], 3_000_000);
    assert!(
        refused["detail"]
            .as_str()
            .unwrap()
            .contains("reserves $3.00")
    );
    node.release(&first, json!({"actual": {"input": 100, "output": 299_990}}))
        .await;
    let refused = node.post("admit", &large("c", "acme")).await;
    assert_eq!(refused.problem(429, "QUEUE_FULL")["spent"], true);

    let suspended = node.post("admit", &large("d", "gone")).await;
    let suspended = suspended.problem(422, "NEVER_FITS");
    let own_limit =
        json!({"each": "tenant", "only": "", "dimension": "micro_usd", "room_in_ms": 3_600_000});
    assert_eq!(
        (&suspended["own_limit"], &suspended["spent"]),
        (&own_limit, &json!(true))
    );
    cluster.shutdown().await;
}

#[tokio::test]
async fn a_prepaid_grant_brings_its_prices_and_its_forecast() {
    let cluster = start(1).await;
    let many = wire::AdmitRequest {
        calls: 4,
        ..grpc_ask("a", "tiered")
    };
    let answer = admission(&cluster, NodeId(1)).admit(many).await.unwrap();
    let rules = admitted(answer.get_ref()).usage_rules.as_deref().unwrap();
    assert!(weir_usage::Tables::from_json(&rules.full_tables).is_some());
    let billing = rules.billing.as_ref().unwrap();
    assert_eq!(billing.pico_usd["output_tokens"], 10 * MICRO);
    let rows = &billing.details.as_ref().unwrap().when;
    let tiers = Vec::from_iter(rows.iter().map(|it| it.service_tier.as_deref()));
    assert_eq!(tiers, [Some("flex")]);
    let mut forecast = billing.forecast.iter();
    assert!(forecast.any(|it| (&*it.dimension, it.estimate) == ("output_tokens", 50)));
    cluster.shutdown().await;
}

#[tokio::test]
async fn at_level_4_a_report_is_charged_its_response_or_its_upper_bound() {
    let cluster = start_configured(3, PLAIN, |config| {
        config.http.ungated_after_ms = 3_600_000;
        config.membership.feature_level_max = Some(FeatureLevel(4));
    })
    .await;
    let served =
        json!({"response": {"status": 200, "usage": {"input_tokens": 80, "output_tokens": 20}}});
    let running = json!({"running": true, "cost_max": {"output_tokens": 90}});
    let mut expected = BTreeMap::new();
    for node in [leader(&cluster), follower(&cluster)] {
        let mut calls = Vec::new();
        for (name, end, price) in [("ended", &served, 280), ("running", &running, 1_000)] {
            let id = format!("{name} at {node}");
            calls.push(with(ask_for(&id, "small"), end.clone()));
            expected.insert(id, [price, 0]);
        }
        let (caller, id) = (Caller::of(&cluster, node), format!("released at {node}"));
        caller.post("report", &json!({"calls": calls})).await.ok();
        let admitted = caller.post("admit", &ask_for(&id, "small")).await.ok();
        assert_eq!(admitted.get("expires_in_ms"), None);
        let answer =
            json!({"status": "applied", "verdict": "ok", "price_usd": 0.00028, "feature_level": 4});
        assert_eq!(caller.release(&admitted, served.clone()).await, answer);
        expected.insert(id, [280, 0]);
    }
    assert_eq!(ledger(&cluster).await, expected);
    cluster.shutdown().await;
}
