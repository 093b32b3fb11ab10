//! Administrative requests.

use super::fake::{Fake, NODES, SHARDS, address};
use super::net::Link;
use std::time::Duration;
use weir_client::wire::{self, ExplainRequest, Policy, ReadHistoryRequest};
use weir_client::{Client, Error, Options};

/// One timed out try, and the search for the next leader.
const SOON: Duration = Duration::from_millis(1_500);

#[tokio::test(start_paused = true)]
async fn targets_are_put_read_listed_and_deleted_through_any_seed() {
    let fake = Fake::start();
    let client = Client::new(Options::new([NODES[2]]).connector(fake.net.connector())).unwrap();
    let put = client
        .put_target("a/x", Policy::default(), Some(0))
        .await
        .unwrap();
    assert_eq!((put.version, put.changed), (1, true));
    client
        .put_target("b/y", Policy::default(), None)
        .await
        .unwrap();
    let conflict = client
        .put_target("a/x", Policy::default(), Some(0))
        .await
        .unwrap_err();
    assert!(
        matches!(conflict, Error::Conflict { version: 1, .. }),
        "{conflict:?}"
    );
    assert_eq!(client.get_target("a/x").await.unwrap().version, 1);
    let versions = client.list_versions("a/x").await.unwrap();
    assert_eq!(versions.len(), 1, "{versions:?}");
    let ask = ExplainRequest {
        target: "a/x".into(),
        ..ExplainRequest::default()
    };
    client.explain(ask).await.unwrap();
    let list = client.list_targets().await.unwrap();
    let names: Vec<&str> = list
        .targets
        .iter()
        .map(|target| target.name.as_str())
        .collect();
    assert_eq!(
        (names.as_slice(), list.missing_shards.as_slice()),
        (["a/x", "b/y"].as_slice(), [].as_slice())
    );
    client.delete_target("a/x", None).await.unwrap();
    let unknown = client.get_target("a/x").await.unwrap_err();
    assert_eq!(
        unknown,
        Error::TargetUnknown {
            target: "a/x".into()
        }
    );
    assert!(matches!(
        client.get_target("").await,
        Err(Error::Invalid { .. })
    ));
}

#[tokio::test(start_paused = true)]
async fn a_target_list_names_missing_shards() {
    let fake = Fake::start();
    let client = fake.client();
    client
        .put_target("a/x", Policy::default(), None)
        .await
        .unwrap();
    fake.world().leader = None;
    let list = client.list_targets().await.unwrap();
    assert!(list.targets.is_empty());
    assert_eq!(list.missing_shards, (0..SHARDS).collect::<Vec<_>>());
}

#[tokio::test(start_paused = true)]
async fn a_target_list_follows_a_leader_that_moved() {
    let fake = Fake::start();
    let client = fake.client();
    client
        .put_target("a/x", Policy::default(), None)
        .await
        .unwrap();
    fake.elect(3);
    let list = client.list_targets().await.unwrap();
    assert_eq!((list.targets.len(), list.missing_shards.len()), (1, 0));
}

#[tokio::test(start_paused = true)]
async fn status_and_routes_come_from_any_live_node() {
    let fake = Fake::start();
    fake.net.set(address(1), Link::Dead);
    fake.net.set(address(2), Link::Hung);
    let client = fake.client();
    assert_eq!(client.status().await.unwrap().cluster_id, "fake");
    assert_eq!(client.routes().await.unwrap().nodes.len(), 3);
}

/// Node 1 is cut off and answers at once. The others first wait for it, for longer than a first try lasts.
#[tokio::test(start_paused = true)]
async fn the_status_is_that_of_the_side_with_the_leaders() {
    use weir_client::wire::{GroupRole, GroupStatus, NodeStatus, StatusResponse};
    let view = |nodes: u64, reached: &[u64]| {
        let leader = GroupStatus { role: GroupRole::Leader.into(), ..GroupStatus::default() };
        let node = |node_id| NodeStatus {
            node_id,
            reachable: reached.contains(&node_id),
            groups: Vec::from_iter((node_id == 2 && reached.contains(&2)).then(|| leader.clone())),
            ..NodeStatus::default()
        };
        StatusResponse { nodes: (1..=nodes).map(node).collect(), ..StatusResponse::default() }
    };
    // In the second cluster, the nodes without a vote are the majority.
    for (nodes, cut_off) in [(3, &[1][..]), (5, &[1, 4, 5])] {
        let (fake, right) = (Fake::start(), view(nodes, &[2, 3]));
        let slow = (Duration::from_millis(1_500), right.clone());
        let quick = (Duration::ZERO, view(nodes, cut_off));
        fake.world().views = [(1, quick), (2, slow.clone()), (3, slow)].into();
        assert_eq!(fake.client().status().await.unwrap(), right);
    }
}

