//! Faults of processes, processors and clocks.

use super::Aim;
use crate::sim::{Conditions, Effects, Exit};
use crate::world::plan::FAULTS;
use crate::world::stage::{Stage, Undo};
use futures::future::join_all;
use std::time::Duration;
use weir_node::limits::STOP_WITHIN;
use weir_raft::NodeId;

/// The drift that Weir promises to bear, in parts per million.
const GUARDED_DRIFT_PPM: i32 = 200;
/// The time of one step on a throttled node. The usual callers then leave it time to spare, and a crowd does not.
const STEP_COST: Duration = Duration::from_micros(200);

pub(super) async fn kill(stage: &Stage, node: NodeId, down_for: Duration) -> bool {
    let ran = stage.cluster.is_running(node);
    stage.kill(node);
    let _down = stage.keep_down(node);
    stage.sleep(down_for).await;
    ran
}

pub(super) async fn restart(stage: &Stage, Aim { node, .. }: Aim) -> bool {
    stage.cluster.stop(node);
    // A stop that is still under way when the faults end is cut short.
    let _ended = Undo::new(|| {
        if stage.cluster.is_running(node) {
            stage.kill(node);
        }
    });
    stage
        .within(STOP_WITHIN, || !stage.cluster.is_running(node))
        .await;
    stage.cluster.exit(node) == Some(Exit::Stopped)
}

pub(super) async fn pause(stage: &Stage, aim: Aim) -> bool {
    let until = FAULTS.end.min(stage.now() + aim.lasts);
    under(
        stage,
        aim,
        |it| &mut it.paused_until,
        until,
        |it| it.paused_steps,
    )
    .await
}

pub(super) async fn starve(stage: &Stage, aim: Aim) -> bool {
    under(
        stage,
        aim,
        |it| &mut it.step_delay_max,
        stage.draw_ms(10..200),
        |it| it.starved_steps,
    )
    .await
}

pub(super) async fn throttle(stage: &Stage, aim: Aim) -> bool {
    let each = stage.cluster.nodes().map(|node| {
        under(
            stage,
            Aim { node, ..aim },
            |it| &mut it.step_cost,
            STEP_COST,
            |it| it.throttled_steps,
        )
    });
    join_all(each).await.contains(&true)
}

/// A correct node takes no stamp from the wall clock, so this takes hold if the node stamps an entry meanwhile.
pub(super) async fn jump(stage: &Stage, aim: Aim) -> bool {
    let Some(node) = stage.cluster.leader(aim.shard) else {
        return false;
    };
    let hours = stage.draw(1..=48) * if stage.chance(0.5) { 1 } else { -1 };
    stage.note(format!(
        "the wall clock of node {node} jumps by {hours} hours"
    ));
    let written = |_| {
        stage
            .positions(node, aim.shard)
            .map_or(0, |it| it.last_log_index)
    };
    under(
        stage,
        Aim { node, ..aim },
        |it| &mut it.wall_offset_s,
        hours * 3_600,
        written,
    )
    .await
}

pub(super) async fn drift_within_guard(stage: &Stage, aim: Aim) -> bool {
    let sign = if stage.chance(0.7) { 1 } else { -1 };
    drift(stage, aim, sign * GUARDED_DRIFT_PPM).await
}

/// Lets a node's monotonic clock run too fast by so many parts per million.
pub(in crate::world) async fn drift(stage: &Stage, aim: Aim, ppm: i32) -> bool {
    under(
        stage,
        aim,
        |it| &mut it.drift_ppm,
        ppm,
        |it| it.drifted_readings,
    )
    .await
}

/// Sets one condition of a machine for a while; true if the count of its effect has grown.
pub(super) async fn under<T: Default>(
    stage: &Stage,
    aim: Aim,
    condition: fn(&mut Conditions) -> &mut T,
    value: T,
    effect: impl Fn(Effects) -> u64,
) -> bool {
    let hardware = stage.cluster.hardware(aim.node);
    let before = effect(hardware.effects());
    hardware.change(|all| *condition(all) = value);
    let _reset = Undo::new(|| hardware.change(|all| *condition(all) = T::default()));
    stage.sleep(aim.lasts).await;
    effect(hardware.effects()) > before
}
