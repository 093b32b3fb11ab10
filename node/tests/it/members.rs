//! Clusters that grow and shrink, as operators see them.

use crate::ctl::{ctl, ctl_json};
use crate::support::*;
use serde_json::json;
use std::collections::BTreeSet;
use weir_client::{Call, Client, Mode, Options, Outcome};
use weir_kit::until;
use weir_node::config::Config;
use weir_node::dev::{Cluster, ClusterError, ClusterOptions};
use weir_raft::{FeatureLevel, NodeId, Timing};

fn in_three_zones(config: &mut Config) {
    config.membership.zone = format!("z{}", config.node.0 % 3);
}

/// Runs `weir ctl`, and expects an exit code and a part of its output.
async fn expect(cluster: &Cluster, command: &str, code: i32, part: &str) {
    let (exit, stdout, stderr) = ctl(cluster, &Vec::from_iter(command.split(' '))).await;
    let output = stdout + &stderr;
    assert!(
        exit == code && output.contains(part),
        "{command}: {exit}\n{output}"
    );
}

async fn get(cluster: &Cluster, node: NodeId, path: &str) -> String {
    let (_, config) = cluster.nodes().find(|(id, _)| *id == node).unwrap();
    let answer = reqwest::get(format!("http://{}/{path}", config.listen.admin)).await;
    answer.unwrap().text().await.unwrap()
}

fn assert_even_and_in_three_zones(all: &weir_client::wire::Membership) {
    for node in 1..=9 {
        let holds = all
            .shards
            .iter()
            .filter(|it| it.voters.contains(&node))
            .count();
        let leads = all
            .shards
            .iter()
            .filter(|it| it.wanted_leader == node)
            .count();
        assert!(
            matches!((holds, leads), (16, 5 | 6)),
            "node {node}: {holds}, {leads}"
        );
    }
    for shard in &all.shards {
        assert_eq!(
            BTreeSet::from_iter(shard.voters.iter().map(|node| node % 3)).len(),
            3
        );
    }
}

#[tokio::test]
async fn nine_nodes_share_48_shards_evenly_and_keep_their_use() {
    let options = ClusterOptions {
        shards: 48,
        // One machine sends the heartbeats of all nine.
        timing: Timing {
            heartbeat_ms: 750,
            ..options().timing
        },
        ..options()
    };
    let mut cluster = Cluster::start_with(options, in_three_zones).await.unwrap();
    cluster.ready(PATIENCE).await.unwrap();
    let patient = Options::new(cluster.client_addresses()).ungated_after(PATIENCE);
    let client = Client::new(patient.mode(Mode::Closed)).unwrap();
    let targets: Vec<String> = (0..48).map(|pool| format!("{pool}/chat")).collect();
    let call = async |target| {
        let call = Call::new(target, "acme", "high").cost("requests", 1);
        let guard = client.admit_wait(&call).await.unwrap();
        guard.settle(Outcome::Ok, [("requests", 1)]).await.unwrap();
    };
    let mut policy = policy();
    policy.limits[0].per_us *= 10;
    for target in &targets {
        client
            .put_target(target, policy.clone(), None)
            .await
            .unwrap();
        call(target).await;
    }
    // Paused, so that each shard moves once.
    expect(&cluster, "placement set --moves 0", 0, "moves are paused").await;
    for _ in 4..=9 {
        cluster.add(in_three_zones).await.unwrap();
    }
    expect(
        &cluster,
        "placement --wait --timeout 1ms",
        1,
        "not complete in time",
    )
    .await;
    expect(
        &cluster,
        "placement set --moves 16 --no-wait",
        0,
        "16 moves",
    )
    .await;
    cluster.settled(3 * PATIENCE).await.unwrap();

    assert_even_and_in_three_zones(&client.members().await.unwrap());
    for target in &targets {
        call(target).await;
    }
    let listed = client.list_targets().await.unwrap().targets;
    assert_eq!(
        Vec::from_iter(listed.iter().map(|it| it.limits[0].used)),
        [2; 48]
    );
    cluster.shutdown().await;
}

#[tokio::test]
async fn an_operator_invites_steers_and_removes_nodes() {
    let mut cluster = start_with_target(1).await;
    expect(&cluster, "member remove 1", 1, "the last one").await;
    expect(
        &cluster,
        "placement set --replicas 2",
        2,
        "--replicas must be 1, 3 or 5",
    )
    .await;
    expect(
        &cluster,
        "placement set --replicas 1 --invitation-only true",
        0,
        "only invited",
    )
    .await;
    expect(&cluster, "member add 2", 0, "--node-id 2 --join 127.0.0.1:").await;
    cluster.add(in_three_zones).await.unwrap();
    expect(
        &cluster,
        "member add 2",
        0,
        "node 2 is active and holds 1 replica",
    )
    .await;

    expect(
        &cluster,
        "placement home demo/chat z2",
        2,
        "pool must end before",
    )
    .await;
    let placed = ctl_json(&cluster, &["placement", "home", "demo", "z2"]).await;
    let shard = target(&cluster).await.shard as usize;
    assert_eq!(placed["shards"][shard]["voters"], json!([2]));
    expect(&cluster, "drain 2", 1, "no other node can lead").await;

    for _ in 0..2 {
        expect(&cluster, "member remove 1", 0, "node 1 is not a member now").await;
    }
    expect(&cluster, "targets", 0, TARGET).await;
    let trail = cluster
        .shards(NodeId(2))
        .unwrap()
        .groups()
        .catalog()
        .trail(u64::MAX, 100);
    let audits = trail
        .await
        .unwrap()
        .into_iter()
        .rev()
        .map(|record| record.audit);
    let done = Vec::from_iter(audits.filter(|it| it.who == "anonymous").map(|it| it.what));
    let expected = [
        "placement set",
        "member add 2",
        "placement home \"demo\"",
        "member remove 1",
    ];
    assert!(done.ends_with(&expected.map(String::from)), "{done:?}");
    cluster.shutdown().await;
}

