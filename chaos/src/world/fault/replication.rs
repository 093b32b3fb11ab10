//! Raft's rare events, made frequent and ill-timed.

use super::{Aim, network, storage};
use crate::judge::Check;
use crate::world::links::Impairment;
use crate::world::stage::Stage;
use futures::future::{join, join_all};
use std::time::Duration;
use weir_admission::ShardId;
use weir_raft::{Group, GroupStatus, NodeId, seam};

/// Time for a snapshot or a purge on a node that nothing hinders. A leader first waits for its calls to a silent peer.
const LOCAL_WITHIN: Duration = Duration::from_secs(1);
/// Time for an election and a few entries, or for a node to start and catch up.
const CLUSTER_WITHIN: Duration = Duration::from_secs(4);
/// How often a replica's status is read, which digests its whole state.
const STATUS_EVERY: Duration = Duration::from_millis(50);

/// Moves the lead of a shard to any other node.
pub(super) async fn transfer(stage: &Stage, shard: ShardId) -> bool {
    let Some(leader) = stage.cluster.leader(shard) else {
        return false;
    };
    let to = stage
        .shuffled(stage.replicas(shard).filter(|node| *node != leader))
        .pop()
        .unwrap_or(leader);
    let moved = stage.ask(
        leader,
        shard,
        |group| async move { group.transfer(to).await },
    );
    moved.await == Some(Ok(()))
}

/// Causes an election, cuts the power of the first node whose vote is durable, and checks that it remembers.
pub(super) async fn crash_after_vote(stage: &Stage, Aim { shard, .. }: Aim) -> bool {
    let cluster = &stage.cluster;
    let votes = || {
        cluster
            .nodes()
            .filter_map(|node| Some((node, cluster.inspect(node, shard, seam::durable_vote)?)))
    };
    let term = votes().map(|(_, (term, _))| term).max().unwrap_or(0);
    // Candidates are first to vote, so half the time they are spared.
    let spared = stage.chance(0.5);
    let voter = || votes().find(|(node, vote)| vote.0 > term && !(spared && vote.1 == *node));
    let crash = async {
        stage.within(CLUSTER_WITHIN, || voter().is_some()).await;
        let (node, vote) = voter()?;
        let voted = stage.now();
        stage.crash(node);
        // Its peers would tell it the term.
        let _alone = stage.impair(&network::to_peers(stage, node), Impairment::Drop);
        stage
            .within(CLUSTER_WITHIN, || cluster.is_running(node))
            .await;
        let now = stage
            .ask(node, shard, |group| async move {
                seam::current_vote(&group).await
            })
            .await??;
        if now.0 < vote.0 && stage.has_data_of(node, voted) {
            stage.fail(
                Check::OneVotePerTerm,
                format!(
                    "node {node} has forgotten its vote in term {} of shard {}",
                    vote.0, shard.0
                ),
            );
        }
        Some(())
    };
    join(crash, transfer(stage, shard)).await.0.is_some()
}

/// Keeps a node down until all others have purged the entries that it lacks.
pub(super) async fn long_outage(stage: &Stage, Aim { node, shard, .. }: Aim) -> bool {
    let Some(had) = stage.positions(node, shard).map(|it| it.last_log_index) else {
        return false;
    };
    stage.kill(node);
    let down = stage.keep_down(node);
    let left_behind = leave_behind(stage, node, shard, had).await;
    drop(down);
    let caught_up = || {
        stage
            .positions(node, shard)
            .is_some_and(|it| it.applied_index > had)
    };
    left_behind && stage.within(CLUSTER_WITHIN, caught_up).await
}

/// Waits until all other nodes are past the index up to which a node has the log, and has them purge; true if only a
/// snapshot can help the node now.
pub(in crate::world) async fn leave_behind(
    stage: &Stage,
    node: NodeId,
    shard: ShardId,
    had: u64,
) -> bool {
    let move_on = async |other| {
        let is_past = || {
            stage
                .positions(other, shard)
                .is_some_and(|it| it.applied_index > had + 1)
        };
        stage.within(CLUSTER_WITHIN, is_past).await;
        purge(stage, other, shard).await;
        status(stage, other, shard).is_some_and(|it| it.purged_index > had)
    };
    let others = stage.shuffled(stage.replicas(shard).filter(|other| *other != node));
    !others.is_empty()
        && !join_all(others.into_iter().map(move_on))
            .await
            .contains(&false)
}

pub(super) async fn ill_timed_snapshot(stage: &Stage, aim: Aim) -> bool {
    let taken = snapshot(stage, aim.node, aim.shard);
    match stage.draw(0..3) {
        0 => taken.await,
        1 => join(taken, storage::crash(stage, aim)).await != (false, false),
        _ => {
            let taken = taken.await;
            stage.kill(aim.node);
            taken
        }
    }
}

async fn snapshot(stage: &Stage, node: NodeId, shard: ShardId) -> bool {
    let order = |group| async move { seam::take_snapshot(&group).await };
    advance(stage, node, shard, order, |it| it.snapshot_index).await
}

pub(super) async fn purge(stage: &Stage, node: NodeId, shard: ShardId) -> bool {
    snapshot(stage, node, shard).await;
    let order = |group| async move { seam::purge_log(&group).await };
    advance(stage, node, shard, order, |it| it.purged_index).await
}

/// Gives a replica an order; true if an index of its status grows.
async fn advance<F: Future<Output = ()> + Send + 'static>(
    stage: &Stage,
    node: NodeId,
    shard: ShardId,
    order: impl FnOnce(Group) -> F,
    index: fn(GroupStatus) -> u64,
) -> bool {
    let index = || status(stage, node, shard).map(index);
    let (before, end) = (index(), stage.now() + LOCAL_WITHIN);
    let ordered = stage.ask(node, shard, order).await.is_some();
    while ordered && stage.now() < end {
        stage.sleep(STATUS_EVERY).await;
        if index() > before {
            return true;
        }
    }
    false
}

fn status(stage: &Stage, node: NodeId, shard: ShardId) -> Option<GroupStatus> {
    stage.cluster.inspect(node, shard, Group::status)
}
