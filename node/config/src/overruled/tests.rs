use super::*;
use crate::{Overlay, Purpose};
use weir_raft::catalog::{ClusterId, Member};

/// `cluster.member` with these ids, each on the host of that number.
fn list(ids: &[u64]) -> String {
    let entry =
        |id| format!("{{ id = {id}, client = 'n{id}:1', peer = 'n{id}:2', admin = 'n{id}:3' }}");
    format!("[{}]", Vec::from_iter(ids.iter().map(entry)).join(", "))
}

/// Node 1 of the founders 1 to 3, with these keys on top.
fn stated(keys: &[(&str, &str)]) -> Stated {
    let mut overlay = Overlay::default();
    overlay
        .set("test", "cluster.member", list(&[1, 2, 3]))
        .unwrap();
    for (key, value) in keys {
        overlay.set("test", key, value).unwrap();
    }
    let (config, provenance) = Config::read([overlay], Purpose::Restore).unwrap();
    Stated::new(&config, &provenance)
}

/// A cluster named `east` with 4 shards, whose members are 1, 2 and 4 by now.
fn catalog() -> Catalog {
    let member = |id| {
        let profile = Profile {
            client: format!("n{id}:1"),
            ..Profile::at(format!("n{id}:2"))
        };
        (NodeId(id), Member::founder(profile, None))
    };
    Catalog::new(ClusterId(1), "east".into(), [1, 2, 4].map(member).into(), 4)
}

#[test]
fn each_key_that_the_cluster_overrules_causes_one_warning() {
    let current = list(&[1, 2, 4]);
    let (more, fewer) = (list(&[1, 2, 4, 5]), list(&[1, 2]));
    let moved = current.replace("n2:", "m2:");
    #[rustfmt::skip]
    let cases = [
        ("cluster.name", "'east'", None),
        ("cluster.name", "'weir'", Some("keeps the name \"east\"")),
        ("cluster.shards", "4", None),
        ("cluster.shards", "16", Some("keeps the 4 shards")),
        ("cluster.replicas", "3", None),
        ("cluster.replicas", "5", Some("`weir ctl placement set --replicas 5`")),
        ("cluster.feature_level_max", "2", Some("has feature level 3")),
        ("cluster.member", &current, None),
        ("cluster.member", &more, Some("lists node 5")),
        ("cluster.member", &fewer, Some("lacks node 4")),
        ("cluster.member", &moved, Some("other addresses for node 2")),
        ("node.client", "'localhost:1'", Some("--client-address")),
        ("node.region", "'eu'", None),
    ];
    for (key, value, expected) in cases {
        let stated = stated(&[("cluster.member", &current), (key, value)]);
        let found = stated.overruled("another", FeatureLevel::CATALOG, Some(&catalog()));
        match (&found[..], expected) {
            ([], None) => {}
            ([one], Some(part)) if one.contains(part) => {}
            _ => panic!("{key} = {value}: {found:?}"),
        }
    }
}

#[test]
fn the_list_of_the_founding_may_stay_as_it_is() {
    let stated = stated(&[]);
    let found = stated.overruled(
        &stated.config.lineage(),
        FeatureLevel::CATALOG,
        Some(&catalog()),
    );
    assert_eq!(found, [""; 0]);
}

#[test]
fn keys_that_need_a_catalog_or_yield_to_a_region_are_named() {
    let stated = stated(&[
        ("cluster.replicas", "1"),
        ("node.region", "'eu'"),
        ("raft.heartbeat_ms", "50"),
    ]);
    let found = stated.overruled("", FeatureLevel::FIRST, None).join("\n");
    for part in [
        "cluster.replicas, node.region: below",
        "raft.heartbeat_ms is 50",
    ] {
        assert!(found.contains(part), "{found}");
    }
}
