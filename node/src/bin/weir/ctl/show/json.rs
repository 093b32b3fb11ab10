//! Answers as JSON, named as on the wire in lower case, with durations in microseconds.

use super::word;
use serde_json::{Value, json};
use weir_policy::{Setting, limit_settings, settings};
use weir_proto::v1 as wire;

pub(super) fn node(node: &wire::NodeStatus) -> Value {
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

pub(super) fn target(target: &wire::Target) -> Value {
    json!({
        "name": target.name,
        "version": target.version,
        "shard": target.shard,
        "waiting": target.waiting,
        "grants": target.grants,
        "tenants": target.tenants,
        "held_for_us": target.held_for_us,
        "returns_percent": target.returns_percent,
        "reply_window_us": target.reply_window_us,
        "reply_window_max_us": target.reply_window_max_us,
        "policy": target.policy.as_ref().map(policy),
        "limits": target.limits.iter().map(limit_use).collect::<Vec<_>>(),
        "priorities": target.priorities.iter().map(priority_use).collect::<Vec<_>>(),
        "loans": target.loans.iter().map(loan).collect::<Vec<_>>(),
    })
}

fn loan(loan: &wire::Loan) -> Value {
    json!({
        "node": loan.node_id,
        // A string, since JSON parsers that use doubles would round it.
        "start": loan.start.to_string(),
        "region": loan.region,
        "size": loan.size,
        "counts": loan.counts,
        "silent_for_us": loan.silent_for_us,
        "alone": loan.alone,
        "ends_in_us": loan.ends_in_us,
    })
}

fn limit_use(limit: &wire::LimitUse) -> Value {
    json!({
        "name": limit.name,
        "used": limit.used,
        "lent": limit.lent,
        "cap": limit.cap,
        "guard_us": limit.guard_us,
    })
}

fn priority_use(priority: &wire::PriorityUse) -> Value {
    json!({
        "name": priority.name,
        "waiting": priority.waiting,
        "admitted": priority.admitted,
        "deferred": priority.deferred,
        "rejected": priority.rejected,
        "throttled": priority.throttled,
        "served_ns": priority.served_ns,
        "here": priority.here,
        "late": priority.late,
        "late_unnamed": priority.late_unnamed,
    })
}

pub(super) fn policy(policy: &wire::Policy) -> Value {
    let priorities = policy
        .priorities
        .iter()
        .map(|p| json!({ "name": p.name, "weight": p.weight }));
    let limits = policy.limits.iter().map(limit);
    let lists = [
        ("limits", limits.collect()),
        ("priorities", priorities.collect()),
        ("tenant_weights", json!(policy.tenant_weights)),
    ];
    object(lists, settings(policy))
}

fn limit(limit: &wire::Limit) -> Value {
    object([("name", json!(limit.name))], limit_settings(limit))
}

fn object<const N: usize>(fields: [(&str, Value); N], settings: Vec<Setting>) -> Value {
    let fields = fields.map(|(field, value)| (field.to_owned(), value));
    let settings = settings.into_iter().map(|it| (it.field, it.json));
    settings.chain(fields).collect()
}
