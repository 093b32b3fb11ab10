//! What nodes know of each other follows what holds now, in both directions, although nothing is written.

use crate::world::{PATIENCE, World, eventually};
use std::sync::atomic::Ordering;
use weir_raft::{NodeId, Reachability, TransferError};

const NODES: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];

fn reachability(world: &World, node: NodeId) -> Reachability {
    world.groups(node).reachability().borrow().clone()
}

async fn all_in_contact(world: &World) {
    let is_in_contact = |node: &NodeId| {
        let groups = world.groups(*node);
        groups.members() == world.config.members
            && groups.peers().len() + 1 == world.members().len()
            && groups.refused_by().borrow().is_empty()
            && reachability(world, *node) == Reachability::default()
    };
    eventually("contact between all nodes", async || {
        world.members().iter().all(is_in_contact).then_some(())
    })
    .await;
}

/// Waits until shard 0 is led by its preferred leader.
async fn first_leads(world: &World) {
    eventually("the preferred leader", async || {
        (world.leader(0).await == NODES[0]).then_some(())
    })
    .await;
}

#[tokio::test]
async fn nodes_that_swap_addresses_find_each_other_without_seeds() {
    let mut world = World::new(1, 1).await;
    let [one, two, _] = NODES;
    world.join(two).await;
    eventually("replicas on both", async || {
        let catalog = world.groups(two).catalog().get()?;
        catalog.is_settled().then_some(())
    })
    .await;
    world.seeds = 0;
    world.kill(one).await;
    world.kill(two).await;
    let members = &mut world.config.members;
    *members = [(one, members[&two].clone()), (two, members[&one].clone())].into();
    world.start_all().await;
    all_in_contact(&world).await;
    world.leader(0).await;
}

#[tokio::test]
async fn leadership_returns_after_a_drain_and_after_a_restart_without_a_pause() {
    let mut world = World::new(3, 1).await;
    let first = NODES[0];
    for restarts in [false, true] {
        first_leads(&world).await;
        eventually("a drain", async || {
            world.groups(first).drain(PATIENCE).await.ok()
        })
        .await;
        if restarts {
            world.kill(first).await;
            world.start(first).await;
        } else {
            world.groups(first).undrain();
        }
    }
    first_leads(&world).await;
}

#[tokio::test]
async fn leadership_returns_after_a_drain_that_no_gossip_has_told_of() {
    let world = World::new(3, 1).await;
    let first = world.groups(NODES[0]);
    first_leads(&world).await;
    // Peers that miss gossip for long decline the lead, so a slow attempt is repeated.
    eventually("a drain", async || {
        all_in_contact(&world).await;
        world.loses_gossip.store(true, Ordering::Relaxed);
        let drained = first.drain(PATIENCE).await;
        first.undrain();
        world.loses_gossip.store(false, Ordering::Relaxed);
        drained.ok()
    })
    .await;
    first_leads(&world).await;
}

#[tokio::test]
async fn a_node_that_cannot_connect_to_its_peers_follows_but_is_not_given_the_lead() {
    let world = World::new(3, 1).await;
    let [first, second, third] = NODES;
    first_leads(&world).await;
    world.gate.block(first, second);
    world.gate.block(first, third);
    eventually("a block that both sides know", async || {
        let is_known = reachability(&world, first).blocked_to == [second, third].into()
            && [second, third].iter().all(|node| {
                let seen = reachability(&world, *node);
                seen.blocked_from == [first].into() && !seen.is_unreachable
            });
        is_known.then_some(())
    })
    .await;
    assert!(world.groups(first).peers().is_empty());
    let leader = world.leader(0).await;
    let transferred = world.group(leader, 0).transfer(first).await;
    assert_eq!(transferred, Err(TransferError::NotReady(first)));
    world.gate.heal();
    all_in_contact(&world).await;
    first_leads(&world).await;
}
