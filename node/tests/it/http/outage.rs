//! A node that has lost both others.

use super::*;
use crate::frontend::metric;
use envoy_types::pb::envoy::extensions::common::ratelimit::v3::RateLimitDescriptor;
use envoy_types::pb::envoy::extensions::common::ratelimit::v3::rate_limit_descriptor::Entry;
use envoy_types::pb::envoy::service::ratelimit::v3::RateLimitRequest;
use envoy_types::pb::envoy::service::ratelimit::v3::rate_limit_service_client::RateLimitServiceClient;
use weir_node::config::OutageMode;
use weir_node::limits::{SETTLE_LATER_FOR, SETTLE_WITHIN};

const QUOTAS: &str = "
    priority = [{ name = 'high', weight = 1 }]
    limit = [
      { name = 'tph', dimension = 'tokens', cap = 100_000, per = '1h', burst = '1h', initial_use = 'empty' },
      { name = 'quota', each = 'tenant', dimension = 'requests', kind = 'fixed', cap = 1, per = '31d' },
    ]";

fn using(tokens: u64) -> Value {
    call(json!({"cost": {"tokens": tokens}}))
}

/// Kills all nodes but the first, once that has all that they have decided.
pub(super) async fn lose_quorum(cluster: &mut Cluster) {
    cluster.settled(PATIENCE).await.unwrap();
    let lost = [NodeId(2), NodeId(3)];
    // In an outage node 1 decides by its own replicas, and a follower hears of a commit later than the caller does.
    for ahead in lost.map(|node| applied(cluster, node)) {
        let caught_up = async || {
            let mut pairs = std::iter::zip(applied(cluster, NodeId(1)), &ahead);
            pairs.all(|(own, other)| own >= *other).then_some(())
        };
        eventually("node 1 to catch up", caught_up).await;
    }
    for node in lost {
        cluster.kill(node).await.unwrap();
    }
}

/// The index of the last entry that a node has applied in each shard.
fn applied(cluster: &Cluster, node: NodeId) -> Vec<u64> {
    let groups = cluster.shards(node).unwrap().groups().all();
    groups.map(|it| it.peek_at(|index, _| index)).collect()
}

#[tokio::test]
async fn open_lets_calls_through_and_charges_them_later() {
    let mut cluster = start_configured(3, QUOTAS, |_| {}).await;
    let node = Caller::of(&cluster, NodeId(1));
    let gated = call(json!({"failover": true, "id": "spends"}));
    node.post("admit", &gated).await.ok();
    let held = with(gated, json!({"id": "held"}));
    let deferred = node.post("admit", &held).await.problem(429, "DEFERRED");
    assert_eq!(deferred["own_limit"]["each"], "tenant");
    lose_quorum(&mut cluster).await;

    let other = |tokens| with(using(tokens), json!({"tenant": "globex"}));
    let failover = with(other(1), json!({"failover": true}));
    let mut ungated = Vec::new();
    for tokens in [1000, 200, 30] {
        ungated.push(node.once("admit", &other(tokens)).await.ok());
    }
    assert!(ungated.iter().all(|it| it["ungated"] == true));
    node.once("admit", &failover)
        .await
        .problem(503, "NO_QUORUM");
    let spent = node.once("admit", &call(json!({}))).await;
    assert_eq!(spent.problem(429, "DEFERRED")["limit"], "quota");
    let mistakes = [
        (json!({"cost": {"tokens": 0}}), 400, "MALFORMED"),
        (json!({"priority": "hihg"}), 400, "PRIORITY_UNKNOWN"),
        (json!({"cost": {"token": 1}}), 400, "DIMENSION_UNKNOWN"),
        (json!({"target": "typo"}), 404, "TARGET_UNKNOWN"),
    ];
    for (mistake, status, reason) in mistakes {
        let refused = node.once("admit", &with(other(1), mistake)).await;
        refused.problem(status, reason);
    }

    let served = json!({"response": {"status": 200, "usage": {"total_tokens": 4}}});
    assert_eq!(
        node.release(&ungated[0], served).await,
        json!({"status": "applied", "verdict": "ok", "feature_level": 6})
    );
    node.release(&ungated[1], json!({"outcome": "not_sent"}))
        .await;
    cluster.restart(NodeId(2)).await.unwrap();
    eventually("the reports", async || {
        (used(&cluster).await == [34]).then_some(())
    })
    .await;
    let unreported = async || {
        (metric(&cluster, NodeId(1), "weir_ungated_calls_unreported").await == 0).then_some(())
    };
    eventually("the answers to the reports", unreported).await;
    // It was charged 30 while it ran.
    let late = node
        .release(&ungated[2], json!({"actual": {"tokens": 35}}))
        .await;
    assert_eq!(late["status"], "applied");
    // The provider's limit keeps what it has counted.
    assert_eq!(used(&cluster).await, [34]);
    let decided = node
        .post(
            "admit",
            &with(other(500), json!({"failover": true, "id": "after"})),
        )
        .await
        .ok();
    assert_eq!(
        (decided.get("ungated"), used(&cluster).await),
        (None, vec![534])
    );
}

