use super::*;
use weir_raft::catalog::{ClusterId, Member, Profile};

/// Founders 1 to `count`, each in a zone of its own.
fn founded(count: u64) -> Catalog {
    let founder = |id| {
        let profile = Profile {
            zone: format!("z{id}"),
            ..Profile::at(format!("n{id}:1"))
        };
        (NodeId(id), Member::founder(profile, None))
    };
    Catalog::new(
        ClusterId(1),
        "weir".into(),
        (1..=count).map(founder).collect(),
        6,
    )
}

fn apply(catalog: &mut Catalog, change: &Change, answering: &[u64]) -> Result<Audit, String> {
    let answering = answering.iter().copied().map(NodeId).collect();
    change
        .apply(catalog, &answering, "ada")
        .map_err(|error| error.message)
}

fn remove(node: u64, force: bool) -> Change {
    Change::Remove {
        node: NodeId(node),
        force,
    }
}

fn replace(node: u64, successor: u64) -> Change {
    Change::Replace {
        node: NodeId(node),
        successor: NodeId(successor),
        force: false,
    }
}

fn replicas(count: u32) -> Change {
    Change::Settings(wire::PlacementSettings {
        replicas: Some(count),
        ..Default::default()
    })
}

fn home(pool: &str, place: &str) -> Change {
    Change::Home {
        shard: ShardId(0),
        pool: pool.into(),
        place: place.into(),
    }
}

#[test]
fn what_is_unsafe_or_impossible_is_refused() {
    #[rustfmt::skip]
    let cases: [(u64, &[u64], Change, &str); 9] = [
        (3, &[1, 2], remove(2, false), "would have no quorum on nodes 1, 3: no answer from node 3"),
        (3, &[1], remove(3, false), "has no quorum on nodes 1, 2, 3"),
        (5, &[1, 2, 3], remove(1, false), "no answer from nodes 4, 5"),
        (1, &[1], remove(1, true), "the last one"),
        (3, &[1, 2, 3], replace(3, 3), "node 3 answers"),
        (3, &[1, 2, 3], replace(8, 9), "node 8 is not a member"),
        (3, &[1, 2], replicas(1), "would have no quorum on node 3"),
        (3, &[1, 2, 3], replicas(2), "settings.replicas must be 1, 3 or 5"),
        (1, &[1], home("a", "z2"), r#"takes replicas: ["z1"]"#),
    ];
    for (count, answering, change, expected) in cases {
        let error = apply(&mut founded(count), &change, answering).unwrap_err();
        assert!(error.contains(expected), "{change:?}: {error}");
    }
}

#[test]
fn a_change_is_recorded_and_may_be_repeated() {
    for (change, after) in [
        (Change::Add(NodeId(4)), "node 4 invited"),
        (remove(3, false), "node 3 leaving"),
        (remove(2, true), "node 2 leaving"),
        (replace(3, 3), "node 3 leaving"),
        (replace(3, 4), "node 4 invited to replace 3"),
        (replicas(5), "replicas 5"),
        (home("a", "z2"), "z2"),
    ] {
        let mut catalog = founded(3);
        let audit = apply(&mut catalog, &change, &[1, 2]).unwrap();
        assert!(
            audit.after.contains(after) && !audit.before.contains(after),
            "{audit:?}"
        );
        let once = catalog.clone();
        apply(&mut catalog, &change, &[1, 2]).unwrap();
        assert_eq!(catalog, once, "{change:?}");
    }
}

#[test]
fn what_is_complete_succeeds_without_a_change() {
    for change in [
        Change::Add(NodeId(1)),
        remove(9, false),
        replace(9, 3),
        home("a", ""),
    ] {
        let mut catalog = founded(3);
        apply(&mut catalog, &change, &[1, 2, 3]).unwrap();
        assert_eq!(catalog, founded(3), "{change:?}");
    }
}

#[test]
fn pools_of_one_shard_cannot_have_different_homes() {
    let mut catalog = founded(3);
    let mut leader_after = |pool, place| {
        apply(&mut catalog, &home(pool, place), &[1, 2, 3])
            .map(|_| catalog.shards[0].leader.unwrap().0)
    };
    assert_eq!(leader_after("a", "z2"), Ok(2));
    assert_eq!(leader_after("b", ""), Ok(2));
    assert!(leader_after("b", "z3").unwrap_err().contains("pool \"a\""));
    leader_after("a", "").unwrap();
    assert_eq!(leader_after("b", "z3"), Ok(3));
}

#[test]
fn a_home_in_a_cluster_without_zones_says_how_to_get_some() {
    let mut catalog = founded(3);
    for member in catalog.members.values_mut() {
        member.profile.zone.clear();
    }
    let error = apply(&mut catalog, &home("a", "z1"), &[1, 2, 3]).unwrap_err();
    let advice = "none has one; start the nodes with --zone or --region";
    assert!(error.ends_with(advice), "{error}");
}

#[test]
fn a_home_may_be_a_node_from_level_6_on() {
    let (mut catalog, all) = (founded(5), [1, 2, 3, 4, 5]);
    let error = apply(&mut catalog.clone(), &home("a", "4"), &all).unwrap_err();
    assert!(error.contains("needs feature level 6"), "{error}");

    catalog.level = FeatureLevel::FULL_WINDOWS;
    catalog.settings.replicas = 3;
    // The name of a zone keeps its meaning.
    catalog.members.get_mut(&NodeId(2)).unwrap().profile.zone = "3".into();
    for (place, leader) in [("4", 4), ("5", 5), ("3", 2), ("node 3", 3)] {
        apply(&mut catalog, &home("a", place), &all).unwrap();
        assert_eq!(catalog.shards[0].leader, Some(NodeId(leader)), "{place}");
    }
    let error = apply(&mut catalog.clone(), &home("a", "6"), &all).unwrap_err();
    assert!(error.contains("(nodes 1, 2, 3, 4, 5)"), "{error}");
    // A home holds no node back.
    apply(&mut catalog, &remove(3, false), &all).unwrap();
    assert!(!catalog.shards[0].wanted.contains(&NodeId(3)));
}