#[tokio::test]
async fn a_node_without_replicas_is_ready_and_names_the_leaders() {
    let mut cluster = start_with_target(1).await;
    let edge = cluster
        .add(|config| config.membership.edge = true)
        .await
        .unwrap();
    cluster.settled(PATIENCE).await.unwrap();
    let refused = admission(&cluster, edge).admit(ask("a")).await.unwrap_err();
    assert_eq!(error(&refused).leader.unwrap().node_id, 1);
    assert_eq!(get(&cluster, edge, "readyz").await, "ready\n");
    let metrics = get(&cluster, edge, "metrics").await;
    for sample in [
        "weir_replicas 0",
        "weir_members{state=\"active\"} 2",
        "weir_raft_has_leader{shard=\"0\"} 1",
    ] {
        assert!(metrics.contains(sample), "{sample} is not in\n{metrics}");
    }
    assert!(!metrics.contains("weir_raft_term{"));
    let status = ctl_json(&cluster, &["status"]).await;
    assert_eq!(status["nodes"][1]["groups"], json!([]));
    assert_eq!(status["shards"][0]["state"], "ok");
    expect(&cluster, "transfer 0 2", 2, "must be a voter").await;
    expect(&cluster, "drain 2", 0, "leads no shard").await;
    expect(&cluster, "history demo/chat", 0, "").await;

    cluster.remove(edge, PATIENCE).await.unwrap();
    expect(&cluster, "status", 0, "1 node,").await;
    cluster.shutdown().await;
}

#[tokio::test]
async fn waiting_for_the_placement_includes_its_leaders() {
    let mut cluster = start_with_target(3).await;
    cluster.settled(PATIENCE).await.unwrap();
    let stopped = [NodeId(1), NodeId(2)];
    for node in stopped {
        cluster.kill(node).await.unwrap();
    }
    let is_leaderless = async || {
        let (_, stdout, _) = ctl(&cluster, &["placement"]).await;
        stdout.contains("no leader")
    };
    assert!(until(PATIENCE, is_leaderless).await);
    expect(&cluster, "placement --wait --timeout 1s", 1, " missing").await;
    for node in stopped {
        cluster.restart(node).await.unwrap();
    }
    expect(&cluster, "placement --wait --timeout 30s", 0, "in place").await;
    cluster.shutdown().await;
}

/// A node that was founded at feature level 2, and allows no more.
pub(crate) async fn without_catalog() -> Cluster {
    let hold = |config: &mut Config| {
        config.membership.feature_level_max = Some(FeatureLevel::REPLY_WINDOWS)
    };
    let cluster = Cluster::start_with(
        ClusterOptions {
            nodes: 1,
            ..options()
        },
        hold,
    )
    .await
    .unwrap();
    cluster.ready(PATIENCE).await.unwrap();
    cluster
}

/// Restarts the node of [`without_catalog`], allowing every level.
pub(crate) async fn allow_upgrade(cluster: &mut Cluster) -> Result<(), ClusterError> {
    cluster.stop(NodeId(1)).await?;
    cluster
        .restart_with(NodeId(1), |config| {
            config.membership.feature_level_max = None
        })
        .await?;
    cluster.ready(PATIENCE).await
}

#[tokio::test]
async fn members_change_only_after_an_upgrade() {
    let mut cluster = without_catalog().await;
    expect(&cluster, "member list", 0, "3 of 3 shards in place").await;
    expect(&cluster, "upgrade", 1, "node 1").await;
    allow_upgrade(&mut cluster).await.unwrap();
    let raises = format!("`weir ctl upgrade` raises it to {}", FeatureLevel::NEWEST);
    expect(&cluster, "status", 0, &raises).await;
    expect(&cluster, "member add 2", 2, "`weir ctl upgrade`").await;
    let client = Client::new(Options::new(cluster.client_addresses())).unwrap();
    let mut with_home = policy();
    with_home.home = Some("eu".into());
    let refused = client
        .put_target(TARGET, with_home, None)
        .await
        .unwrap_err();
    assert!(
        refused.to_string().contains("`weir ctl upgrade`"),
        "{refused}"
    );
    let newest = format!("feature level {}", FeatureLevel::NEWEST);
    for _ in 0..2 {
        expect(&cluster, "upgrade", 0, &newest).await;
    }
    expect(&cluster, "member add 2", 0, "is invited").await;
    cluster.shutdown().await;
}
