//! Faults of disks and of their power. What a simulated disk can do wrong is in [`weir_raft::disk::sim`].

use super::{Aim, Fault, machine};
use crate::judge::Check;
use crate::sim::DiskFault;
use crate::world::stage::{Stage, Undo};
use futures::future::join;
use weir_raft::seam;

/// Operations of a disk among which the power is cut: a few writes of the log, or a whole snapshot.
const CUT_WITHIN_OPERATIONS: u32 = 12;

pub(super) async fn crash(stage: &Stage, aim: Aim) -> bool {
    let disk = stage.cluster.disk(aim.node);
    let _down = stage.keep_down(aim.node);
    disk.die_after(stage.draw(0..CUT_WITHIN_OPERATIONS));
    let cut = Undo::new(|| stage.crash(aim.node));
    let was_busy = stage
        .within(aim.lasts, || disk.fault() == DiskFault::Dead)
        .await;
    drop(cut);
    stage.sleep(aim.lasts).await;
    was_busy
}

pub(super) async fn blackout(stage: &Stage, aim: Aim) -> bool {
    let mut down = Vec::new();
    for node in stage.shuffled(stage.cluster.nodes()) {
        stage.crash(node);
        down.push(stage.keep_down(node));
    }
    // One by one, so that the first quorum may lack the node that knows most.
    let apart = aim.lasts / down.len() as u32;
    for node in down {
        stage.sleep(apart).await;
        drop(node);
    }
    true
}

/// The node has forgotten its votes and entries, so its peers must have nothing to do with it.
pub(super) async fn empty_disk(stage: &Stage, Aim { node, shard, lasts }: Aim) -> bool {
    let cluster = &stage.cluster;
    // A majority of empty disks that reaches no other node is a new cluster, as far as it can know.
    let is_only = cluster.nodes().all(|node| cluster.has_own_disk(node));
    // The operator loses disks too, and may be about to replace this one.
    let members_change = stage.has(Fault::Membership);
    // Another fault may be about to cut the power of the disk that is there.
    if stage.is_kept_down(node) || !is_only || members_change {
        return false;
    }
    let _empty = stage.mount_empty_disk(node);
    stage.sleep(lasts).await;
    if stage
        .positions(node, shard)
        .is_some_and(|it| it.applied_index > 0)
    {
        stage.fail(
            Check::OneVotePerTerm,
            format!("node {node} was let in although it has lost its votes"),
        );
    }
    let refused = cluster.spawn_on(node, |groups| async move {
        !groups.refused_by().borrow().is_empty()
    });
    match refused {
        Some(refused) => refused.await.unwrap_or(false),
        None => false,
    }
}

pub(super) async fn slow_sync(stage: &Stage, aim: Aim) -> bool {
    let longest = stage.draw_ms(if stage.chance(0.5) {
        10..200
    } else {
        200..2_000
    });
    machine::under(
        stage,
        aim,
        |it| &mut it.sync_delay_max,
        longest,
        |it| it.slow_syncs,
    )
    .await
}

/// A healthy node hardly reads, so it is given a reason.
pub(super) async fn fail_reads(stage: &Stage, aim: Aim) -> bool {
    let read = async {
        if stage.chance(0.5) {
            stage.kill(aim.node);
        } else {
            // It is read back.
            let snapshot = |group| async move { seam::take_snapshot(&group).await };
            stage.ask(aim.node, aim.shard, snapshot).await;
        }
    };
    join(read, fail(stage, aim, DiskFault::Reads)).await.1
}

/// A node that notices in time makes no write that could be refused.
pub(super) async fn fill(stage: &Stage, aim: Aim) -> bool {
    let fault = if stage.chance(0.7) {
        DiskFault::Full
    } else {
        DiskFault::NearlyFull
    };
    let space = stage
        .cluster
        .spawn_on(aim.node, |groups| async move { groups.space().clone() });
    let noticed = async {
        let space = space?.await.ok()?;
        Some(stage.within(aim.lasts, || space.get().is_full()).await)
    };
    let (refused, noticed) = join(fail(stage, aim, fault), noticed).await;
    refused || noticed == Some(true)
}

pub(super) async fn fail(stage: &Stage, aim: Aim, fault: DiskFault) -> bool {
    let disk = stage.cluster.disk(aim.node);
    if disk.fault() != DiskFault::None {
        return false;
    }
    let before = disk.refusals();
    disk.set_fault(fault);
    let _mended = Undo::new(|| {
        // It may have died meanwhile.
        if disk.fault() == fault {
            disk.set_fault(DiskFault::None);
        }
    });
    stage.sleep(aim.lasts).await;
    disk.refusals() > before
}
