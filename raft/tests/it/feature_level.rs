//! The feature level is raised only when every member allows it, and keeps older programs out afterwards.
//!
//! The old program here is this one without the knowledge of level 4.

use crate::membership::{edit, settled};
use crate::world::{PATIENCE, World, admit, eventually, put};
use std::collections::BTreeSet;
use std::convert::Infallible;
use tokio::time::timeout;
use weir_admission::{Rules, ShardId, State};
use weir_raft::backup::{Head, NewCluster};
use weir_raft::catalog::{Catalog, CatalogError, ClusterId, MemberState};
use weir_raft::seam::feature_levels;
use weir_raft::{
    Config, FeatureLevel, FeatureLevels, Groups, Host, NodeId, Raise, RaiseError, StartError,
};

const NODES: [NodeId; 4] = [NodeId(1), NodeId(2), NodeId(3), NodeId(4)];
const THIRD: FeatureLevel = FeatureLevel(3);
const FOURTH: FeatureLevel = FeatureLevel(4);

const OLD: FeatureLevels = feature_levels(&[
    (FeatureLevel(1), Rules::V1),
    (FeatureLevel(2), Rules::V2),
    (THIRD, Rules::V3),
]);
const NEW: FeatureLevels = feature_levels(&[
    (FeatureLevel(1), Rules::V1),
    (FeatureLevel(2), Rules::V2),
    (THIRD, Rules::V3),
    (FOURTH, Rules::V4),
]);

/// Nodes that start from now on run this program, and allow all of its levels.
fn install(world: &mut World, program: FeatureLevels) {
    world.levels = program;
    world.config.feature_level_max = program.newest();
}

async fn restart(world: &mut World, node: NodeId, program: FeatureLevels) {
    world.kill(node).await;
    install(world, program);
    world.start(node).await;
}

/// A cluster at level 3 whose founders all run the old program.
async fn old_cluster(nodes: u64) -> World {
    let mut world = World::unstarted(nodes, 1).await;
    install(&mut world, OLD);
    world.start_all().await;
    world.commit(0, vec![put("a", 9)]).await;
    settled(&world, &world.members()).await;
    world
}

fn losing(lost: &[NodeId]) -> Raise {
    Raise {
        who: "ada".to_owned(),
        lost: lost.iter().copied().collect(),
        ..Raise::default()
    }
}

/// Repeats a raise until it is not refused; returns the level, and whether it was raised.
async fn raise(world: &World, by: NodeId, lost: &[NodeId]) -> (FeatureLevel, bool) {
    let outcome = eventually("a raise", async || {
        world.groups(by).raise_level(losing(lost)).await.ok()
    })
    .await;
    (outcome.level, outcome.was_raised)
}

/// Waits until a raise is refused because of exactly these members.
async fn refused(world: &World, by: NodeId, older: &[NodeId], silent: &[NodeId]) {
    let expected = RaiseError::Members {
        level: FOURTH,
        older: older.to_vec(),
        silent: silent.to_vec(),
    };
    eventually("the members' answers", async || {
        let outcome = world.groups(by).raise_level(losing(&[])).await;
        (outcome.expect_err("the raise was not refused") == expected).then_some(())
    })
    .await;
}

async fn catalog(world: &World, node: NodeId) -> Catalog {
    let read = async || world.groups(node).catalog().read().await.ok();
    Catalog::clone(&*eventually("the catalog", read).await)
}

/// Who raised the level, from what and to what, by the audit trail.
async fn raises(world: &World, node: NodeId) -> Vec<String> {
    let read = async || world.groups(node).catalog().trail(u64::MAX, 99).await.ok();
    let audits = eventually("the trail", read).await.into_iter();
    let raises = audits.map(|it| it.audit).filter(|it| it.what == "upgrade");
    raises
        .map(|it| format!("{}: {} to {}", it.who, it.before, it.after))
        .collect()
}

/// Waits until every running node has level 4 and its rules.
async fn all_at_fourth(world: &World) {
    let is_there = |node| {
        world.groups(node).feature_level() == FOURTH && world.group(node, 0).rules() == Rules::V4
    };
    eventually("the new rules", async || {
        world.running().into_iter().all(is_there).then_some(())
    })
    .await;
}

fn identity(world: &World, node: NodeId) -> String {
    std::fs::read_to_string(world.data_dir(node).join("identity")).unwrap()
}

#[track_caller]
fn assert_too_old(why: &impl ToString) {
    let why = why.to_string();
    let expected = "has feature level 4, but this program knows only 3";
    assert!(why.contains(expected), "{why}");
}

