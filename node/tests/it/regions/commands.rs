//! `weir ctl` finds its way as a worker does.

use super::*;
use crate::command::run;
use futures::future::join_all;
use tokio::net::TcpListener;
use weir_admission::ShardId;
use weir_node::config::Config;
use weir_proto::region::branch_rank;

fn address(cluster: &Cluster, node: NodeId) -> String {
    let (_, config) = cluster.nodes().find(|(id, _)| *id == node).unwrap();
    config.listen.client.clone()
}

/// Kills a node. While the listener is kept, its client port takes connections and never answers, as if it were frozen.
async fn freeze(cluster: &mut Cluster, node: NodeId) -> TcpListener {
    cluster.kill(node).await.unwrap();
    TcpListener::bind(address(cluster, node)).await.unwrap()
}

/// The output of a command that has to succeed.
async fn ctl(servers: &str, line: &str) -> String {
    let mut words = vec!["ctl", "--server", servers];
    words.extend(line.split_whitespace());
    let (code, stdout, stderr) = run(&words).await;
    assert_eq!(code, 0, "{line}: {stderr}");
    stdout
}

#[tokio::test]
async fn admit_goes_to_the_next_node_of_the_region_and_then_home() {
    let mut fleet = Fleet::start(1, policy()).await;
    let edge = |config: &mut Config| {
        config.membership.region = "eu".into();
        config.membership.edge = true;
    };
    let mut edges = [fleet.edge, fleet.cluster.add(edge).await.unwrap()];
    edges.sort_by_key(|node| branch_rank(node.0, ShardId(0)));
    let [second, first] = edges;
    let home = address(&fleet.cluster, NodeId(1));
    let admit = async || ctl(&home, "admit demo/chat --region eu --priority high -q").await;

    let _frozen = freeze(&mut fleet.cluster, first).await;
    admit().await;
    let (_, _, metrics) = crate::observe::http(&fleet.cluster, second, "/metrics").await;
    assert!(metrics.contains("\nweir_starts_total{"), "{metrics}");
    fleet.await_use([1, 0]).await;
    fleet.cluster.kill(second).await.unwrap();
    admit().await;
    assert_eq!(fleet.used().await, [2, 0]);

    let numbered = "admit demo/chat --region eu --ask 7 --dry-run --output json";
    let answer: serde_json::Value = serde_json::from_str(&ctl(&home, numbered).await).unwrap();
    // A try that is repeated takes the next number.
    let number = answer["ask"].as_u64().unwrap();
    assert!((7..100).contains(&number), "{answer}");

    let mistyped = ["ctl", "--server", &home, "admit", TARGET, "--region", "ue"];
    let (code, _, stderr) = run(&mistyped).await;
    assert_eq!(code, 2, "{stderr}");
    assert!(stderr.contains("the cluster has eu, us"), "{stderr}");
}

#[tokio::test]
async fn commands_outlast_a_leader_that_has_just_frozen() {
    let mut fleet = Fleet::start(3, policy()).await;
    let edge = address(&fleet.cluster, fleet.edge);
    let grant = ctl(&edge, "admit demo/chat -q").await;
    ctl(&edge, "admit demo/chat --id cancelled --attempt 1").await;

    let leader = leader_now(&fleet.cluster).await;
    let _frozen = freeze(&mut fleet.cluster, leader).await;
    let servers = format!("{},{edge}", address(&fleet.cluster, leader));
    let lines = [
        "admit demo/chat --priority high",
        &format!("release demo/chat {grant}"),
        "cancel demo/chat --id cancelled --attempt 1",
        "explain demo/chat",
        "target demo/chat",
        "versions demo/chat",
        "resume demo/chat",
        "member list",
        "placement",
        "audit",
        "access show",
    ];
    join_all(lines.iter().map(|line| ctl(&servers, line))).await;
    assert_eq!(fleet.used().await, [2, 0]);
}