/// The other nodes elect a new leader; requests to the hanging one are retried there.
#[tokio::test(start_paused = true)]
async fn a_hanging_leader_delays_an_operator_by_a_second() {
    let fake = Fake::start();
    let client = fake.client();
    let put = client.put_target("a/x", Policy::default(), None).await;
    put.unwrap();
    fake.net.set(address(1), Link::Hung);
    fake.elect(3);
    for _ in 0..2 {
        let started = tokio::time::Instant::now();
        assert_eq!(client.get_target("a/x").await.unwrap().version, 1);
        let list = client.list_targets().await.unwrap();
        assert_eq!((list.targets.len(), list.missing_shards.len()), (1, 0));
        assert!(started.elapsed() < SOON, "{:?}", started.elapsed());
    }
}

#[tokio::test(start_paused = true)]
async fn nodes_that_hang_delay_the_history_by_one_timeout_together() {
    let fake = Fake::start();
    let client = fake.client();
    fake.net.set(address(2), Link::Hung);
    fake.net.set(address(3), Link::Hung);
    let started = tokio::time::Instant::now();
    let request = ReadHistoryRequest::default();
    let history = client.read_history(&request).await.unwrap();
    assert_eq!(history.missing_nodes, [2, 3]);
    assert_eq!(history.points[0].admitted, 1);
    // Finding the nodes may take two short tries before.
    let each = weir_client::limits::ADMIN_TIMEOUT;
    assert!(started.elapsed() < 2 * each, "{:?}", started.elapsed());
}

/// When the short first timeouts fail, the request continues for up to ten seconds.
#[tokio::test(start_paused = true)]
async fn an_operator_request_survives_a_stall_of_seven_seconds() {
    let fake = Fake::start();
    let client = fake.client();
    fake.net.set_all(Link::Hung);
    let started = tokio::time::Instant::now();
    let answer = async {
        tokio::time::sleep(Duration::from_secs(7)).await;
        fake.net.set_all(Link::Up);
    };
    let (status, ()) = tokio::join!(client.status(), answer);
    assert_eq!(status.unwrap().cluster_id, "fake");
    assert!(started.elapsed() < weir_client::limits::RETRY_MAX);
}

#[tokio::test(start_paused = true)]
async fn a_transfer_is_sent_to_the_leader() {
    let fake = Fake::start();
    let client = fake.client();
    client.transfer(1, 2).await.unwrap();
    assert_eq!(fake.world().leader, Some(2));
    assert!(matches!(
        client.transfer(SHARDS, 1).await,
        Err(Error::Invalid { .. })
    ));
}

#[tokio::test(start_paused = true)]
async fn an_unreachable_cluster_is_an_error_within_ten_seconds() {
    let links = [
        (Link::Dead, "cannot connect: "),
        (Link::Hung, "no answer within "),
    ];
    // Pauses are random, and some leave the last try too little time. Then the reason of the one before is given.
    for (link, reason) in links.into_iter().cycle().take(1_000) {
        let fake = Fake::start();
        fake.net.set_all(link);
        let client = fake.client();
        let started = tokio::time::Instant::now();
        let put = client.put_target("a/x", Policy::default(), None);
        let failed = put.await.unwrap_err();
        assert!(started.elapsed() <= weir_client::limits::RETRY_MAX);
        assert!(failed.is_retryable());
        assert_eq!(failed.may_have_happened(), link == Link::Hung, "{failed:?}");
        let message = failed.to_string();
        assert!(message.contains(reason), "{message}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_delete_whose_answer_is_lost_succeeds() {
    let fake = Fake::start();
    let client = fake.client();
    let missing = client.delete_target("a/x", None).await;
    assert!(matches!(missing, Err(Error::TargetUnknown { .. })), "{missing:?}");
    let policy = Policy::default();
    client.put_target("a/x", policy, None).await.unwrap();
    fake.world().lose_answers = 1;
    client.delete_target("a/x", None).await.unwrap();
    assert!(fake.world().targets.is_empty());
}

#[tokio::test(start_paused = true)]
async fn new_keys_are_not_sent_to_nodes_that_would_drop_them() {
    let fake = Fake::start();
    let client = Client::new(Options::new(NODES).connector(fake.net.connector())).unwrap();
    let limit = wire::Limit { name: "rps".into(), dimension: "requests".into(), per_us: 1_000_000, kind: wire::LimitKind::Sliding.into(), enforced_by: wire::EnforcedBy::Provider.into(), ..wire::Limit::default() };
    let mut policy = Policy { limits: vec![limit], priorities: vec![wire::Priority { name: "p1".into(), weight: 1,}], ..Policy::default() };
    client.put_target("a/x", policy.clone(), None).await.unwrap();
    policy.hold_max_us = Some(0);
    let put = client.put_target("a/x", policy, None).await.unwrap_err();
    assert!(put.to_string().ends_with("upgrade node 1, node 2, node 3"));
    assert_eq!(client.resume_target("a/x").await, Err(put));
    assert_eq!(client.get_target("a/x").await.unwrap().version, 1);
}