#[test]
fn released_levels_keep_their_rules() {
    let rules = [0, 1, 2, 3, 4].map(|level| FeatureLevel(level).rules());
    assert_eq!(
        rules,
        [Rules::V1, Rules::V1, Rules::V2, Rules::V3, Rules::V4]
    );
    assert_eq!(FeatureLevel(u32::MAX).rules(), Rules::NEWEST);
}

#[tokio::test]
async fn a_raise_is_refused_until_every_member_has_restarted_with_a_program_that_allows_it() {
    let [one, two, three, _] = NODES;
    let mut world = old_cluster(3).await;
    assert_eq!(raise(&world, one, &[]).await, (THIRD, false));

    restart(&mut world, one, NEW).await;
    refused(&world, one, &[two, three], &[]).await;
    // An old node cannot raise the level, but knows that there is something to refuse.
    eventually("news of the newer program", async || {
        let peers = world.groups(two).peers();
        (peers.get(&one)?.level_max == FOURTH).then_some(())
    })
    .await;
    refused(&world, two, &[two, three], &[]).await;
    restart(&mut world, two, NEW).await;
    world.kill(three).await;
    refused(&world, one, &[], &[three]).await;
    world.config.feature_level_max = THIRD;
    world.start(three).await;
    refused(&world, one, &[three], &[]).await;
    assert_eq!(catalog(&world, one).await.level, THIRD);
    assert_eq!(world.group(one, 0).rules(), Rules::V3);
    let unraised = identity(&world, one);
    assert!(unraised.contains("format 2"));
    let catalog_file = world.data_dir(one).join("catalog");
    let old_catalog = std::fs::read(&catalog_file).unwrap();

    restart(&mut world, three, NEW).await;
    assert_eq!(raise(&world, two, &[]).await, (FOURTH, true));
    assert_eq!(raise(&world, three, &[]).await, (FOURTH, false));
    all_at_fourth(&world).await;
    let audited = ["ada: feature level 3 to feature level 4"];
    assert_eq!(raises(&world, one).await, audited);
    // Programs that do not check the catalog's level read no such format.
    assert!(identity(&world, one).contains("format 3"));

    // As after a crash between the catalog and the seal, which would let the first programs with a catalog start here.
    world.kill(one).await;
    std::fs::write(world.data_dir(one).join("identity"), unraised).unwrap();
    world.start(one).await;
    assert!(identity(&world, one).contains("format 3"));

    world.kill(one).await;
    std::fs::write(catalog_file, old_catalog).unwrap();
    let refusal = world.try_start(one).await.unwrap_err().to_string();
    assert!(refusal.contains("so that is an old copy"), "{refusal}");
}

#[tokio::test]
async fn after_an_old_member_is_replaced_no_old_program_joins_or_starts() {
    let [one, two, three, four] = NODES;
    let mut world = old_cluster(1).await;
    world.join(two).await;
    restart(&mut world, one, NEW).await;
    refused(&world, one, &[two], &[]).await;
    world.join(three).await;
    edit(&world, |catalog| catalog.replace(two, three)).await;
    settled(&world, &[one, three]).await;
    world.kill(two).await;
    assert_eq!(raise(&world, one, &[]).await, (FOURTH, true));
    all_at_fourth(&world).await;

    let lowered = world.groups(one).catalog().update(|catalog| {
        catalog.level = THIRD;
        Ok::<_, Infallible>(None)
    });
    assert!(matches!(lowered.await, Err(CatalogError::Invalid(_))));
    install(&mut world, OLD);
    world.add(four).await;
    let refusal = world.try_start(four).await.unwrap_err().to_string();
    assert!(refusal.contains("this node allows only 3"), "{refusal}");
    world.kill(three).await;
    assert_too_old(&world.try_start(three).await.unwrap_err());

    // The configuration only limits raises: a program that knows the level goes on.
    world.levels = NEW;
    world.start(three).await;
    world.commit(0, vec![admit("a", 1)]).await;
}

#[tokio::test]
async fn an_old_member_that_missed_the_raise_stops_when_it_hears_of_it() {
    let [one, two, three, _] = NODES;
    let mut world = old_cluster(3).await;
    // Without moves, it is still a member when it returns.
    edit(&world, |catalog| {
        catalog.settings.moves = 0;
        Ok(())
    })
    .await;
    restart(&mut world, one, NEW).await;
    restart(&mut world, two, NEW).await;
    world.kill(three).await;
    assert_eq!(raise(&world, one, &[three]).await, (FOURTH, true));
    let state = catalog(&world, one).await.members[&three].state;
    assert_eq!(state, MemberState::Leaving { returns: false });

    install(&mut world, OLD);
    world.start(three).await;
    let failure = timeout(PATIENCE, world.groups(three).failed()).await;
    assert_too_old(&failure.unwrap());
    world.kill(three).await;
    assert_too_old(&world.try_start(three).await.unwrap_err());
}

