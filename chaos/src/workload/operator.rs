//! The operator: puts policies, and reads targets from leaders, followers and nodes that only think they lead.

use super::nodes::Nodes;
use super::record::{Expect, Request};
use super::scene::until;
use futures::future::join_all;
use std::rc::Rc;
use tokio::time::sleep;
use weir_proto::v1;

pub(super) async fn create_targets(nodes: &Nodes) {
    let policies = nodes.scene.targets.policies().into_iter();
    join_all(policies.map(|(target, policy)| put(nodes, target, policy, 1))).await;
}

pub(super) async fn change_policies(nodes: Rc<Nodes>) {
    let (scene, targets) = (&nodes.scene, &nodes.scene.targets);
    let mut times = scene.setting.policy_changes.clone();
    times.sort();
    for (version, at) in (2..).zip(times) {
        sleep(until(at)).await;
        let policies = targets.changed_policies(version).into_iter();
        join_all(policies.map(|(target, policy)| put(&nodes, target, policy, version))).await;
        scene.count("policy-change");
    }
}

/// Returns when the policy is in force. Nobody else puts any, so a conflict is with an earlier try of this one.
async fn put(nodes: &Nodes, target: &str, policy: v1::Policy, version: u64) {
    let request = Request::PutTarget(v1::PutTargetRequest {
        target: target.into(),
        policy: Some(policy),
        expected_version: Some(version - 1),
    });
    while nodes.deliver(request.clone()).await.is_none() {}
}

/// Reads the busy targets: only there does an old state differ from the current one.
pub(super) async fn keep_reading(nodes: Rc<Nodes>) {
    let (scene, targets) = (&nodes.scene, &nodes.scene.targets);
    for target in [&targets.raw, &targets.fair, &targets.raw, &targets.lenient]
        .into_iter()
        .cycle()
    {
        let request = Request::GetTarget(v1::GetTargetRequest {
            target: target.clone(),
        });
        let reads =
            (0..nodes.len()).map(|node| nodes.send_to(node, request.clone(), Expect::Either));
        tokio::join!(join_all(reads), scene.pause_ms(300..700));
    }
}
