//! Routed calls, at a node that has to forward them, and then at one that has lost the others.

use super::outage::lose_quorum;
use super::*;
use crate::frontend::metric;

/// Only the upstreams have prices. The third name is composed.
const UPSTREAMS: &str = "
    provider = 'any'
    priority = [{ name = 'high', weight = 1 }]
    limit = [{ name = 'own', each = 'tenant', only = { provider = 'west' }, dimension = 'requests', kind = 'fixed', cap = 1000, per = '31d' }]
    [[target.upstream]]
    name = 'east'
    profile = 'anthropic'
    limit = [{ dimension = 'requests', per = '60s', cap = 60_000 }]
    prices.model.m = { input_tokens = '1' }
    [[target.upstream]]
    name = 'west'
    limit = [{ dimension = 'requests', per = '60s', cap = 60_000 }]
    prices.model.m = { input_tokens = '3' }
    [[target.upstream]]
    name = 'r\u{e9}serve'
    spill_after = '1h'
    prices.model.m = { input_tokens = '5' }
    [[target.upstream]]
    name = 'local'
    only = { region = 'eu' }
    prices.model.m = { input_tokens = '7' }";

/// The third upstream, decomposed.
const SPARE: &str = "re\u{301}serve";

fn routed(more: Value) -> Value {
    let usual = json!({"upstreams": ["east", "west", SPARE, "unknown"], "labels": {"model": "m"},
        "cost": {"requests": 1, "input_tokens": 1}, "wait_ms": 20_000});
    with(call(usual), more)
}

