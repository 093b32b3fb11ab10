use super::*;
use crate::limits::{PENALTY_BROKEN, PENALTY_TIMEOUT};
use std::time::Duration;
use weir_proto::v1::{NodeAddress, ShardRoute};

const SHARD: ShardId = ShardId(0);

fn answer(cluster: &str, nodes: &[(u64, &str)], routes: &[(u32, u64, u64)]) -> RoutesResponse {
    RoutesResponse {
        feature_level: 0,
        cluster_id: cluster.into(),
        drawn_id: String::new(),
        restored_at_ms: 0,
        shards: 4,
        nodes: nodes
            .iter()
            .map(|(node_id, address)| NodeAddress {
                node_id: *node_id,
                address: (*address).into(),
                ..NodeAddress::default()
            })
            .collect(),
        routes: routes
            .iter()
            .map(|(shard, leader, term)| ShardRoute {
                shard: *shard,
                leader: *leader,
                term: *term,
            })
            .collect(),
    }
}

const NODES: [(u64, &str); 3] = [(1, "a:1"), (2, "b:1"), (3, "c:1")];

fn routes() -> Routes {
    let mut routes = Routes::new(&["seed:1".to_owned(), "seed:2".to_owned()]).unwrap();
    routes
        .learn(&answer("x", &NODES, &[(0, 1, 5), (1, 2, 5)]))
        .unwrap();
    routes
}

fn address(text: &str) -> Address {
    Arc::from(text)
}

