//! What `status` says of slow disks, slow links and lost data directories.

use crate::ctl::show::{blocked, span};
use weir_node::plural::named;
use weir_proto::v1::NodeStatus;

/// A paragraph with a remedy for each such fault; empty if there is none.
pub(super) fn among_nodes(nodes: &[NodeStatus]) -> String {
    blocked::paragraph(nodes.iter().flat_map(remedies))
}

fn remedies(node: &NodeStatus) -> impl Iterator<Item = String> {
    let id = node.node_id;
    let disk = (node.slow_sync_us > 0).then(|| {
        let sync = span(node.slow_sync_us);
        format!("the disk of node {id} is slow: a sync has taken {sync}; check it, or give it more throughput")
    });
    let links = (!node.slow_links.is_empty()).then(|| {
        format!(
            "the link from node {id} to {} is slow: check the network, and whether a node is short of processor time",
            named("node", &node.slow_links)
        )
    });
    let directory = node.has_lost_directory.then(|| {
        format!(
            "the data directory of node {id} is gone, so it cannot start again: run `weir ctl member replace {id}`"
        )
    });
    [disk, links, directory].into_iter().flatten()
}
