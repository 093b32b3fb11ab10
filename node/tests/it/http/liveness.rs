//! The liveness probe, over HTTP and gRPC.

use super::*;
use crate::frontend::{add, secure};
use weir_proto::v1::liveness_service_client::LivenessServiceClient;
use weir_proto::v1::{LivenessRequest, Role};

impl Caller {
    async fn probe(&self, query: &str) -> Reply {
        let request = self.http.get(format!("{}/v1/liveness?{query}", self.url));
        let tokens = self.token.iter();
        Reply::to(tokens.fold(request, |it, token| it.bearer_auth(token))).await
    }

    /// The earliest moment that the node's latest evidence can be from.
    async fn live_at(&self) -> Option<Instant> {
        let asked_at = Instant::now();
        let answer = self.probe("target=demo/chat").await.ok();
        let age_ms = answer.get("quorum_age_ms")?.as_u64().unwrap();
        Some(asked_at - Duration::from_millis(age_ms))
    }
}

#[tokio::test]
async fn evidence_is_fresh_on_every_node_and_ages_without_a_quorum() {
    let mut cluster = start_with_policy(3, ONE_SLOT).await;
    // The shard keeps three replicas.
    cluster.add(|_| {}).await.unwrap();
    cluster.settled(PATIENCE).await.unwrap();
    let has_replica = |node| {
        cluster
            .shards(node)
            .unwrap()
            .groups()
            .all()
            .all(|it| it.is_replica())
    };
    let placed = async || (1..=4).map(NodeId).find(|node| !has_replica(*node));
    let bystander = eventually("a node without a replica", placed).await;
    let since = Some(Instant::now());
    for node in (1..=4).map(NodeId) {
        let caller = Caller::of(&cluster, node);
        let is_fresh = async || (caller.live_at().await > since).then_some(());
        eventually("fresh evidence", is_fresh).await;
    }

    let leader = leader_now(&cluster).await;
    for node in (1..=4).map(NodeId) {
        if node != leader && node != bystander {
            cluster.kill(node).await.unwrap();
        }
    }
    for node in [leader, bystander] {
        let is_old = async || {
            let request = LivenessRequest {
                target: TARGET.into(),
            };
            let mut service = LivenessServiceClient::new(channel(&cluster, node));
            let answer = service.liveness(request).await;
            answer
                .unwrap()
                .into_inner()
                .quorum_age_us
                .filter(|it| *it > 2_000_000)
        };
        eventually("old evidence", is_old).await;
    }

    cluster.kill(leader).await.unwrap();
    cluster.kill(bystander).await.unwrap();
    cluster.restart(leader).await.unwrap();
    let restarted = Caller::of(&cluster, leader).probe("target=demo/chat").await;
    assert_eq!(restarted.headers["connection"], "close");
    assert_eq!(restarted.ok(), json!({"feature_level": 6}));
}

#[tokio::test]
async fn a_probe_needs_the_right_to_its_target_and_does_not_tell_what_exists() {
    let cluster = start_with_policy(1, ONE_SLOT).await;
    let ops = secure(&cluster).await;
    add(&ops, "narrow", Role::Client, "other/*", None).await;
    let nobody = Caller::of(&cluster, leader(&cluster));
    let [narrow, admin] = ["narrow", "ops"].map(|token| Caller {
        token: Some(token),
        ..nobody.clone()
    });
    let refusals = [
        (&nobody, "target=other/a", 401, "UNAUTHENTICATED"),
        (&admin, "target=other/a", 403, "FORBIDDEN"),
        (&narrow, "target=demo/chat", 403, "FORBIDDEN"),
        (&narrow, "target=demo/none", 403, "FORBIDDEN"),
        (&narrow, "", 400, "MALFORMED"),
        (&narrow, "target=other/a&shard=1", 400, "MALFORMED"),
    ];
    for (caller, query, status, reason) in refusals {
        caller.probe(query).await.problem(status, reason);
    }
    let unknown = narrow.probe("target=other/none").await.ok();
    assert!(unknown["quorum_age_ms"].is_u64(), "{unknown}");
    let request = LivenessRequest {
        target: TARGET.into(),
    };
    let mut stranger = LivenessServiceClient::new(channel(&cluster, leader(&cluster)));
    let refused = stranger.liveness(request).await.unwrap_err();
    assert_eq!(reason(&refused).as_str(), "UNAUTHENTICATED");
}
