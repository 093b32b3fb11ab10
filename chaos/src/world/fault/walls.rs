//! Wrong wall clocks. Each new leader reads them for its calendar, so these faults take hold when the lead has moved.

use super::{Aim, replication};
use crate::world::stage::{Stage, Undo};
use futures::future::join;
use weir_admission::ShardId;
use weir_raft::NodeId;

/// The first so many shards have fixed windows.
const SHARDS_WITH_WINDOWS: u32 = 2;

/// Always the same nodes, so that they stay a minority when the fault overlaps itself.
pub(super) async fn set_minority_wrong(stage: &Stage, aim: Aim) -> bool {
    let minority = (stage.cluster.nodes().count() - 1) / 2;
    set_wrong(stage, aim, stage.cluster.nodes().take(minority).collect()).await
}

pub(super) async fn set_all_wrong(stage: &Stage, aim: Aim) -> bool {
    set_wrong(stage, aim, stage.cluster.nodes().collect()).await
}

async fn set_wrong(stage: &Stage, aim: Aim, nodes: Vec<NodeId>) -> bool {
    // Within a window or two, or far beyond any.
    let most_s = if stage.chance(0.5) { 20 } else { 200_000 };
    let offset_s = stage.draw(2..=most_s) * if stage.chance(0.5) { 1 } else { -1 };
    stage.note(format!(
        "the wall clocks of {nodes:?} are off by {offset_s} s"
    ));
    let set = |offset_s| {
        for node in &nodes {
            let hardware = stage.cluster.hardware(*node);
            hardware.change(|all| all.wall_offset_s = offset_s);
        }
    };
    set(offset_s);
    let _set_right = Undo::new(|| set(0));
    let moved = replication::transfer(stage, ShardId(aim.shard.0 % SHARDS_WITH_WINDOWS));
    join(moved, stage.sleep(aim.lasts)).await.0
}
