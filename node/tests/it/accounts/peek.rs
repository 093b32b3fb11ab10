//! Envoy's requests without a cost.

use super::*;
use envoy_types::pb::envoy::extensions::common::ratelimit::v3::RateLimitDescriptor;
use envoy_types::pb::envoy::extensions::common::ratelimit::v3::rate_limit_descriptor::Entry;
use envoy_types::pb::envoy::service::ratelimit::v3::RateLimitRequest;
use envoy_types::pb::envoy::service::ratelimit::v3::rate_limit_service_client::RateLimitServiceClient;
use serde_json::Value;
use weir_raft::NodeId;

#[tokio::test]
async fn a_peek_that_is_refused_is_promised_no_place() {
    let cluster = start(1).await;
    let limit = "limit = [{ name = 'rph', dimension = 'requests', cap = 1, per = '1h', initial_use = 'empty' }]";
    let gate = Gate::with(&cluster, "api", &format!("{HIGH}\n{limit}")).await;
    let mut only = gate.call("only", "acme", &[("requests", 1)]);
    gate.admitted(&mut only).await;
    let mut service = RateLimitServiceClient::new(channel(&cluster, NodeId(1)));
    for (cost, has_place) in [("0", false), ("1", true)] {
        let entries = [("target", "api"), ("id", "next"), ("cost.requests", cost)];
        let entries = entries.map(|(key, value)| Entry {
            key: key.into(),
            value: value.into(),
        });
        let request = RateLimitRequest {
            domain: "weir".into(),
            descriptors: vec![RateLimitDescriptor {
                entries: entries.into(),
                ..RateLimitDescriptor::default()
            }],
            ..RateLimitRequest::default()
        };
        let answer = service.should_rate_limit(request).await.unwrap();
        let body: Value = serde_json::from_slice(&answer.get_ref().raw_body).unwrap();
        assert_eq!(body["reason"], "DEFERRED", "{body}");
        let detail = body["detail"].as_str().unwrap();
        assert_eq!(detail.contains("keeps its place"), has_place, "{body}");
        assert_eq!(body["ticket"].is_string(), has_place, "{body}");
    }
    cluster.shutdown().await;
}