#[tokio::test]
async fn of_a_raise_and_the_join_of_an_old_node_only_one_succeeds() {
    let [one, two, three, four] = NODES;
    let mut world = old_cluster(3).await;
    restart(&mut world, one, NEW).await;
    restart(&mut world, two, NEW).await;
    // The raise waits a second for this node's answer, between reading the members and writing the level.
    world.gate.isolate(three, [one, two]);
    refused(&world, one, &[], &[three]).await;
    install(&mut world, OLD);
    world.add(four).await;
    let groups = world.groups(one).clone();
    let (raised, joined) =
        tokio::join!(groups.raise_level(losing(&[three])), world.try_start(four));
    let after = catalog(&world, one).await;
    match (raised, joined) {
        (Err(RaiseError::Members { older, silent, .. }), Ok(())) => {
            assert_eq!([older, silent].concat(), [four]);
            assert_eq!(after.level, THIRD);
            assert_eq!(after.members[&three].state, MemberState::Active);
        }
        (Ok(_), Err(StartError::Join(_))) => {
            assert!(after.level == FOURTH && !after.members.contains_key(&four));
        }
        both => panic!("{both:?}"),
    }
}

#[tokio::test]
async fn of_two_raises_at_once_only_one_says_that_it_raised() {
    let [one, two, ..] = NODES;
    // Without a catalog both try to create it; with one, both try to replace it.
    for (from, before) in [(FeatureLevel(2), "below 3"), (THIRD, "3")] {
        let mut world = World::unstarted(2, 1).await;
        (world.levels, world.config.feature_level_max) = (NEW, from);
        world.start_all().await;
        world.commit(0, vec![put("a", 9)]).await;
        restart(&mut world, one, NEW).await;
        restart(&mut world, two, NEW).await;
        let (first, second) = tokio::join!(raise(&world, one, &[]), raise(&world, two, &[]));
        let outcomes = BTreeSet::from([first, second]);
        assert_eq!(outcomes, [(FOURTH, false), (FOURTH, true)].into());
        let audited = format!("ada: feature level {before} to feature level 4");
        assert_eq!(raises(&world, one).await, [audited]);
    }
}

#[tokio::test]
async fn a_new_cluster_begins_at_the_highest_level_that_its_founders_allow() {
    let [one, two, ..] = NODES;
    for (other, level) in [(OLD, THIRD), (NEW, FOURTH)] {
        let mut world = World::unstarted(2, 1).await;
        for (node, program) in [(one, NEW), (two, other)] {
            install(&mut world, program);
            world.start(node).await;
        }
        assert_eq!(catalog(&world, one).await.level, level);
    }
}

#[tokio::test]
async fn a_restored_cluster_has_the_level_of_its_catalog_or_of_its_newest_shard() {
    let head = |level: Option<FeatureLevel>| Head {
        lineage: "0".repeat(32),
        shards: 1,
        taken_at_us: 0,
        catalog: level.map(|level| Catalog {
            level,
            ..Catalog::new(ClusterId(1), "weir".to_owned(), [].into(), 1)
        }),
        trail: Vec::new(),
    };
    let node = |program: FeatureLevels, dir: &tempfile::TempDir| {
        let peers = [(NodeId(1), "127.0.0.1:1".to_owned())].into();
        let mut config = Config::founder(dir.path().into(), NodeId(1), peers, 1);
        config.feature_level_max = program.newest();
        let mut host = Host::real();
        host.levels = program;
        (config, host)
    };
    for (saved, rules, restored) in [
        (None, Rules::V1, THIRD),
        (Some(THIRD), Rules::V3, THIRD),
        (Some(FOURTH), Rules::V3, FOURTH),
        // The level was raised while the backup was taken.
        (Some(THIRD), Rules::V4, FOURTH),
    ] {
        let dir = tempfile::tempdir().unwrap();
        let (config, host) = node(NEW, &dir);
        let new = NewCluster::begin(&config, &host, head(saved)).unwrap();
        let state = State::with_rules(rules);
        new.put(ShardId(0), &state).await.unwrap();
        new.finish("restore", BTreeSet::new()).await.unwrap();
        let groups = Groups::start(config, host).await.unwrap();
        assert_eq!(groups.feature_level(), restored, "{saved:?}, {rules}");
        groups.shutdown().await;
    }
    let (config, host) = node(OLD, &tempfile::tempdir().unwrap());
    assert_too_old(&NewCluster::check(&config, &host, &head(Some(FOURTH))).unwrap_err());
}
