//! The status of a cluster.

use super::*;
use weir_node::admin::cluster::summary::ShardView;

fn group(shard: u32, role: wire::GroupRole, applied: u64, digest: &str) -> wire::GroupStatus {
    wire::GroupStatus {
        shard,
        role: role.into(),
        leader: if shard == 2 { 0 } else { 1 },
        term: 3,
        last_log_index: applied + 1,
        applied_index: applied,
        snapshot_index: 100,
        purged_index: 50,
        voters: vec![1, 2, 3],
        digest: digest.into(),
        targets: u64::from(shard) + 1,
        rules: 0,
    }
}

fn node(node_id: u64, groups: Vec<wire::GroupStatus>) -> wire::NodeStatus {
    wire::NodeStatus {
        node_id,
        address: format!("127.0.0.1:74{node_id}0"),
        peer_address: format!("127.0.0.1:74{node_id}1"),
        reachable: !groups.is_empty(),
        version: if groups.is_empty() {
            String::new()
        } else {
            "0.1.0".into()
        },
        commit: if node_id == 1 { "5d41402abc4b" } else { "" }.into(),
        uptime_us: if groups.is_empty() { 0 } else { 7_384_000_001 },
        drained: node_id == 2,
        refused_by: Vec::new(),
        unreachable_from: Vec::new(),
        cannot_reach: Vec::new(),
        groups,
        newest_rules: if node_id == 1 { 3 } else { 0 },
        feature_level: u32::from(node_id == 1),
        feature_level_max: if node_id == 1 { 3 } else { 0 },
        ..wire::NodeStatus::default()
    }
}

fn cluster() -> wire::StatusResponse {
    use wire::GroupRole::{Candidate, Follower, Leader};
    wire::StatusResponse {
        cluster_id: "00112233445566778899aabbccddeeff".into(),
        shards: 3,
        nodes: vec![
            node(
                1,
                vec![
                    group(0, Leader, 120, "aa"),
                    group(1, Leader, 7, "bb"),
                    group(2, Candidate, 9, "cc"),
                ],
            ),
            node(
                2,
                vec![
                    group(0, Follower, 119, "a9"),
                    group(1, Follower, 7, "b0"),
                    group(2, Candidate, 9, "cc"),
                ],
            ),
            node(3, Vec::new()),
        ],
    }
}

#[test]
fn status_shows_nodes_and_shards() {
    check_both("status", |form| status(&cluster(), form));
}

#[test]
fn a_status_is_a_success_only_if_all_shards_can_be_used() {
    use weir_node::exit::Exit;
    // Shard 2 has no leader, and the replicas of shard 1 differ.
    for (shards, exit) in [
        (3, Exit::Unavailable),
        (2, Exit::Failed),
        (1, Exit::Success),
    ] {
        let status = wire::StatusResponse {
            shards,
            ..cluster()
        };
        assert_eq!(status_exit(&status), exit, "{shards} shards");
    }
}

#[test]
fn a_refused_node_counts_as_lost() {
    use wire::GroupRole::{Follower, Leader};
    let mut cluster = wire::StatusResponse {
        shards: 1,
        nodes: vec![
            node(1, vec![group(0, Leader, 9, "aa")]),
            node(2, vec![group(0, Follower, 9, "aa")]),
            node(3, vec![group(0, Follower, 9, "aa")]),
        ],
        ..cluster()
    };
    assert_eq!(ShardView::of(&cluster, 0).state(), "ok");
    cluster.nodes[2].refused_by = vec![1, 2];
    assert_eq!(ShardView::of(&cluster, 0).state(), "degraded");
    cluster
        .nodes
        .push(node(4, vec![group(0, wire::GroupRole::Learner, 9, "aa")]));
    let state = ShardView::of(&cluster, 0).state();
    assert_eq!(state, "degraded", "a learner stands in for no voter");
}
