//! Quiet spells, in which no caller gets through. Only then do shards fall idle and rest.

use super::fault::network;
use super::links::Impairment;
use super::stage::{Stage, Undo};
use std::collections::BTreeMap;
use std::time::Duration;
use weir_admission::ShardId;
use weir_raft::{NodeId, Timing, seam};

/// Time for a cluster to recover from a fault, to move a lead back, and to rest.
const RESTED_WITHIN: Duration = Duration::from_secs(10);

/// Holds back all messages between callers and nodes.
pub(super) fn begin(stage: &Stage) -> Undo<'_> {
    let nodes = stage.cluster.nodes();
    let links = Vec::from_iter(nodes.flat_map(|node| network::to_callers(stage, node)));
    stage.impair(&links, Impairment::Hold)
}

/// Waits until a shard has rested under a leader that `suits`, for so long that the leases of its cores have run out.
pub(super) async fn rested(
    stage: &Stage,
    suits: impl Fn(ShardId, NodeId) -> bool,
) -> Option<(ShardId, NodeId)> {
    let lease = Duration::from_millis(Timing::default().election_max_ms);
    let (mut since, mut found) = (BTreeMap::new(), None);
    let has_rested = || {
        found = stage.cluster.shards().find_map(|shard| {
            let leader = resting_leader(stage, shard).filter(|leader| suits(shard, *leader));
            let Some(leader) = leader else {
                since.remove(&shard);
                return None;
            };
            let since = *since.entry(shard).or_insert(stage.now());
            (stage.now() > since + lease).then_some((shard, leader))
        });
        found.is_some()
    };
    stage.within(RESTED_WITHIN, has_rested).await;
    let (shard, leader) = found?;
    stage.note(format!("shard {} rests under node {leader}", shard.0));
    stage.count("rest", 1);
    found
}

/// The leader of a shard, if all its replicas rest.
fn resting_leader(stage: &Stage, shard: ShardId) -> Option<NodeId> {
    let rests = |node| stage.cluster.inspect(node, shard, seam::is_resting) == Some(true);
    let all_rest = stage.replicas(shard).all(rests);
    all_rest.then(|| stage.cluster.leader(shard))?
}
