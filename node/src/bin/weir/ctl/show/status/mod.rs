//! The output of `status`.

mod health;

use super::{blocked, json, json_text, lines, span, table};
use crate::ctl::Form;
use weir_node::admin::cluster::summary::{
    ShardView, feature_level, leads_itself, rules_in_force, without_webhook,
};
use weir_node::exit::Exit;
use weir_node::plural::{counted, named};
use weir_proto::v1 as wire;
use weir_raft::FeatureLevel;

/// A status is a success only if every shard can be used and its replicas agree.
pub(in crate::ctl) fn status_exit(status: &wire::StatusResponse) -> Exit {
    let shards = || (0..status.shards).map(|shard| ShardView::of(status, shard));
    if shards().any(|shard| shard.leader.is_none()) {
        Exit::Unavailable
    } else if shards().any(|shard| shard.diverged) {
        Exit::Failed
    } else {
        Exit::Success
    }
}

/// Nodes and shards.
pub(in crate::ctl) fn status(status: &wire::StatusResponse, form: Form) -> String {
    match form {
        Form::Json => json_text(&json::status(status)),
        Form::Table => {
            let nodes = counted(status.nodes.len(), "node");
            let shards = counted(status.shards, "shard");
            format!(
                "cluster {}, {nodes}, {shards}\n{}\n{}\n\n{}\n{}",
                status.cluster_id,
                rules_line(status),
                level_line(status),
                nodes_table(status),
                shards_table(status)
            ) + &blocked::among_nodes(&status.nodes)
                + &health::among_nodes(&status.nodes)
                + &notices(&status.nodes)
        }
    }
}

/// A paragraph on the nodes that cannot send notices, and on those that have some to send. It is empty for a cluster that
/// shows no sign of using notices.
fn notices(nodes: &[wire::NodeStatus]) -> String {
    let mut text = String::new();
    let lacking = without_webhook(nodes);
    let uses_notices = (nodes.iter()).any(|it| it.has_webhook == Some(true) || it.notices_due > 0);
    if uses_notices && !lacking.is_empty() {
        let lacking = named("node", &lacking);
        text += &format!(
            "no [webhook] on {lacking}; notices wait while such a node leads their shard\n"
        );
    }
    for node in nodes.iter().filter(|it| it.notices_due > 0) {
        let (due, id) = (counted(node.notices_due, "notice"), node.node_id);
        let why = match node.has_webhook {
            Some(false) => "it cannot send them without a [webhook]",
            Some(true) | None => "if that lasts, its log says why",
        };
        text += &format!("{due} due at node {id}; {why}\n");
    }
    if text.is_empty() {
        text
    } else {
        format!("\n{text}")
    }
}

/// The feature level, and what a higher one waits for.
fn level_line(status: &wire::StatusResponse) -> String {
    let level = feature_level(status);
    let highest = status.nodes.iter().map(|node| node.feature_level_max).max();
    let Some(highest) = highest.filter(|it| *it > level.max(FeatureLevel::REPLY_WINDOWS.0)) else {
        return format!("feature level {level}");
    };
    match behind(status, |node| node.feature_level_max < highest) {
        Some(behind) => format!("feature level {level}; level {highest} waits for {behind}"),
        None => format!("feature level {level}; `weir ctl upgrade` raises it to {highest}"),
    }
}

/// Names the nodes that are too old or refused, if any.
fn behind(
    status: &wire::StatusResponse,
    is_too_old: impl Fn(&wire::NodeStatus) -> bool,
) -> Option<String> {
    let behind = status
        .nodes
        .iter()
        .filter(|node| is_too_old(node) || !node.refused_by.is_empty());
    let behind: Vec<u64> = behind.map(|node| node.node_id).collect();
    (!behind.is_empty()).then(|| named("node", &behind))
}

/// The rules in force, and the nodes that newer ones wait for.
fn rules_line(status: &wire::StatusResponse) -> String {
    let level = FeatureLevel(feature_level(status));
    let in_force = rules_in_force(status).unwrap_or(level.rules().number());
    // Shards switch to no later rules by themselves.
    let allowed = level.max(FeatureLevel::REPLY_WINDOWS).rules().number();
    let newest = status
        .nodes
        .iter()
        .map(|node| node.newest_rules.min(allowed))
        .max();
    let Some(newest) = newest.filter(|newest| *newest > in_force) else {
        return format!("rules version {in_force}");
    };
    match behind(status, |node| node.newest_rules < newest) {
        Some(behind) => format!("rules version {in_force}; version {newest} waits for {behind}"),
        None => format!("rules version {in_force}, switching to {newest}"),
    }
}

fn nodes_table(status: &wire::StatusResponse) -> String {
    let mut table = table(&[
        "NODE", "CLIENTS", "PEERS", "STATE", "VERSION", "UP", "LEADS",
    ]);
    for node in &status.nodes {
        let id = node.node_id.to_string();
        let leads = node
            .groups
            .iter()
            .filter(|group| leads_itself(node.node_id, group))
            .count();
        let (state, version, up, leads) = if node.reachable {
            (
                node_state(node),
                version(node),
                span(node.uptime_us),
                leads.to_string(),
            )
        } else {
            ("no answer".into(), "-".into(), "-".into(), "-".into())
        };
        table.add_row([
            &id,
            &node.address,
            &node.peer_address,
            &state,
            &version,
            &up,
            &leads,
        ]);
    }
    lines(&table)
}

/// A node's version as `--version` prints it. Older programs tell no commit.
fn version(node: &wire::NodeStatus) -> String {
    if node.commit.is_empty() {
        node.version.clone()
    } else {
        format!("{} ({})", node.version, node.commit)
    }
}

fn node_state(node: &wire::NodeStatus) -> String {
    match (node.refused_by.is_empty(), node.drained) {
        (false, _) => format!("refused by {}", named("node", &node.refused_by)),
        (true, _) if !node.unreachable_from.is_empty() => blocked::state(&node.unreachable_from),
        (true, true) => "drained".to_owned(),
        (true, false) => "up".to_owned(),
    }
}

fn shards_table(status: &wire::StatusResponse) -> String {
    let mut table = table(&["SHARD", "LEADER", "TERM", "APPLIED", "TARGETS", "STATE"]);
    for shard in 0..status.shards {
        let view = ShardView::of(status, shard);
        let applied: Vec<String> = view
            .applied
            .iter()
            .map(|(node, index)| format!("{node}:{index}"))
            .collect();
        let leader = view.leader.map_or("-".into(), |leader| leader.to_string());
        table.add_row([
            shard.to_string(),
            leader,
            view.term.to_string(),
            if applied.is_empty() {
                "-".into()
            } else {
                applied.join(" ")
            },
            view.targets.to_string(),
            view.state().to_owned(),
        ]);
    }
    lines(&table)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nodes_without_a_webhook_are_named_only_if_notices_are_in_use() {
        let shown = |nodes: [(bool, u64); 2]| {
            let nodes = (1..)
                .zip(nodes)
                .map(|(node_id, (has, notices_due))| wire::NodeStatus {
                    node_id,
                    has_webhook: Some(has),
                    notices_due,
                    groups: vec![Default::default()],
                    ..wire::NodeStatus::default()
                });
            notices(&Vec::from_iter(nodes))
        };
        assert_eq!(shown([(false, 0), (false, 0)]), "");
        assert_eq!(shown([(true, 0), (true, 0)]), "");
        assert!(shown([(true, 0), (false, 0)]).contains("no [webhook] on node 2;"));
        assert!(shown([(false, 3), (false, 0)]).contains("no [webhook] on nodes"));
    }
}
