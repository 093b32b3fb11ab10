//! A node in the region is the branch of its HTTP callers.

use super::*;
use crate::http::{Caller, call};
use serde_json::json;

#[tokio::test]
async fn a_call_starts_on_the_block_and_is_charged_once() {
    let fleet = Fleet::start(1, policy()).await;
    let edge = Caller::of(&fleet.cluster, fleet.edge);
    let named = call(json!({"id": "a", "cost": {"requests": 1, "tokens": 10}, "failover": true}));
    let mut first = named.clone();
    first["sequence"] = 1.into();

    fleet.network.cut_off("eu");
    let on_block = edge.post("admit", &first).await.ok();
    assert_eq!(on_block.get("ungated"), None);
    fleet.network.heal();
    // As if that answer had been lost.
    let repeated = edge.post("admit", &named).await.ok();
    let release = json!({"grant": repeated["grant"], "actual": {"tokens": 7}});
    assert_eq!(
        edge.post("release", &release).await.ok()["status"],
        "applied"
    );
    fleet.await_use([1, 7]).await;
}
