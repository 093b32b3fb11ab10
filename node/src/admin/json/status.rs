//! The status of nodes and shards.

use crate::admin::cluster::summary::{ShardView, feature_level};
use crate::admin::names::word;
use serde_json::{Value, json};
use weir_proto::v1 as wire;

/// All nodes with their replicas, and the state of each shard.
pub fn status(status: &wire::StatusResponse) -> Value {
    let shards = (0..status.shards).map(|shard| {
        let view = ShardView::of(status, shard);
        json!({
            "shard": shard,
            "leader": view.leader,
            "term": view.term,
            "targets": view.targets,
            "rules": view.rules,
            "state": view.state(),
        })
    });
    json!({
        "cluster_id": status.cluster_id,
        "feature_level": feature_level(status),
        "nodes": status.nodes.iter().map(node).collect::<Vec<_>>(),
        "shards": shards.collect::<Vec<_>>(),
    })
}

fn node(node: &wire::NodeStatus) -> Value {
    json!({
        "node": node.node_id,
        "address": node.address,
        "peer_address": node.peer_address,
        "reachable": node.reachable,
        "drained": node.drained,
        "refused_by": node.refused_by,
        "unreachable_from": node.unreachable_from,
        "version": node.version,
        "commit": (!node.commit.is_empty()).then_some(&node.commit),
        "newest_rules": (node.newest_rules != 0).then_some(node.newest_rules),
        "feature_level_max": (node.feature_level_max != 0).then_some(node.feature_level_max),
        "uptime_us": node.uptime_us,
        "has_webhook": node.has_webhook,
        "notices_due": node.notices_due,
        "slow_sync_us": (node.slow_sync_us != 0).then_some(node.slow_sync_us),
        "slow_links": node.slow_links,
        "has_lost_directory": node.has_lost_directory,
        "groups": node.groups.iter().map(group).collect::<Vec<_>>(),
    })
}

fn group(group: &wire::GroupStatus) -> Value {
    json!({
        "shard": group.shard,
        "role": word(group.role().as_str_name(), "GROUP_ROLE_"),
        "leader": (group.leader != 0).then_some(group.leader),
        "term": group.term,
        "last_log_index": group.last_log_index,
        "applied_index": group.applied_index,
        "snapshot_index": group.snapshot_index,
        "purged_index": group.purged_index,
        "voters": group.voters,
        "digest": (!group.digest.is_empty()).then_some(&group.digest),
        "targets": group.targets,
        "rules": group.rules.max(1),
    })
}
