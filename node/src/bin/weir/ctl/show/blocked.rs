//! What `status`, `member` and `placement` say of nodes that run, but that others cannot connect to.

use weir_node::plural::named;
use weir_proto::v1::{Member, NodeStatus};

/// The state of a node that these others cannot connect to.
pub(super) fn state(from: &[u64]) -> String {
    format!("unreachable from {}", named("node", from))
}

/// A paragraph with a remedy for each unreachable node; empty if there is none.
pub(super) fn among_nodes(nodes: &[NodeStatus]) -> String {
    let remedy = |it: &NodeStatus| remedy(it.node_id, &it.peer_address, &it.unreachable_from);
    paragraph(nodes.iter().filter_map(remedy))
}

/// Like [`among_nodes`], for a list of members.
pub(super) fn among_members(members: &[Member]) -> String {
    paragraph(remedies_among(members))
}

/// The lines of [`among_members`].
pub(super) fn remedies_among(members: &[Member]) -> impl Iterator<Item = String> {
    let remedy = |it: &Member| remedy(it.node_id, &it.peer_address, &it.unreachable_from);
    members.iter().filter_map(remedy)
}

fn remedy(node: u64, address: &str, from: &[u64]) -> Option<String> {
    (!from.is_empty()).then(|| {
        format!(
            "node {node} runs, but {} cannot connect to its peer address {address}: open that address in the \
             firewall, or correct node.peer or listen.peer on node {node}, or renew its certificate if that has expired",
            named("node", from)
        )
    })
}

/// The lines after an empty one; empty if there are none.
pub(super) fn paragraph(lines: impl Iterator<Item = String>) -> String {
    let text: String = lines.map(|line| line + "\n").collect();
    if text.is_empty() {
        text
    } else {
        format!("\n{text}")
    }
}

#[cfg(test)]
mod tests {
    use super::super::{members, placement, progress, status};
    use super::*;
    use crate::ctl::Form;
    use weir_proto::v1::{GroupRole, GroupStatus, MemberState, Membership, StatusResponse};

    const REMEDY: &str =
        "node 2 runs, but node 1 cannot connect to its peer address weir-2:7401: open that";

    #[test]
    fn status_shows_a_block_its_remedy_and_the_shards_that_it_degrades() {
        let node = |node_id, role: GroupRole, unreachable_from| NodeStatus {
            node_id,
            peer_address: format!("weir-{node_id}:7401"),
            reachable: true,
            unreachable_from,
            groups: vec![GroupStatus {
                role: role.into(),
                leader: 1,
                voters: vec![1, 2],
                ..GroupStatus::default()
            }],
            ..NodeStatus::default()
        };
        let cluster = StatusResponse {
            shards: 1,
            nodes: vec![
                node(1, GroupRole::Leader, vec![]),
                node(2, GroupRole::Follower, vec![1]),
            ],
            ..StatusResponse::default()
        };
        let text = status(&cluster, Form::Table);
        for part in ["unreachable from node 1", "degraded", REMEDY] {
            assert_eq!(text.matches(part).count(), 1, "{part}: {text}");
        }
    }

    #[test]
    fn members_placement_and_progress_show_the_remedy_once() {
        let all = Membership {
            members: vec![Member {
                node_id: 2,
                state: MemberState::Active.into(),
                peer_address: "weir-2:7401".into(),
                unreachable_from: vec![1],
                ..Member::default()
            }],
            ..Membership::default()
        };
        let listed = members(&all, Form::Table);
        assert!(
            listed.contains("active, unreachable from node 1"),
            "{listed}"
        );
        for text in [listed, placement(&all, Form::Table), progress(&all)] {
            assert_eq!(text.matches(REMEDY).count(), 1, "{text}");
        }
    }
}
