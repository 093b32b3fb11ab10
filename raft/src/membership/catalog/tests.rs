use super::state::{CatalogState, Change};
use super::*;
use crate::DirectoryId;
use crate::limits::{
    ACCESS_BYTES, AUDIT_VALUE_BYTES, CATALOG_BYTES, MEMBERS_MAX, PROFILE_TEXT_BYTES, SHARDS_MAX,
    TRAIL_BYTES,
};
use crate::membership::placement::schedule::{View, finish_removal, schedule};
use crate::storage::disk::RealDisk;
use proptest::prelude::*;

fn founded(nodes: u64, shards: u32) -> Catalog {
    let founder = |node| {
        (
            NodeId(node),
            Member::founder(Profile::at(format!("n{node}:1")), DirectoryId::new(node)),
        )
    };
    Catalog::new(
        ClusterId(7),
        "test".to_owned(),
        (1..=nodes).map(founder).collect(),
        shards,
    )
}

fn join(catalog: &mut Catalog, node: u64, directory: u64) -> Result<(), MemberError> {
    catalog.join(
        NodeId(node),
        DirectoryId::new(directory).unwrap(),
        &Profile::at(format!("n{node}:1")),
    )
}

/// Schedules as the leader does, and completes the moves of the groups that `completes` picks.
fn work(catalog: &mut Catalog, up: &BTreeSet<NodeId>, completes: impl Fn(u32) -> bool) {
    catalog.version += 1;
    catalog.plan().unwrap();
    let led = catalog.placements().map(|(group, _)| group).collect();
    schedule(
        catalog,
        &View {
            up: up.clone(),
            led,
        },
    );
    let moving = catalog
        .placements()
        .filter(|(_, placement)| placement.moving.is_some());
    assert!(moving.count() <= catalog.settings.moves as usize);
    for (group, placement) in catalog.placements_mut() {
        if let Some(moving) = placement.moving.take_if(|_| completes(group.number())) {
            assert!(
                (&moving.to - &placement.voters).is_subset(up),
                "a move to a node that is down"
            );
            placement.voters = moving.to;
        }
    }
    finish_removal(catalog, NodeId(1), &Default::default());
}

proptest! {
    #[test]
    fn whatever_operators_and_nodes_do_only_members_hold_replicas_and_all_moves_end(
        events in proptest::collection::vec((0..6u8, 1..8u64, 1..8u64, any::<u8>()), 0..40),
    ) {
        let mut catalog = founded(3, 6);
        let all: BTreeSet<NodeId> = (1..8).map(NodeId).collect();
        let mut up = all.clone();
        for (directory, (kind, node, other, completed)) in (100..).zip(events) {
            let mut next = catalog.clone();
            let edited = match kind {
                0 | 1 => join(&mut next, node, directory),
                2 => next.invite(NodeId(node)),
                3 => next.remove(NodeId(node)),
                4 => next.replace(NodeId(node), NodeId(other)),
                _ => {
                    up = &up ^ &BTreeSet::from([NodeId(node)]);
                    Ok(())
                }
            };
            if edited.is_ok() {
                catalog = next;
            }
            work(&mut catalog, &up, |group| completed >> group & 1 == 1);
            for node in all.iter().filter(|node| catalog.joined().all(|(member, _)| member != **node)) {
                prop_assert!(catalog.placements().all(|(_, placement)| !placement.involves(*node)));
            }
        }
        (0..12).for_each(|_| work(&mut catalog, &all, |_| true));
        prop_assert!(catalog.is_settled());
        let replicas = catalog.joined().count().min(3);
        prop_assert!(catalog.placements().all(|(_, placement)| placement.voters.len() == replicas));
    }
}

