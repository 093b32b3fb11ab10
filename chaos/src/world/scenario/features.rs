//! The scripts for what only some seeds have: callers of the HTTP API, and an upgrade.

use super::{SECOND, SHARD, at_leader};
use crate::world::fault::{Aim, network};
use crate::world::links::Impairment;
use crate::world::plan::END;
use crate::world::stage::Stage;
use crate::world::{Fault, Plan, upgrade};

pub(super) fn with_http(plan: &mut Plan) {
    plan.calls_over_http = true;
}

pub(super) fn with_upgrade(plan: &mut Plan) {
    plan.faults.insert(Fault::Upgrade);
    plan.upgrades_from = weir_raft::FeatureLevel::CATALOG;
    (plan.follows_providers, plan.prepays, plan.calls_over_http) = (true, true, true);
}

/// Long polls wait at all nodes, so each of these faults meets some.
pub(super) async fn long_polls_lose_their_nodes(stage: &Stage) -> Option<()> {
    for (fault, at_follower, seconds) in [
        (Fault::Kill, false, 2),
        // What it has read before goes to the leader after the requests that have replaced it.
        (Fault::Pause, true, 3),
        (Fault::Restart, true, 1),
        // It lacks the key of the grants that are released there, and must not call them malformed.
        (Fault::EmptyDisk, true, 6),
        (Fault::Crash, false, 2),
    ] {
        let mut aim = at_leader(stage, seconds * SECOND).await?;
        if at_follower {
            aim.node = stage.others(aim.node).pop()?;
        }
        fault.strike(stage, aim).await.then_some(())?;
        stage.sleep(SECOND).await;
    }
    let nodes = stage.cluster.nodes();
    let links = Vec::from_iter(nodes.flat_map(|node| network::to_peers(stage, node)));
    let _no_quorum = stage.impair(&links, Impairment::Hold);
    stage.sleep(8 * SECOND).await;
    Some(())
}

pub(super) async fn leader_misses_the_switch(stage: &Stage) -> Option<()> {
    let leader = || stage.cluster.leader(SHARD);
    let is_due = || upgrade::is_raised(stage) && leader().is_some();
    stage.within(END, is_due).await;
    let aim = Aim {
        node: leader()?,
        shard: SHARD,
        lasts: SECOND,
    };
    Fault::LongOutage.strike(stage, aim).await.then_some(())?;
    // All then restore snapshots, and those of the other shards may be of either rules.
    Fault::Blackout.strike(stage, aim).await.then_some(())
}
