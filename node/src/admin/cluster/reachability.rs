//! Combines what the nodes report of their connections with each other.
//!
//! A status is collected at the client ports, so by itself an answer says nothing about a node's peer port.

use std::collections::BTreeSet;
use std::time::Duration;
use weir_admission::lean::IntoTree as _;
use weir_proto::v1::NodeStatus;
use weir_raft::NodeId;
use weir_raft::limits::BLOCKED_AFTER;

/// Adds to each running node's `unreachable_from` the nodes that cannot reach it. `blocked_to` are those that connect to the
/// `own` node but do not answer it: they run, even if their status is missing.
pub(super) fn combine(nodes: &mut [NodeStatus], own: NodeId, blocked_to: &BTreeSet<NodeId>) {
    let failing: Vec<(u64, u64)> = nodes
        .iter()
        .flat_map(|from| from.cannot_reach.iter().map(|to| (from.node_id, *to)))
        .collect();
    for node in nodes {
        let is_blocked = blocked_to.contains(&NodeId(node.node_id));
        // Of a node that has just started, the others may still report the time when it was down.
        if is_blocked || Duration::from_micros(node.uptime_us) >= BLOCKED_AFTER {
            let from = failing.iter().filter(|(_, to)| *to == node.node_id);
            let mut from: BTreeSet<u64> = from.map(|(from, _)| *from).into_tree();
            from.extend(&node.unreachable_from);
            from.extend(is_blocked.then_some(own.0));
            node.unreachable_from = from.into_iter().collect();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_node_that_has_run_for_a_while_is_unreachable() {
        let cases: [(&str, u64, bool, &[u64]); 4] = [
            ("down", 0, false, &[]),
            ("just started", 100_000, false, &[]),
            ("peer port cut both ways", 60_000_000, false, &[1, 2]),
            ("all its ports closed", 0, true, &[1, 2]),
        ];
        for (what, uptime_us, connects, expected) in cases {
            let mut nodes = [1, 2, 3].map(|node_id| NodeStatus {
                node_id,
                uptime_us: if node_id == 3 { uptime_us } else { 60_000_000 },
                cannot_reach: Vec::from_iter((node_id != 3).then_some(3)),
                ..NodeStatus::default()
            });
            let blocked_to = BTreeSet::from_iter(connects.then_some(NodeId(3)));
            combine(&mut nodes, NodeId(1), &blocked_to);
            let found = nodes.map(|node| node.unreachable_from);
            assert_eq!(found, [vec![], vec![], expected.to_vec()], "{what}");
        }
    }
}
