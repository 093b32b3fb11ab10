//! Nodes join, leave, move and come back, and no entry is lost.

use crate::world::{PATIENCE, World, admit, eventually, put};
use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::time::Instant;
use tokio::time::timeout;
use weir_admission::{Rules, State};
use weir_raft::catalog::{Catalog, CatalogError, MemberError};
use weir_raft::disk::RealDisk;
use weir_raft::{DataDir, DirectoryId, FeatureLevel, NodeId, Raise, RaiseError, Role};

const NODES: [NodeId; 5] = [NodeId(1), NodeId(2), NodeId(3), NodeId(4), NodeId(5)];

/// Changes the catalog through the last running node.
pub(crate) async fn edit(world: &World, edit: impl Fn(&mut Catalog) -> Result<(), MemberError>) {
    let catalog = world.groups(*world.running().last().unwrap()).catalog();
    eventually("a change", async || {
        catalog
            .update(|catalog| edit(catalog).map(|()| None))
            .await
            .ok()
    })
    .await
    .unwrap();
}

/// Waits until exactly these nodes are members, and each has the replicas that are wanted there and no others.
pub(crate) async fn settled(world: &World, members: &[NodeId]) -> Arc<Catalog> {
    eventually("a settled placement", async || {
        let catalog = world.groups(members[0]).catalog().read().await.ok()?;
        let is_as_placed = |node: &NodeId| {
            world
                .groups(*node)
                .all()
                .zip(&catalog.shards)
                .all(|(group, placement)| {
                    let status = group.status();
                    match placement.voters.contains(node) {
                        true => {
                            status.voters.iter().eq(&placement.voters)
                                && status.applied_index >= placement.vote_fence.index
                        }
                        false => status.last_log_index == 0 && status.targets == 0,
                    }
                })
        };
        let are_members = catalog
            .joined()
            .map(|(node, _)| node)
            .eq(members.iter().copied());
        (are_members && catalog.is_settled() && members.iter().all(is_as_placed)).then_some(catalog)
    })
    .await
}

/// The digest of each shard at its leader, on which all running nodes agree.
async fn digests(world: &World) -> Vec<u128> {
    let mut digests = Vec::new();
    for shard in 0..world.config.shards {
        digests.push(
            world
                .group(world.leader(shard).await, shard)
                .peek(State::digest),
        );
    }
    digests
}

async fn with_data(nodes: u64, shards: u32) -> (World, Vec<u128>) {
    let world = World::new(nodes, shards).await;
    for shard in 0..shards {
        world.commit(shard, vec![put("a", 9), admit("a", 1)]).await;
    }
    let digests = digests(&world).await;
    (world, digests)
}

async fn stop_when_removed(world: &mut World, node: NodeId) {
    timeout(PATIENCE, world.groups(node).removed())
        .await
        .unwrap();
    world.kill(node).await;
}

#[tokio::test]
async fn the_same_configuration_founds_clusters_with_different_ids() {
    let mut world = World::unstarted(3, 1).await;
    let mut ids = BTreeSet::new();
    for foundings in 1..=2 {
        world.start_all().await;
        settled(&world, &NODES[..3]).await;
        for node in world.running() {
            ids.insert(world.groups(node).cluster_id());
            world.groups(node).shutdown().await;
            world.kill(node).await;
            world.wipe(node);
        }
        assert_eq!(ids.len(), foundings);
    }
}

#[tokio::test]
async fn one_node_grows_to_five_and_its_founder_leaves() {
    let (mut world, before) = with_data(1, 4).await;
    for node in &NODES[1..] {
        world.join(*node).await;
    }
    settled(&world, &NODES).await;
    assert_eq!(digests(&world).await, before);
    edit(&world, |catalog| {
        NODES[..2].iter().try_for_each(|node| catalog.remove(*node))
    })
    .await;
    for node in &NODES[..2] {
        stop_when_removed(&mut world, *node).await;
    }
    settled(&world, &NODES[2..]).await;
    assert_eq!(digests(&world).await, before);
    let refused = world.try_start(NODES[0]).await.unwrap_err().to_string();
    assert!(refused.contains("was removed"), "{refused}");
}

#[tokio::test]
async fn a_sole_founder_that_returns_goes_on_with_an_interrupted_join() {
    let (mut world, before) = with_data(1, 1).await;
    let [founder, other, ..] = NODES;
    let identity = world.groups(founder).identity().clone();
    world.join(other).await;
    settled(&world, &NODES[..2]).await;
    edit(&world, |catalog| catalog.remove(founder)).await;
    stop_when_removed(&mut world, founder).await;
    world.wipe(founder);
    // What a join leaves behind if the node dies before its second request is answered.
    let dir = world.data_dir(founder);
    drop(DataDir::open(&RealDisk, &dir, &identity, DirectoryId::FIRST).unwrap());
    world.joined.insert(founder);
    world.start(founder).await;
    assert_eq!(
        world.groups(founder).cluster_id(),
        world.groups(other).cluster_id()
    );
    settled(&world, &NODES[..2]).await;
    assert_eq!(digests(&world).await, before);
}