async fn admit(node: &Caller, more: Value) -> Value {
    node.post("admit", &routed(more)).await.ok()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_call_gets_an_upstream_with_its_profile_its_prices_and_its_breaker() {
    let cluster = start_with_policy(3, UPSTREAMS).await;
    let leader = leader_now(&cluster).await;
    let node = Caller::of(&cluster, NodeId(leader.0 % 3 + 1));
    each_upstream_has_its_own_terms(&node).await;
    mistakes_are_named(&node).await;
    explain_finds_the_home_that_calls_get(&node).await;

    let failed = json!({"outcome": "not_sent", "connection_failed": true});
    for _ in 0..5 {
        let admitted = admit(&node, json!({"upstreams": ["east"]})).await;
        let released = node.release(&admitted, failed.clone()).await;
        assert_eq!(released["status"], "applied");
        assert_eq!(released.get("verdict"), None);
    }
    let health = target(&cluster).await.upstreams[0].health();
    assert_eq!(health, weir_proto::v1::UpstreamHealth::Down);
    let down = async || {
        let (leader, overview) = (leader_now(&cluster).await, node.read("overview").await);
        let accounts = metric(&cluster, leader, "weir_provider_down{").await;
        let row = &overview["targets"][0];
        (accounts == 1 && row["upstreams"] == 4 && row["upstreams_down"] == 1).then_some(())
    };
    eventually("the upstream in the overview and the metrics", down).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_says_whether_to_fail_over_and_how_to_draw_in_an_outage() {
    let cluster = start_with_policy(3, UPSTREAMS).await;
    let node = Caller::of(&cluster, NodeId(leader_now(&cluster).await.0 % 3 + 1));
    let weights = target(&cluster).await.weights.into_iter();
    let weights = Vec::from_iter(weights.map(|it| it.weight));
    assert_eq!(weights, [333_333, 333_333, 1_000_000, 333_333]);
    for (status, error, expected) in [
        (200, "", None),
        (400, r#"{"message":"No messages"}"#, Some(false)),
        (400, r#"{"message":"Invalid model"}"#, Some(true)),
        (502, "", Some(true)),
        (504, "", Some(false)),
    ] {
        let admitted = admit(&node, json!({})).await;
        let response = json!({"response": {"status": status, "error": error}});
        let released = node.release(&admitted, response).await;
        assert_eq!(
            released["fail_over"].as_bool(),
            expected,
            "{status} {error}"
        );
    }
}

async fn each_upstream_has_its_own_terms(node: &Caller) {
    let cases = [
        (json!({"avoid": ["west"]}), "east", 0.000_01),
        (json!({"avoid": ["east"]}), "west", 0.000_03),
        (json!({"avoid": ["east", "west"]}), SPARE, 0.000_05),
    ];
    for (more, upstream, price) in cases {
        let admitted = admit(node, more).await;
        assert_eq!(admitted["upstream"], upstream);
        assert_eq!(admitted.get("remaining").is_some(), upstream == "west");
        let used = json!({"actual": {"input_tokens": 10}});
        assert_eq!(node.release(&admitted, used).await["price_usd"], price);
    }
    // Only Anthropic's profile knows that this 429 has nothing to do with a limit.
    let admitted = admit(node, json!({"upstreams": ["east"]})).await;
    let error =
        json!({"error": {"type": "rate_limit_error", "message": "extra usage is required"}});
    let response = json!({"response": {"status": 429, "error": error}});
    assert_eq!(node.release(&admitted, response).await["verdict"], "failed");
}

async fn mistakes_are_named(node: &Caller) {
    let mistakes = [
        (json!({"upstreams": []}), "upstreams"),
        (json!({"upstreams": ["unknown"]}), "upstreams"),
        (json!({"upstreams": null, "avoid": ["east"]}), "avoid"),
        (json!({"upstreams": null, "affinity": "a"}), "affinity"),
        (
            json!({"labels": {"model": "m", "provider": "east"}}),
            "labels",
        ),
    ];
    for (mistake, field) in mistakes {
        let refused = node.post("admit", &routed(mistake)).await;
        assert_eq!(
            refused.problem(400, "MALFORMED")["errors"][0]["field"],
            field
        );
    }
    let pinned = json!({"upstreams": ["local"], "labels": {"model": "m", "region": "us"}});
    let refused = node.post("admit", &routed(pinned)).await;
    let refused = refused.problem(400, "MALFORMED").to_string();
    for part in [r#"add \"us\" to its only"#, r#"serve this call: \"east\""#] {
        assert!(refused.contains(part), "{refused}");
    }
    let release = json!({"grant": "g", "connection_failed": true});
    let refused = node
        .post("release", &release)
        .await
        .problem(400, "MALFORMED");
    assert_eq!(refused["errors"][0]["field"], "connection_failed");

    let misspelt = UPSTREAMS.replace("'anthropic'", "'antropic'");
    let file = format!("[[target]]\nname = 'other'\n{misspelt}");
    let refused = node.operate("POST policy?dry_run=true", file).await;
    let refused = refused.problem(400, "MALFORMED").to_string();
    assert!(refused.contains("upstreams[0].profile"), "{refused}");
}

async fn explain_finds_the_home_that_calls_get(node: &Caller) {
    for conversation in ["a", "b", "7"] {
        let call = format!("target={TARGET}&tenant=acme&cost.requests=1&labels.model=m");
        let query = format!("explain?{call}&upstreams=east&upstreams=west&affinity={conversation}");
        let explained = node.read(&query).await;
        let upstreams = explained["upstreams"].as_array().unwrap();
        assert_eq!(upstreams[2]["left_out"], "LEFT_OUT_NOT_LISTED");
        let home = upstreams.iter().find(|it| it["home"] == true).unwrap();
        let admitted = admit(node, json!({"affinity": conversation})).await;
        assert_eq!(admitted["upstream"], home["name"]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_outage_draws_the_upstream_and_charges_it_later() {
    let quick = |config: &mut weir_node::config::Config| config.http.ungated_after_ms = 500;
    let mut cluster = start_configured(3, UPSTREAMS, quick).await;
    let node = Caller::of(&cluster, NodeId(1));
    lose_quorum(&mut cluster).await;
    let mut drawn = std::collections::BTreeSet::new();
    for number in 0..40 {
        let admitted = admit(&node, json!({"affinity": number.to_string()})).await;
        assert_eq!(admitted["ungated"], true);
        drawn.insert(admitted["upstream"].as_str().unwrap().to_owned());
        let failed = json!({"outcome": "not_sent", "connection_failed": true});
        assert_eq!(node.release(&admitted, failed).await.get("verdict"), None);
    }
    assert_eq!(Vec::from_iter(drawn), ["east", "west"]);
    let unknown = routed(json!({"upstreams": ["unknown"]}));
    node.once("admit", &unknown).await.problem(400, "MALFORMED");

    let spilled = admit(&node, json!({"avoid": ["east", "west"]})).await;
    assert_eq!(spilled["upstream"], SPARE);
    let used = json!({"actual": {"input_tokens": 10}});
    node.release(&spilled, used).await;
    cluster.restart(NodeId(2)).await.unwrap();
    let is_booked = async || {
        let accounts = target(&cluster).await.accounts?;
        let pico_usd = |sum: &str| sum.parse::<u64>().unwrap_or(0);
        let net = pico_usd(&accounts.booked_pico_usd) - pico_usd(&accounts.reversed_pico_usd);
        (net == 50_000_000).then_some(())
    };
    eventually("the price of the spare upstream", is_booked).await;
}
