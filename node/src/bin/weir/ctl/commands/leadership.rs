//! `transfer`, `drain` and `undrain`: moves leaderships between nodes.

use crate::ctl::connect::connect;
use crate::ctl::{CtlError, Form, show};
use clap::Args;
use std::time::Duration;
use weir_client::{Channel, Client};
use weir_node::admin::cluster::summary::is_shut_out;
use weir_node::plural::named;
use weir_proto::error::{Reason, WireError};
use weir_proto::v1 as wire;
use weir_proto::v1::cluster_service_client::ClusterServiceClient;

/// Timeout of a request: a node takes less than this to hand over its leaderships.
const ANSWER_WITHIN: Duration = Duration::from_secs(10);

#[derive(Clone, Debug, Args)]
pub(in crate::ctl) struct DrainArgs {
    /// The node.
    node: u64,
    /// Drain it even if a node that shares a shard with it is drained or does not answer. Shards may be left
    /// without a node that can lead them.
    #[arg(long)]
    force: bool,
}

pub(in crate::ctl) async fn transfer(
    client: &Client,
    shard: u32,
    node: u64,
    form: Form,
) -> Result<String, CtlError> {
    // The client would retry for ten seconds, since a node that lags behind soon catches up.
    if !find(&client.status().await?, node)?.reachable {
        let message = format!("node {node} does not answer; shard {shard} keeps its leader");
        return Err(CtlError::Wire(WireError::new(Reason::NoQuorum, message)));
    }
    client.transfer(shard, node).await?;
    Ok(show::done(
        form,
        &format!("node {node} leads shard {shard}"),
    ))
}

pub(in crate::ctl) async fn drain(
    client: &Client,
    args: DrainArgs,
    form: Form,
) -> Result<String, CtlError> {
    let status = client.status().await?;
    let node = find(&status, args.node)?;
    if !args.force
        && let Some(reason) = objection(&status, args.node)
    {
        return Err(CtlError::Refused(format!(
            "{reason}; use --force to drain node {} anyway",
            args.node
        )));
    }
    let request = wire::DrainRequest { node_id: args.node };
    connect_to(client, node).await?.drain(request).await?;
    let node = args.node;
    let text = format!("node {node} leads no shard until `undrain {node}` or its next start");
    Ok(show::done(form, &text))
}

pub(in crate::ctl) async fn undrain(
    client: &Client,
    node: u64,
    form: Form,
) -> Result<String, CtlError> {
    let status = client.status().await?;
    let request = wire::UndrainRequest { node_id: node };
    let mut connected = connect_to(client, find(&status, node)?).await?;
    connected.undrain(request).await?;
    let text = format!("node {node} may lead again; leaderships return to it automatically");
    Ok(show::done(form, &text))
}

pub(in crate::ctl) fn find(
    status: &wire::StatusResponse,
    node: u64,
) -> Result<&wire::NodeStatus, CtlError> {
    let found = status.nodes.iter().find(|one| one.node_id == node);
    found.ok_or_else(|| {
        let nodes: Vec<u64> = status.nodes.iter().map(|n| n.node_id).collect();
        let nodes = named("node", &nodes);
        CtlError::Usage(format!("unknown node {node}, the cluster has {nodes}"))
    })
}

/// Why draining the node could leave shards without a leader.
fn objection(status: &wire::StatusResponse, node: u64) -> Option<String> {
    let groups = &find(status, node).ok()?.groups;
    let shares_a_shard =
        |other: u64| other != node && groups.iter().any(|it| it.voters.contains(&other));
    let others = || {
        status
            .nodes
            .iter()
            .filter(|other| shares_a_shard(other.node_id))
    };
    if groups.iter().any(|group| group.voters == [node]) {
        return Some("no other node can lead".into());
    }
    let weakness = |other: &wire::NodeStatus| {
        if !other.reachable {
            Some("does not answer")
        } else if is_shut_out(other.refused_by.len(), status.nodes.len()) {
            Some("is refused by its peers")
        } else if other.unreachable_from.contains(&node) {
            Some("is unreachable at its peer address")
        } else {
            other.drained.then_some("is drained")
        }
    };
    let weak = others().find_map(|other| Some((other.node_id, weakness(other)?)));
    weak.map(|(node, weakness)| format!("node {node} {weakness}"))
}

async fn connect_to(
    client: &Client,
    node: &wire::NodeStatus,
) -> Result<ClusterServiceClient<Channel>, CtlError> {
    let who = format!("node {}", node.node_id);
    let channel = connect(client, &node.address, &who, ANSWER_WITHIN).await?;
    Ok(ClusterServiceClient::new(channel))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn status(nodes: &[(u64, bool, bool)]) -> wire::StatusResponse {
        let node = |(node_id, reachable, drained): &(u64, bool, bool)| wire::NodeStatus {
            node_id: *node_id,
            address: format!("127.0.0.1:74{node_id}0"),
            reachable: *reachable,
            drained: *drained,
            groups: vec![wire::GroupStatus {
                voters: nodes.iter().take(3).map(|node| node.0).collect(),
                ..wire::GroupStatus::default()
            }],
            ..wire::NodeStatus::default()
        };
        wire::StatusResponse {
            nodes: nodes.iter().map(node).collect(),
            ..wire::StatusResponse::default()
        }
    }

    #[test]
    fn a_node_is_drained_only_if_all_others_can_lead() {
        let objection = |nodes: &[(u64, bool, bool)]| objection(&status(nodes), 1);
        assert_eq!(
            objection(&[(1, true, false), (2, true, false), (3, true, false)]),
            None
        );
        assert_eq!(
            objection(&[(1, true, true), (2, true, false)]),
            None,
            "draining again"
        );
        assert_eq!(
            objection(&[(1, true, false)]).unwrap(),
            "no other node can lead"
        );
        assert_eq!(
            objection(&[(1, true, false), (2, true, false), (3, false, false)]).unwrap(),
            "node 3 does not answer"
        );
        assert_eq!(
            objection(&[(1, true, false), (2, true, true), (3, true, false)]).unwrap(),
            "node 2 is drained"
        );
        let apart = [1, 2, 3, 4].map(|node| (node, node != 4, false));
        assert_eq!(objection(&apart), None, "node 4 shares no shard");
        let mut refused = status(&[(1, true, false), (2, true, false), (3, true, false)]);
        refused.nodes[2].refused_by = vec![1, 2];
        assert_eq!(
            super::objection(&refused, 1).unwrap(),
            "node 3 is refused by its peers"
        );
        // Node 3 refuses node 2, but a quorum accepts it.
        refused.nodes[2].refused_by = Vec::new();
        refused.nodes[1].refused_by = vec![3];
        assert_eq!(super::objection(&refused, 1), None);
        refused.nodes[2].unreachable_from = vec![1, 2];
        assert_eq!(
            super::objection(&refused, 1).unwrap(),
            "node 3 is unreachable at its peer address"
        );
    }
}