#[test]
fn an_id_gets_another_directory_only_after_all_its_replicas_have_left() {
    let (mut catalog, two) = (founded(3, 2), NodeId(2));
    catalog.settings.invitation_only = true;
    assert_eq!(
        join(&mut catalog, 4, 40),
        Err(MemberError::NotInvited(NodeId(4)))
    );
    assert_eq!(join(&mut catalog, 2, 20), Err(MemberError::Taken(two)));
    catalog.replace(two, two).unwrap();
    let up = [1, 3].map(NodeId).into();
    work(&mut catalog, &up, |group| group > 0);
    assert_eq!(join(&mut catalog, 2, 20), Err(MemberError::Leaving(two)));
    work(&mut catalog, &up, |_| true);
    assert_eq!(join(&mut catalog, 2, 20), Ok(()));
    assert_eq!(
        join(&mut catalog, 2, 20),
        Ok(()),
        "the answer may have been lost"
    );
    assert_eq!(join(&mut catalog, 2, 2), Err(MemberError::Taken(two)));
}

fn change(id: u64, version: Option<u64>, after: &str) -> Change {
    Change {
        id,
        catalog: version.map(|version| {
            Box::new(Catalog {
                version,
                ..founded(1, 1)
            })
        }),
        node: NodeId(1),
        at_us: 0,
        audits: vec![
            Audit::by_node(NodeId(1), id.to_string(), String::new(), after.to_owned()).bounded(),
        ],
    }
}

#[test]
fn a_change_is_applied_once_and_only_on_the_version_that_it_saw() {
    let mut catalog_state = CatalogState::default();
    for (id, version) in [
        (1, Some(1)),
        (2, Some(1)),
        (3, None),
        (3, None),
        (4, Some(3)),
        (5, Some(2)),
    ] {
        catalog_state.apply(change(id, version, ""));
    }
    let trail: Vec<_> = catalog_state
        .page(u64::MAX, 9)
        .into_iter()
        .map(|record| (record.number, record.audit.what))
        .collect();
    assert_eq!(trail, [(3, "5".into()), (2, "3".into()), (1, "1".into())]);
    assert_eq!(catalog_state.version(), 2);
}

#[test]
fn the_trail_keeps_the_newest_20_000_records() {
    let mut catalog_state = CatalogState::default();
    let audit = Audit::by_node(NodeId(1), "it".into(), String::new(), String::new());
    for _record in 0..20_001 {
        catalog_state.record(NodeId(1), 0, audit.clone());
    }
    let oldest = catalog_state.page(3, 10);
    assert_eq!(Vec::from_iter(oldest.iter().map(|it| it.number)), [2]);
}

#[test]
fn a_full_trail_drops_its_oldest_records_and_can_be_stored_and_paged() {
    let (mut catalog_state, long) = (CatalogState::default(), "é".repeat(AUDIT_VALUE_BYTES));
    (1..=600).for_each(|id| catalog_state.apply(change(id, None, &long)));
    let catalog_state: CatalogState =
        codec::decode(&codec::encode(&catalog_state).unwrap()).unwrap();
    let pages = std::iter::successors(Some(catalog_state.page(u64::MAX, 600)), |page| {
        Some(catalog_state.page(page.last()?.number, 600))
    });
    let records: Vec<_> = pages.flatten().collect();
    assert!(
        records
            .iter()
            .zip((1..=600).rev())
            .all(|(record, number)| record.number == number)
    );
    let bytes: usize = records.iter().map(|record| record.audit.bytes()).sum();
    assert!((TRAIL_BYTES - 2 * AUDIT_VALUE_BYTES..=TRAIL_BYTES).contains(&bytes));
}

#[test]
fn the_largest_catalog_fits_its_limit() {
    let (mut catalog, text) = (
        founded(MEMBERS_MAX as u64, SHARDS_MAX),
        "x".repeat(PROFILE_TEXT_BYTES),
    );
    for member in catalog.members.values_mut() {
        let [client, peer, admin, zone, region] = [(); 5].map(|()| text.clone());
        member.profile = Profile {
            client,
            peer,
            admin,
            zone,
            region,
            edge: false,
        };
    }
    for placement in &mut catalog.shards {
        placement.home = Some(Home {
            place: text.clone(),
            pool: text.clone(),
            chosen: Chosen::Policy,
        });
    }
    catalog.access = vec![0; ACCESS_BYTES].into();
    catalog.weights = vec![u32::MAX; SHARDS_MAX as usize];
    assert!(codec::encode(&catalog).unwrap().len() <= CATALOG_BYTES);
}