#[tokio::test]
async fn a_node_that_dials_itself_for_a_peer_refuses_the_call() {
    let world = World::new(3, 1).await;
    let groups = world.groups(NODES[0]);
    let check = |to| groups.check_peer(&Default::default(), &groups.introduce(to));
    assert_eq!(check(NODES[0]).unwrap(), NODES[0]);
    let refused = check(NODES[1]).unwrap_err();
    assert_eq!(refused.code(), tonic::Code::FailedPrecondition);
}

#[tokio::test]
async fn deleted_replicas_come_back_and_survive_a_restart() {
    let (mut world, before) = with_data(3, 3).await;
    for replicas in [1, 3] {
        edit(&world, |catalog| {
            catalog.settings.replicas = replicas;
            Ok(())
        })
        .await;
        let catalog = settled(&world, &NODES[..3]).await;
        assert!(
            catalog
                .shards
                .iter()
                .all(|shard| shard.voters.len() == replicas as usize)
        );
    }
    for node in world.running() {
        world.kill(node).await;
    }
    world.start_all().await;
    assert_eq!(digests(&world).await, before);
    assert_eq!(world.converge(0).await.1, Some(before[0]));
}

#[tokio::test]
async fn a_founder_with_an_empty_disk_votes_only_after_it_is_replaced() {
    let (mut world, before) = with_data(3, 2).await;
    let lost = NODES[0];
    world.kill(lost).await;
    world.wipe(lost);
    world.start(lost).await;
    timeout(
        PATIENCE,
        world
            .groups(lost)
            .refused_by()
            .wait_for(|peers| peers.len() == 2),
    )
    .await
    .unwrap()
    .unwrap();
    assert!(!world.groups(lost).is_founded());
    edit(&world, |catalog| catalog.replace(lost, lost)).await;
    settled(&world, &NODES[..3]).await;
    world.kill(NODES[1]).await;
    assert_eq!(digests(&world).await, before);
}

#[tokio::test]
async fn a_sole_founder_with_an_empty_disk_gives_way_to_the_nodes_that_had_joined_it() {
    let mut world = World::new(1, 1).await;
    let [founder, other, ..] = NODES;
    world.join(other).await;
    world.kill(founder).await;
    world.wipe(founder);
    world.start(founder).await;
    let failure = timeout(PATIENCE, world.groups(founder).failed())
        .await
        .unwrap();
    assert!(failure.why.contains("founded before"), "{failure}");
}

#[tokio::test]
async fn a_move_to_a_node_that_dies_is_turned_back_and_a_slow_one_keeps_to_its_bandwidth() {
    let mut world = World::new(1, 1).await;
    let [one, two, ..] = NODES;
    // More than a mebibyte without the last entries, which are not held back.
    let (entries, asks) = (400, 64);
    world.fill(&[one], 0, entries, asks).await;
    edit(&world, |catalog| {
        catalog.settings.move_mib_per_s = 1;
        Ok(())
    })
    .await;
    // A third member keeps the catalog's quorum.
    world.join(NODES[2]).await;
    let begun = Instant::now();
    settled(&world, &[one, NODES[2]]).await;
    assert!(begun.elapsed().as_secs() >= 1, "{:?}", begun.elapsed());

    world.join(two).await;
    let shard = |world: &World| world.groups(one).catalog().get().unwrap().shards[0].clone();
    eventually("the move", async || shard(&world).moving).await;
    world.kill(two).await;
    eventually("its end", async || {
        shard(&world).moving.is_none().then_some(())
    })
    .await;
    assert_eq!(world.group(one, 0).status().voters, [one, NODES[2]]);
    edit(&world, |catalog| {
        catalog.settings.move_mib_per_s = 64;
        Ok(())
    })
    .await;
    world.start(two).await;
    settled(&world, &NODES[..3]).await;
}

#[tokio::test]
async fn all_nodes_may_change_their_addresses_at_once() {
    let (mut world, before) = with_data(1, 1).await;
    world.join(NODES[1]).await;
    world.join(NODES[2]).await;
    settled(&world, &NODES[..3]).await;
    for node in world.running() {
        world.kill(node).await;
        world.give_address(node).await;
    }
    world.start_all().await;
    assert_eq!(digests(&world).await, before);
    eventually("the new addresses", async || {
        (world.groups(NODES[1]).members() == world.config.members).then_some(())
    })
    .await;
}