/// One event, and the node it is about.
enum Event {
    NotLeader(&'static str, Option<&'static str>),
    Missing(&'static str),
    Broken(&'static str),
    Answered(&'static str),
    Wait(Duration),
    Learn(&'static [(u32, u64, u64)]),
}
use Event::{Answered, Broken, Learn, Missing, NotLeader, Wait};

/// Applies events and checks which node is asked for shard 0 after each.
fn check(claim: &str, steps: &[(Event, &str)]) {
    let mut routes = routes();
    let mut now = Instant::now();
    for (step, (event, expected)) in steps.iter().enumerate() {
        match event {
            NotLeader(from, hint) => {
                let hint = hint.map(address);
                let followed = routes.not_leader(SHARD, &address(from), hint.as_ref(), now);
                let named = hint.is_some_and(|hint| &*hint == *expected);
                assert_eq!(
                    followed, named,
                    "{claim}: step {step}: the hint is followed"
                );
            }
            Missing(from) => routes.unanswered(Some(SHARD), &address(from), PENALTY_TIMEOUT, now),
            Broken(from) => {
                routes.unanswered(Some(SHARD), &address(from), PENALTY_BROKEN, now);
            }
            Answered(from) => routes.answered(&address(from)),
            Wait(time) => now += *time,
            Learn(leaders) => routes.learn(&answer("x", &NODES, leaders)).unwrap(),
        }
        assert_eq!(
            &*routes.node_for(Some(SHARD)),
            *expected,
            "{claim}: step {step}"
        );
    }
}

#[tokio::test]
async fn guesses_follow_hints() {
    check(
        "a hint is followed",
        &[(NotLeader("a:1", Some("c:1")), "c:1")],
    );
    check(
        "a node's hint to itself is ignored",
        &[(NotLeader("a:1", Some("a:1")), "b:1")],
    );
    check(
        "a hint may name an unknown node",
        &[(NotLeader("a:1", Some("d:1")), "d:1")],
    );
    check(
        "without a hint all nodes are tried in turn",
        &[
            (NotLeader("a:1", None), "b:1"),
            (NotLeader("b:1", None), "c:1"),
            (NotLeader("c:1", None), "a:1"),
        ],
    );
    check(
        "a late answer does not move a guess that has changed",
        &[
            (NotLeader("a:1", Some("b:1")), "b:1"),
            (NotLeader("a:1", Some("c:1")), "b:1"),
        ],
    );
}

#[tokio::test]
async fn unresponsive_nodes_are_tried_last() {
    check(
        "one timeout does not stop hints to a node",
        &[
            (Missing("a:1"), "b:1"),
            (NotLeader("b:1", Some("a:1")), "a:1"),
        ],
    );
    check(
        "two timeouts in a row stop them for a while",
        &[
            (Missing("a:1"), "b:1"),
            (NotLeader("b:1", Some("a:1")), "a:1"),
            (Missing("a:1"), "b:1"),
            (NotLeader("b:1", Some("a:1")), "c:1"),
            (NotLeader("c:1", Some("a:1")), "b:1"),
            (Wait(SUSPECT_FOR), "b:1"),
            (NotLeader("b:1", Some("a:1")), "a:1"),
        ],
    );
    check(
        "it takes more broken connections than timeouts",
        &[
            (Broken("a:1"), "b:1"),
            (NotLeader("b:1", Some("a:1")), "a:1"),
            (Broken("a:1"), "b:1"),
            (NotLeader("b:1", Some("a:1")), "a:1"),
            (Broken("a:1"), "b:1"),
            (NotLeader("b:1", Some("a:1")), "a:1"),
            (Broken("a:1"), "b:1"),
            (NotLeader("b:1", Some("a:1")), "c:1"),
        ],
    );
    check(
        "an answer clears the penalty",
        &[
            (Missing("a:1"), "b:1"),
            (Missing("a:1"), "b:1"),
            (Answered("a:1"), "b:1"),
            (NotLeader("b:1", Some("a:1")), "a:1"),
        ],
    );
    check(
        "when all members are silent the seeds are tried, then the members again",
        &[
            (Missing("a:1"), "b:1"),
            (Missing("b:1"), "c:1"),
            (Missing("c:1"), "seed:1"),
            (Missing("seed:1"), "seed:2"),
            (Missing("seed:2"), "a:1"),
        ],
    );
}

#[tokio::test]
async fn guesses_follow_newer_routes_only() {
    check(
        "routes of a newer term win",
        &[(Learn(&[(0, 3, 6)]), "c:1")],
    );
    check(
        "routes of the same or an older term do not",
        &[(Learn(&[(0, 3, 5)]), "a:1")],
    );
    check(
        "a search is not undone by old routes",
        &[
            (Missing("a:1"), "b:1"),
            (Learn(&[(0, 1, 5)]), "b:1"),
            (Learn(&[(0, 3, 6)]), "c:1"),
        ],
    );
    check(
        "an unknown leader is ignored",
        &[(Learn(&[(0, 9, 9)]), "a:1")],
    );
    check(
        "a missing leader is ignored",
        &[(Learn(&[(0, 0, 9)]), "a:1")],
    );
}

#[tokio::test]
async fn seeds_are_tried_in_turn_until_one_answers() {
    let seeds: Vec<String> = (1..=3).map(|n| format!("seed:{n}")).collect();
    let mut routes = Routes::new(&seeds).unwrap();
    let now = Instant::now();
    let target = TargetName::new("t").unwrap();
    assert_eq!(routes.shard_of(&target), None);
    for expected in ["seed:1", "seed:2", "seed:3", "seed:1"] {
        let node = routes.node_for(None);
        assert_eq!(&*node, expected);
        routes.unanswered(None, &node, PENALTY_BROKEN, now);
    }
    routes.learn(&answer("x", &NODES, &[(0, 1, 1)])).unwrap();
    assert!(routes.shard_of(&target).is_some());
    assert_eq!(routes.shards(), Some(4));
}

#[test]
fn inconsistent_routes_are_rejected() {
    let mut routes = routes();
    let other = routes.learn(&answer("y", &NODES, &[]));
    assert!(
        matches!(other, Err(RoutesError::OtherCluster { .. })),
        "{other:?}"
    );
    let mut more = answer("x", &NODES, &[]);
    more.shards = 5;
    assert_eq!(
        routes.learn(&more),
        Err(RoutesError::ShardsChanged { from: 4, to: 5 })
    );
    for shards in [0, SHARDS_MAX + 1] {
        more.shards = shards;
        assert_eq!(routes.learn(&more), Err(RoutesError::Shards { shards }));
    }
    assert_eq!(
        routes.learn(&answer("x", &[], &[])),
        Err(RoutesError::NoNodes)
    );
    assert_eq!(
        &*routes.node_for(Some(SHARD)),
        "a:1",
        "the old routes are kept"
    );
}

#[test]
fn guesses_are_limited_to_members() {
    let mut routes = routes();
    routes
        .learn(&answer("x", &[(2, "b:1"), (3, "c:9")], &[]))
        .unwrap();
    assert_ne!(&*routes.node_for(Some(SHARD)), "a:1");
}

#[test]
fn routes_need_a_seed() {
    assert!(Routes::new(&[]).is_none());
}

#[test]
fn a_leader_that_is_no_known_member_is_asked_for_the_routes() {
    let mut routes = routes();
    for (from, to, asked) in [("a:1", "b:1", "seed:1"), ("b:1", "new:1", "new:1")] {
        let hint = address(to);
        assert!(routes.not_leader(SHARD, &address(from), Some(&hint), Instant::now()));
        assert_eq!(routes.node_for(None), address(asked));
    }
}

#[test]
fn a_cluster_with_a_new_id_is_followed_only_if_it_took_the_place_of_the_old_one() {
    for (what, founding, nodes, restored_at_ms, followed) in [
        ("founded anew", "x", &NODES[..], 0, true),
        ("at most of the addresses", "x", &NODES[1..], 0, true),
        ("restored", "x", &NODES[2..], 1, true),
        ("alone at one address", "x", &NODES[2..], 0, false),
        ("restored from another cluster", "y", &NODES[2..], 1, false),
    ] {
        let mut routes = routes();
        let new = RoutesResponse {
            drawn_id: "new".into(),
            restored_at_ms,
            ..answer(founding, nodes, &[(0, 3, 1)])
        };
        assert_eq!(routes.learn(&new).is_ok(), followed, "{what}");
        assert_eq!(&*routes.node_for(Some(SHARD)) == "c:1", followed, "{what}");
    }
}

#[test]
fn only_a_cluster_with_another_drawn_id_lowers_the_feature_level() {
    let at = |feature_level, drawn_id: &str, leader| RoutesResponse {
        feature_level,
        drawn_id: drawn_id.into(),
        ..answer("x", &NODES, &[(0, leader, 6)])
    };
    for (what, next, level) in [
        ("a node that lags", at(4, "drawn", 2), 5),
        ("an empty node", at(1, "x", 0), 5),
        ("a node that is joining", at(1, "x", 2), 5),
        ("a cluster that was founded anew", at(4, "new", 2), 4),
    ] {
        let mut routes = routes();
        routes.learn(&at(5, "drawn", 2)).unwrap();
        routes.learn(&next).unwrap();
        assert_eq!(routes.feature_level(), level, "{what}");
        assert_eq!(&*routes.node_for(Some(SHARD)), "b:1", "{what}");
    }
}