#[test]
fn a_damaged_copy_is_refused() {
    let (dir, catalog) = (tempfile::tempdir().unwrap(), founded(3, 2));
    CatalogCopy::write(&RealDisk, dir.path(), &catalog).unwrap();
    assert_eq!(
        CatalogCopy::read(&RealDisk, dir.path()).unwrap(),
        Some(catalog)
    );
    let file = dir.path().join("catalog");
    let whole = std::fs::read(&file).unwrap();
    for at in 0..whole.len() {
        let mut flipped = whole.clone();
        flipped[at] ^= 1;
        for damaged in [&flipped, &whole[..at]] {
            std::fs::write(&file, damaged).unwrap();
            assert!(CatalogCopy::read(&RealDisk, dir.path()).is_err(), "{at}");
        }
    }
}

/// An entry in which every field and variant is in use.
fn sample() -> Change {
    let mut catalog = founded(3, 3);
    let profile = Profile {
        client: "c:1".into(),
        peer: "p:1".into(),
        admin: "a:1".into(),
        zone: "z".into(),
        region: "r".into(),
        edge: true,
    };
    catalog
        .join(NodeId(4), DirectoryId::FIRST, &profile)
        .unwrap();
    catalog.replace(NodeId(2), NodeId(2)).unwrap();
    catalog.replace(NodeId(3), NodeId(5)).unwrap();
    catalog.settings = Settings {
        replicas: 5,
        moves: 6,
        move_mib_per_s: 7,
        invitation_only: true,
    };
    catalog.own.vote_fence = VoteFence { term: 8, index: 9 };
    catalog.own.wanted.remove(&NodeId(2));
    catalog.own.moving = Some(Move {
        number: 10,
        to: [NodeId(1)].into(),
        involved: [NodeId(3)].into(),
    });
    for (shard, chosen) in
        catalog
            .shards
            .iter_mut()
            .zip([Chosen::Demand, Chosen::Policy, Chosen::Operator])
    {
        shard.home = Some(Home {
            place: "eu".into(),
            pool: "pool".into(),
            chosen,
        });
    }
    (catalog.access, catalog.restored_at_ms) = ("access".into(), 11);
    catalog.verbatim_targets.insert("e\u{301}".into());
    Change {
        catalog: Some(Box::new(catalog)),
        at_us: 12,
        ..change(13, None, "after")
    }
}

#[test]
fn entries_and_snapshots_of_format_1_keep_their_bytes() {
    let mut catalog_state = CatalogState::default();
    catalog_state.apply(sample());
    let stored = (sample(), catalog_state);
    let frozen = include_bytes!("../../../tests/fixtures/catalog_v1.bin");
    assert_eq!(codec::encode(&stored).unwrap(), frozen);
    assert_eq!(
        codec::decode::<(Change, CatalogState)>(frozen).unwrap(),
        stored
    );
}

#[test]
fn weights_are_stored_where_older_programs_read_past_them() {
    let mut catalog = founded(3, 3);
    catalog.weights = vec![7, 0, u32::MAX];
    let stored = codec::encode(&catalog).unwrap();
    assert_eq!(codec::decode::<Catalog>(&stored).unwrap(), catalog);

    let mut older = founded(3, 3);
    older.own.home = Some(Home {
        place: String::new(),
        pool: "7,0,4294967295".into(),
        chosen: Chosen::Demand,
    });
    assert_eq!(codec::encode(&older).unwrap(), stored);
}

#[test]
fn the_stored_name_of_a_home_at_a_node_never_changes() {
    assert_eq!(node_place(NodeId(7)), "node 7");
}
