//! Every node has fresh evidence of a quorum that works, and none has of one that does not.

use crate::world::{World, eventually, put};
use std::time::Duration;
use tokio::time::{Instant, sleep};
use weir_raft::NodeId;
use weir_raft::seam::is_resting;

/// Time for messages and samples that were under way when a fault began.
const UNDER_WAY: Duration = Duration::from_millis(700);

/// Waits until each of these nodes has evidence from after this call.
async fn all_see_a_quorum(world: &World, nodes: &[NodeId]) {
    let since = Some(Instant::now());
    let sees = |node: &NodeId| world.group(*node, 0).quorum_seen_at() > since;
    eventually("fresh evidence", async || {
        nodes.iter().all(sees).then_some(())
    })
    .await;
}

/// Checks for several rounds of gossip that none of these nodes gets further evidence.
async fn none_sees_a_quorum(world: &World, nodes: &[NodeId]) {
    sleep(UNDER_WAY).await;
    let evidence = || nodes.iter().map(|it| world.group(*it, 0).quorum_seen_at());
    // The first look takes in what a busy machine has not sampled yet.
    assert!(evidence().all(|at| at.is_some()));
    let since = Some(Instant::now());
    sleep(Duration::from_millis(1500)).await;
    assert!(evidence().all(|at| at <= since));
}

async fn started(nodes: u64) -> (World, NodeId) {
    let world = World::new(nodes, 1).await;
    world.commit(0, vec![put("a", 1)]).await;
    world.converge(0).await;
    let leader = world.leader(0).await;
    (world, leader)
}

#[tokio::test]
async fn a_resting_shard_is_live_until_its_quorum_is_gone() {
    let (mut world, leader) = started(3).await;
    let rests = |node| is_resting(world.group(node, 0));
    eventually("a rest", async || {
        world.running().into_iter().all(rests).then_some(())
    })
    .await;
    all_see_a_quorum(&world, &world.members()).await;
    for node in world.others(leader) {
        world.kill(node).await;
    }
    let killed_at = Some(Instant::now() + UNDER_WAY);
    none_sees_a_quorum(&world, &[leader]).await;
    assert!(world.group(leader, 0).majority_heard_at() < killed_at);
}

#[tokio::test]
async fn a_leader_that_keeps_one_follower_of_five_is_no_evidence_to_it() {
    let (world, leader) = started(5).await;
    let others = world.others(leader);
    let (minority, majority) = ([leader, others[0]], &others[1..]);
    all_see_a_quorum(&world, &world.members()).await;
    for node in minority {
        world.gate.isolate(node, majority.iter().copied());
    }
    none_sees_a_quorum(&world, &minority).await;
    all_see_a_quorum(&world, majority).await;
    let heard_at = |node| world.group(node, 0).majority_heard_at().unwrap();
    assert!(heard_at(others[0]) < heard_at(others[1]));
}

#[tokio::test]
async fn heartbeats_are_no_evidence_while_the_disks_hang() {
    let (world, _) = started(3).await;
    all_see_a_quorum(&world, &world.members()).await;
    let delay = |delay| world.disks.values().for_each(|disk| disk.delay(delay));
    delay(Duration::from_secs(4));
    let leader = world.leader(0).await;
    drop(world.group(leader, 0).submit(vec![put("b", 1)]).await);
    none_sees_a_quorum(&world, &world.members()).await;
    delay(Duration::ZERO);
    all_see_a_quorum(&world, &world.members()).await;
}
