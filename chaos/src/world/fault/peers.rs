//! Faults after which a node could go on believing what no longer holds of its peers.

use super::{Aim, machine};
use crate::Cluster;
use crate::judge::Check;
use crate::sim::names;
use crate::world::quiet;
use crate::world::stage::{Stage, Undo};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use weir_admission::ShardId;
use weir_raft::NodeId;
use weir_raft::limits::{BLOCKED_AFTER, GOSSIP_ARRIVES_WITHIN};

/// Time for nodes to start and connect.
const START_WITHIN: Duration = Duration::from_secs(1);
/// Time for the calls that are under way to end.
const QUIET_AFTER: Duration = Duration::from_secs(1);
/// Time for a node to get its shards back, even if the first transfer fails.
const RETURN_WITHIN: Duration = Duration::from_secs(12);

pub(super) async fn swap_addresses(stage: &Stage, aim: Aim) -> bool {
    let Some(nodes) = some_running(stage, aim.node) else {
        return false;
    };
    stage.note(format!("each of {nodes:?} gets the addresses of the next"));
    stage
        .cluster
        .swap_addresses(&mut stage.sim.borrow_mut(), &nodes);
    stage.sleep(START_WITHIN).await;
    nodes.iter().any(|node| stage.cluster.is_running(*node))
}

/// As when containers swap their IP addresses, and a resolver's cache lags. The connections made meanwhile stay open.
pub(super) async fn stale_names(stage: &Stage, aim: Aim) -> bool {
    let Some(nodes) = some_running(stage, aim.node).filter(|_| !names::are_stale()) else {
        return false;
    };
    stage.note(format!("the name of each of {nodes:?} leads to the next"));
    let (before, hosts) = (names::misled(), nodes.iter().copied().map(Cluster::host));
    names::set_stale(hosts.clone().zip(hosts.cycle().skip(1)).collect());
    let _fresh = Undo::new(|| names::set_stale(BTreeMap::new()));
    nodes.iter().for_each(|node| stage.kill(*node));
    stage.sleep(START_WITHIN + aim.lasts).await;
    names::misled() > before
}

/// A running node and at least one other, up to all.
fn some_running(stage: &Stage, node: NodeId) -> Option<Vec<NodeId>> {
    let mut nodes = stage.others(node);
    nodes.retain(|other| stage.cluster.is_running(*other));
    if nodes.is_empty() {
        return None;
    }
    nodes.truncate(stage.draw(1..=nodes.len()));
    nodes.push(node);
    Some(nodes)
}

/// The node goes on sending gossip to its peers, and none of them may take that for an answer.
pub(super) async fn close_port(stage: &Stage, Aim { node, lasts, .. }: Aim) -> bool {
    let (cluster, hardware) = (&stage.cluster, stage.cluster.hardware(node));
    if hardware.turned_away().is_some() {
        return false;
    }
    hardware.set_peer_port_closed(true);
    let _open = Undo::new(|| hardware.set_peer_port_closed(false));
    // Answers that were on their way have arrived by then, but a node that was paused may read one later.
    stage.sleep(GOSSIP_ARRIVES_WITHIN).await;
    let mut noticed = BTreeSet::new();
    let believes_again = || {
        for other in cluster.nodes().filter(|other| *other != node) {
            let lists = cluster.inspect_node(other, |it| it.peers().contains_key(&node));
            if lists != Some(true) {
                noticed.insert(other);
            } else if noticed.contains(&other) {
                let detail = format!("node {other} says that node {node} answers at a closed port");
                stage.fail(Check::PeersKnown, detail);
            }
        }
        false
    };
    stage.within(lasts.max(BLOCKED_AFTER), believes_again).await;
    hardware.turned_away() > Some(0)
}

/// Without entries nothing but gossip tells the others of the restart.
pub(super) async fn quiet_restart(stage: &Stage, aim: Aim) -> bool {
    let (cluster, node) = (&stage.cluster, aim.node);
    let is_alone = stage.watch_for_other_faults();
    let _quiet = quiet::begin(stage);
    stage.sleep(QUIET_AFTER).await;
    let leads = |shard: &ShardId| cluster.leader(*shard) == Some(node);
    let placements = cluster.catalog(node).map(|it| it.shards.clone());
    let placed = cluster.shards().zip(placements.unwrap_or_default());
    let own = placed.filter(|(_, placement)| placement.leader == Some(node));
    let own: Vec<ShardId> = own.map(|(shard, _)| shard).filter(leads).collect();
    if !machine::restart(stage, aim).await {
        return false;
    }
    if !stage.is_kept_down(node) {
        stage.note(format!("node {node} starts at once"));
        cluster.restart(&mut stage.sim.borrow_mut(), node);
    }
    stage.sleep(START_WITHIN).await;
    let is_over = || !is_alone() || own.iter().all(leads);
    if !stage.within(RETURN_WITHIN, is_over).await {
        let detail = format!("node {node} does not get all of {own:?} back after its restart");
        stage.fail(Check::LeadersReturn, detail);
    }
    true
}