#[tokio::test]
async fn a_catalog_of_another_cluster_is_refused_and_that_of_a_member_replaces_a_lost_one() {
    let ((mut world, before), (other, _)) = (with_data(3, 1).await, with_data(1, 1).await);
    let [one, two, ..] = NODES;
    let file = |world: &World, node| world.data_dir(node).join("catalog");
    world.groups(two).shutdown().await;
    world.kill(two).await;
    std::fs::copy(file(&other, one), file(&world, two)).unwrap();
    let refused = world.try_start(two).await.unwrap_err().to_string();
    assert!(refused.contains("another cluster's"), "{refused}");
    std::fs::copy(file(&world, one), file(&world, two)).unwrap();
    world.start(two).await;
    assert_eq!(world.converge(0).await.1, Some(before[0]));
}

fn copy_dir(from: &Path, to: &Path) {
    assert!(
        std::process::Command::new("cp")
            .arg("-R")
            .args([from, to])
            .status()
            .unwrap()
            .success()
    );
}

#[tokio::test]
async fn an_old_copy_of_a_directory_is_refused_and_the_original_is_not() {
    let (mut world, _) = with_data(3, 1).await;
    let (node, dir) = (NODES[2], world.data_dir(NODES[2]));
    let (copy, original) = (dir.with_extension("copy"), dir.with_extension("original"));
    world.kill(node).await;
    copy_dir(&dir, &copy);
    world.start(node).await;
    // Only with this node's acknowledgement.
    world.kill(NODES[1]).await;
    world.commit(0, vec![admit("a", 2)]).await;
    world.kill(node).await;
    std::fs::rename(&dir, &original).unwrap();
    std::fs::rename(&copy, &dir).unwrap();

    world.start(node).await;
    let failure = timeout(PATIENCE, world.groups(node).failed())
        .await
        .unwrap();
    world.kill(node).await;
    let refused = world.try_start(node).await.unwrap_err();
    assert!(
        failure.why.contains("old copy") && refused.to_string().contains("old copy"),
        "{failure}, {refused}"
    );
    world.wipe(node);
    std::fs::rename(&original, &dir).unwrap();
    world.start(node).await;
    world.commit(0, vec![admit("a", 3)]).await;
}

/// Node 3 sleeps while the shard moves to node 1 alone and node 2 deletes its replica. By its old voters, 2 and 3 are a
/// quorum.
#[tokio::test]
async fn a_deleted_replica_elects_no_node_that_slept_through_the_move() {
    let (mut world, _) = with_data(3, 1).await;
    let [one, two, three, ..] = NODES;
    world.converge(0).await;
    world.kill(three).await;
    edit(&world, |catalog| {
        catalog.settings.replicas = 1;
        Ok(())
    })
    .await;
    eventually("the deletion", async || {
        (world.group(two, 0).status().last_log_index == 0).then_some(())
    })
    .await;
    world.kill(one).await;
    // It cannot store the catalog that would tell it.
    std::fs::create_dir(world.data_dir(three).join("catalog.tmp")).unwrap();
    world.start(three).await;
    let mut leadership = world.group(three, 0).leadership();
    let elections = std::time::Duration::from_millis(5 * world.config.timing.election_max_ms);
    assert!(
        timeout(
            elections,
            leadership.wait_for(|now| now.leader == Some(three))
        )
        .await
        .is_err()
    );
    let status = world.group(three, 0).status();
    assert_eq!((status.role, status.voters.len()), (Role::Follower, 3));
}

#[tokio::test]
async fn an_older_cluster_keeps_its_id_and_gets_a_catalog_when_all_but_the_lost_allow_it() {
    let [one, two, three, ..] = NODES;
    let mut world = World::unstarted(3, 1).await;
    world.config.feature_level_max = FeatureLevel::FIRST;
    world.start_all().await;
    world.commit(0, vec![put("a", 9)]).await;
    world.converge(0).await;
    let id = world.groups(one).cluster_id();
    world.config.feature_level_max = FeatureLevel::NEWEST;
    world.kill(three).await;
    world.kill(one).await;
    world.start(one).await;
    let refused = RaiseError::Members {
        level: FeatureLevel::CATALOG,
        older: vec![two],
        silent: vec![three],
    };
    eventually("the answers", async || {
        (world
            .groups(one)
            .raise_level(Raise::default())
            .await
            .unwrap_err()
            == refused)
            .then_some(())
    })
    .await;
    assert_eq!(
        world.groups(one).catalog().read().await,
        Err(CatalogError::Absent)
    );
    assert_eq!(world.group(one, 0).rules(), Rules::V1);

    world.kill(two).await;
    world.start(two).await;
    let raise = Raise {
        lost: [three].into(),
        ..Raise::default()
    };
    eventually("the level", async || {
        world.groups(two).raise_level(raise.clone()).await.ok()
    })
    .await;
    assert_eq!(settled(&world, &[one, two]).await.id.to_string(), id);
    world.upgraded(0).await;
    assert_eq!(world.group(one, 0).status().targets, 1);
}
