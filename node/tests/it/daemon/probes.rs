//! Probes and metrics while a node starts: alive, not ready, and why.

use super::*;
use crate::ctl::ctl_json;
use crate::support::start;
use weir_raft::NodeId;

async fn assert_is_starting(node: &Machine, step: &str) {
    assert_eq!(
        node.host.get("/livez").await.unwrap(),
        (200, "alive\n".into())
    );
    let (_, metrics) = node.host.get("/metrics").await.unwrap();
    let sample = format!("\nweir_starting{{step=\"{step}\"}} 1\n");
    assert!(metrics.contains(&sample), "{metrics}");
    assert!(metrics.contains("\nweir_build_info{"), "{metrics}");
}

#[tokio::test]
async fn a_node_that_waits_to_join_says_why_and_reloads() {
    let cluster = start(1).await;
    ctl_json(&cluster, &["placement", "set", "--invitation-only", "true"]).await;
    let (_, founder) = cluster.nodes().next().unwrap();
    let peer = &founder.members[&NodeId(1)].peer;
    let mut node = Machine::new();
    node.configure("node.id = 2");
    node.spawn(node.server().args(["--join", &format!(" {peer}, ")]));
    node.reports(503, "not invited").await;
    assert_is_starting(&node, "joining").await;
    node.signal(Signal::HUP);
    node.logs("configuration reloaded", 1).await;

    ctl_json(&cluster, &["member", "add", "2"]).await;
    // No probe is lost when the node takes the port over, and none stays with the start on a kept connection.
    let (client, url) = (
        reqwest::Client::new(),
        format!("http://{}/readyz", node.host.of(Port::Admin)),
    );
    let is_ready = async || {
        let answer = client.get(&url).send().await.unwrap();
        answer.text().await.unwrap() == "ready\n"
    };
    assert!(until(PATIENCE, is_ready).await, "{}", node.log());
    let (_, metrics) = node.host.get("/metrics").await.unwrap();
    assert!(!metrics.contains("weir_starting"), "{metrics}");
    drop(node);
    cluster.shutdown().await;
}

#[tokio::test]
async fn a_node_that_is_blocked_by_its_disk_answers_and_can_be_stopped() {
    let mut node = Machine::new();
    node.configure("node.data_dir = 'blocked'");
    let data_dir = node.dir.path().join("blocked");
    std::fs::create_dir(&data_dir).unwrap();
    // Opening it blocks the node's thread, as a long replay does.
    make_fifo(&data_dir.join("log.mark"));
    node.spawn(&mut node.server());
    node.reports(503, "starting: reading the data").await;
    assert_is_starting(&node, "reading").await;
    node.signal(Signal::HUP);
    node.ends_at(Signal::TERM).await;
    node.logs("stopped before the start was complete", 1).await;
}