#[tokio::test]
async fn closed_refuses_calls_and_holds_long_polls() {
    let closed = |config: &mut weir_node::config::Config| {
        (config.http.outage, config.http.ungated_after_ms) = (OutageMode::Closed, 500);
    };
    let mut cluster = start_configured(3, QUOTAS, closed).await;
    let node = Caller::of(&cluster, NodeId(1));
    lose_quorum(&mut cluster).await;
    let refused = node.once("admit", &using(1)).await;
    assert_eq!(refused.headers["retry-after"], "1");
    refused.problem(503, "NO_QUORUM");

    let poll = node.poll(json!({}));
    cluster.restart(NodeId(2)).await.unwrap();
    assert_eq!(poll.await.unwrap().ok().get("ungated"), None);
}

#[tokio::test]
async fn callers_that_always_time_out_still_reveal_an_outage() {
    let mut cluster = start_configured(3, QUOTAS, |_| {}).await;
    let node = Caller::of(&cluster, NodeId(1));
    lose_quorum(&mut cluster).await;
    let impatient = async || {
        let request = node.request("admit").json(&using(1));
        request
            .timeout(Duration::from_millis(200))
            .send()
            .await
            .ok()
    };
    let answer = eventually("an ungated answer", impatient).await;
    assert_eq!(answer.json::<Value>().await.unwrap()["ungated"], true);
}

#[tokio::test]
async fn an_id_that_is_used_again_after_its_release_is_charged_again() {
    let mut cluster = start_configured(3, QUOTAS, |_| {}).await;
    let node = Caller::of(&cluster, NodeId(1));
    lose_quorum(&mut cluster).await;
    // So that no ask with the id is left in the log.
    node.post("admit", &with(using(1), json!({"id": "other"})))
        .await
        .ok();
    let job = with(using(100), json!({"id": "job"}));
    for _run in 0..3 {
        let admitted = node.post("admit", &job).await.ok();
        assert_eq!(
            node.release(&admitted, json!({})).await["status"],
            "applied"
        );
    }
    cluster.restart(NodeId(2)).await.unwrap();
    eventually("the reports", async || {
        (used(&cluster).await == [301]).then_some(())
    })
    .await;
}

#[tokio::test]
async fn requests_wait_behind_one_probe_and_are_all_served_when_the_shard_is_back() {
    const CALLERS: usize = 300;
    let policy = "
        priority = [{ name = 'high', weight = 1 }]
        limit = [{ dimension = 'tokens', cap = 100_000, per = '1h', burst = '1h', initial_use = 'empty' }]";
    let mut cluster = start_with_policy(3, policy).await;
    let node = Caller::of(&cluster, NodeId(1));
    lose_quorum(&mut cluster).await;
    let hasty = with(using(1), json!({"failover": true, "id": "hasty"}));
    for _ask in 0..3 {
        node.once("admit", &hasty).await.problem(503, "NO_QUORUM");
    }
    let failures = async |cluster: &Cluster| {
        let mut sum = 0;
        for reason in ["NO_QUORUM", "OUTCOME_UNKNOWN", "DEADLINE_EXCEEDED"] {
            let name = format!("weir_refused_calls_total{{reason=\"{reason}\"}}");
            sum += metric(cluster, NodeId(1), &name).await;
        }
        sum
    };
    let before = failures(&cluster).await;
    let polls = Vec::from_iter((0..CALLERS).map(|_| node.poll(json!({"cost": {"tokens": 10}}))));
    let mistake = with(using(1), json!({"cost": {"tokens": 0}}));
    node.once("admit", &mistake).await.problem(400, "MALFORMED");
    // Long enough for each poll to have failed twice, had it asked.
    for _ask in 0..5 {
        node.once("admit", &hasty).await.problem(503, "NO_QUORUM");
    }
    let failed = failures(&cluster).await - before;
    assert!(before > 0 && failed < 30, "{before} and {failed}");

    cluster.restart(NodeId(2)).await.unwrap();
    for poll in polls {
        assert_eq!(poll.await.unwrap().ok().get("ungated"), None);
    }
}

#[tokio::test]
async fn the_end_of_a_call_from_envoy_outlasts_an_outage() {
    let mut cluster = start_configured(3, QUOTAS, |_| {}).await;
    let node = Caller::of(&cluster, NodeId(1));
    let admitted = node.post("admit", &using(1000)).await.ok();
    lose_quorum(&mut cluster).await;
    let grant = admitted["grant"].as_str().unwrap();
    let entries = [("grant", grant), ("actual.tokens", "7")].map(|(key, value)| Entry {
        key: key.into(),
        value: value.into(),
    });
    let request = RateLimitRequest {
        domain: "weir".into(),
        descriptors: vec![RateLimitDescriptor {
            entries: entries.into(),
            ..RateLimitDescriptor::default()
        }],
        hits_addend: 0,
    };
    let mut envoy = RateLimitServiceClient::new(channel(&cluster, NodeId(1)));
    envoy.should_rate_limit(request).await.unwrap();
    // The outage has to outlast the first tries.
    tokio::time::sleep(SETTLE_LATER_FOR + SETTLE_WITHIN).await;
    cluster.restart(NodeId(2)).await.unwrap();
    let is_settled = async || (used(&cluster).await == [7]).then_some(());
    eventually("the release", is_settled).await;
}
