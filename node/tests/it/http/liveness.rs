//! The liveness probe, over HTTP and gRPC.

use super::*;
use crate::frontend::{add, secure};
use weir_proto::v1::{LivenessRequest, Role};

impl Caller {
    async fn probe(&self, query: &str) -> Reply {
        let request = self.http.get(format!("{}/v1/liveness?{query}", self.url));
        let tokens = self.token.iter();
        Reply::to(tokens.fold(request, |it, token| it.bearer_auth(token))).await
    }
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
    let mut stranger = cluster_service(&cluster, leader(&cluster));
    let refused = stranger.liveness(request).await.unwrap_err();
    assert_eq!(reason(&refused).as_str(), "UNAUTHENTICATED");
}
