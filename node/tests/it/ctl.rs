//! `weir ctl`, as operators use it.

use crate::command::{file, run};
use crate::support::*;
use serde_json::Value;
use std::collections::BTreeSet;
use std::path::Path;
use tokio::time::{Instant, sleep};
use weir_admission::{ShardId, TargetName};
use weir_node::dev::Cluster;
use weir_raft::NodeId;

/// Runs `weir ctl` with the addresses of all nodes.
pub(crate) async fn ctl(cluster: &Cluster, arguments: &[&str]) -> (i32, String, String) {
    let servers = cluster.client_addresses().join(",");
    run(&[&["ctl", "--server", &servers], arguments].concat()).await
}

/// The same with JSON output; the command must succeed.
pub(crate) async fn ctl_json(cluster: &Cluster, arguments: &[&str]) -> Value {
    let (code, stdout, stderr) = ctl(cluster, &[arguments, &["--output", "json"]].concat()).await;
    assert_eq!(code, 0, "{arguments:?}: {stderr}");
    serde_json::from_str(&stdout).unwrap()
}

fn policy(dir: &Path, cap: u64) -> String {
    let text = format!(
        "[[target]]\nname = \"demo/chat\"\n[[target.limit]]\nname = \"rpm\"\ndimension = \"requests\"\n\
         cap = {cap}\nper = \"60s\"\nburst = \"60s\"\ninitial_use = \"empty\"\n\
         [[target.priority]]\nname = \"p1\"\nweight = 2\n[[target.priority]]\nname = \"p2\"\nweight = 1\n"
    );
    file(dir, &format!("{cap}.toml"), &text)
}

fn cap_of(target: &Value) -> u64 {
    target["policy"]["limits"][0]["cap"].as_u64().unwrap()
}

#[tokio::test]
async fn a_file_with_an_unknown_provider_changes_nothing() {
    let cluster = start(1).await;
    let dir = tempfile::tempdir().unwrap();
    let text = "[[target]]\nname = 'first'\nprovider = 'openai'\n[[target]]\nname = 'second'\nprovider = 'opnai'\n";
    let file = file(dir.path(), "typo.toml", text);
    for flag in ["--dry-run", "--yes"] {
        let (code, _, stderr) = ctl(&cluster, &["apply", "-f", &file, flag]).await;
        let is_named =
            stderr.contains(r#""second""#) && stderr.contains(r#"did you mean "openai"?"#);
        assert!(code == 2 && is_named, "{flag}: {code}: {stderr}");
    }
    let (_, targets, _) = ctl(&cluster, &["targets"]).await;
    assert!(!targets.contains("first"), "{targets}");
    cluster.shutdown().await;
}

#[tokio::test]
async fn many_targets_are_applied_together_and_listed_in_the_order_of_their_file() {
    const TARGETS: usize = 150;
    let cluster = start(1).await;
    let names = Vec::from_iter((0..TARGETS).map(|pool| format!("pool{pool}/chat")));
    let policy = "priority = [{ name = 'p', weight = 1 }]\n\
                  limit = [{ dimension = 'requests', cap = 600, per = '60s' }]";
    let texts = names
        .iter()
        .map(|name| format!("[[target]]\nname = '{name}'\n{policy}\n"));
    let dir = tempfile::tempdir().unwrap();
    let file = file(dir.path(), "many.toml", &String::from_iter(texts));

    let applied = ctl_json(&cluster, &["apply", "-f", &file]).await;
    let applied = applied["targets"].as_array().unwrap();
    assert!(applied.iter().all(|it| it["version"] == 1), "{applied:?}");
    assert_eq!(
        Vec::from_iter(applied.iter().map(|it| it["target"].as_str().unwrap())),
        names
    );

    let shards = cluster.shards(NodeId(1)).unwrap();
    let mut trail = shards
        .groups()
        .catalog()
        .trail(u64::MAX, 10 * TARGETS)
        .await
        .unwrap();
    trail.retain(|record| record.audit.what.starts_with("begin target put"));
    assert!(trail.len() >= TARGETS);
    // The records of an entry have the same time.
    trail.dedup_by_key(|record| record.at_us);
    assert!(trail.len() < TARGETS, "each record took an entry");

    let entries = async || {
        let mut status = cluster_service(&cluster, NodeId(1));
        let status = status.status(weir_proto::v1::StatusRequest { local: true });
        let groups = status.await.unwrap().into_inner().nodes.remove(0).groups;
        groups.iter().map(|it| it.last_log_index).sum::<u64>()
    };
    let before = entries().await;
    let again = ctl_json(&cluster, &["apply", "-f", &file]).await;
    assert_eq!(entries().await, before);
    let again = again["targets"].as_array().unwrap();
    let is_unchanged = |it: &&Value| it["version"] == 1 && it["changed"] == false;
    assert_eq!(again.iter().filter(is_unchanged).count(), TARGETS);
}

#[tokio::test]
async fn a_policy_is_applied_as_shown_and_rolled_back() {
    let cluster = start(3).await;
    let dir = tempfile::tempdir().unwrap();
    let (small, large) = (policy(dir.path(), 5), policy(dir.path(), 9));

    let plan = ctl_json(&cluster, &["apply", "-f", &small, "--dry-run"]).await;
    assert_eq!(plan["targets"][0]["version"], 0);
    let (code, ..) = ctl(&cluster, &["target", "demo/chat"]).await;
    assert_eq!(code, 1, "a dry run applies nothing");

    let (code, stdout, stderr) = ctl(&cluster, &["apply", "-f", &small]).await;
    assert_eq!(code, 0, "{stderr}");
    assert!(
        stderr.contains("limit[\"rpm\"].cap") && !stderr.contains("horizon"),
        "{stderr}"
    );
    let (_, plan, _) = ctl(
        &cluster,
        &["apply", "-f", &large, "--dry-run", "--defaults"],
    )
    .await;
    assert!(plan.contains("5 -> 9"), "{plan}");
    assert!(stdout.contains("applied"), "{stdout}");
    let (_, stdout, stderr) = ctl(&cluster, &["apply", "-f", &small]).await;
    assert!(
        stdout.contains("unchanged") && stderr.is_empty(),
        "{stdout}{stderr}"
    );

    let stale = ["apply", "-f", &large, "--expect-version", "7"];
    let (code, stdout, _) = ctl(&cluster, &stale).await;
    assert_eq!(code, 1, "{stdout}");
    for (version, warns) in [("7", true), ("1", false)] {
        let trial = [&stale[..4], &[version, "--dry-run"]].concat();
        let (code, _, stderr) = ctl(&cluster, &trial).await;
        let has_warned = stderr.contains("but the target is at version 1");
        assert_eq!((code, has_warned), (0, warns), "{stderr}");
    }
    let applied = ctl_json(&cluster, &["apply", "-f", &large, "--expect-version", "1"]).await;
    assert_eq!(applied["targets"][0]["version"], 2);
    let change = &applied["targets"][0]["changes"][0];
    assert_eq!((&change["old"], &change["new"]), (&5.into(), &9.into()));

    let answer = ctl_json(&cluster, &["versions", "demo/chat"]).await;
    let versions = answer["versions"].as_array().unwrap();
    let numbers: Vec<_> = versions.iter().map(|one| one["version"].as_u64()).collect();
    assert_eq!(numbers, [Some(2), Some(1)]);
    assert!(versions.iter().all(|one| one["put_by"] == "anonymous"));
    assert_eq!((cap_of(&versions[0]), cap_of(&versions[1])), (9, 5));

    let (code, _, stderr) = ctl(&cluster, &["rollback", "demo/chat", "7"]).await;
    assert_eq!(code, 1);
    assert!(stderr.contains("known versions: 2, 1"), "{stderr}");
    let plan = ctl_json(&cluster, &["rollback", "demo/chat", "1", "--diff"]).await;
    assert_eq!(plan["targets"][0]["changes"][0]["new"], 5);
    let back = ctl_json(&cluster, &["rollback", "demo/chat", "1", "--yes"]).await;
    assert_eq!(back["targets"][0]["version"], 3);
    let target = ctl_json(&cluster, &["target", "demo/chat"]).await;
    assert_eq!((cap_of(&target), &target["version"]), (5, &3.into()));
    cluster.shutdown().await;
}

/// Uses the whole cap, and leaves one call waiting.
async fn fill_and_watch(cluster: &Cluster) {
    let free = ctl_json(cluster, &["explain", "demo/chat"]).await;
    assert_eq!(
        (&free["decision"], &free["limit"]),
        (&"admitted".into(), &Value::Null)
    );
    let watching = ctl_json(cluster, &["watch", "--once", "--interval", "5s", "demo/"]);
    let asking = async {
        let full = [
            "admit",
            "demo/chat",
            "--cost",
            "requests=2",
            "--id",
            "first",
        ];
        assert_eq!(ctl_json(cluster, &full).await["decision"], "admitted");
        let late = [
            "admit",
            "demo/chat",
            "--priority",
            "p1",
            "--id",
            "late",
            "--attempt",
            "8",
        ];
        assert_eq!(ctl_json(cluster, &late).await["decision"], "deferred");
    };
    let (seen, ()) = tokio::join!(watching, asking);
    let seen = &seen["targets"][0];
    assert_eq!(
        (&seen["target"], &seen["leader"]),
        (&"demo/chat".into(), &1.into())
    );
    assert_eq!(seen["limits"][0]["cap"], 2);
}

#[tokio::test]
async fn a_full_target_can_be_explained_watched_and_freed() {
    let cluster = start(1).await;
    let dir = tempfile::tempdir().unwrap();
    let (code, _, stderr) = ctl(&cluster, &["apply", "-f", &policy(dir.path(), 2)]).await;
    assert_eq!(code, 0, "{stderr}");
    fill_and_watch(&cluster).await;

    let explained = ctl_json(&cluster, &["explain", "demo/chat", "--priority", "p2"]).await;
    assert_eq!(
        (&explained["decision"], &explained["limit"]),
        (&"deferred".into(), &"rpm".into())
    );
    assert_eq!(explained["priorities"][0]["ahead"], 1, "{explained}");
    assert_eq!(explained["limits"][0]["used"], 2, "{explained}");
    let own = ["explain", "demo/chat", "--priority", "p1", "--id", "late"];
    let own = ctl_json(&cluster, &own).await;
    assert_eq!(
        (&own["waits"], &own["priorities"][0]["ahead"]),
        (&true.into(), &0.into())
    );
    let (code, _, stderr) = ctl(&cluster, &["explain", "demo/chat", "--id", "late"]).await;
    assert_eq!(code, 2, "its place depends on its priority: {stderr}");
    assert!(stderr.contains("add its --priority (p1, p2)"), "{stderr}");
    let known = &own["known"];
    assert_eq!(
        (&known["attempt"], &known["ask"], &known["holds"]),
        (&"8".into(), &1.into(), &"place".into())
    );
    let first = ["explain", "demo/chat", "--id", "first"];
    let first = ctl_json(&cluster, &first).await;
    assert_eq!(first["known"]["holds"], "grant", "{first}");
    let (code, _, stderr) = ctl(&cluster, &["explain", "demo/chat", "--priority", "p9"]).await;
    assert_eq!(code, 2, "{stderr}");
    assert!(
        stderr.contains("--priority p9: target demo/chat has no such priority; it has p1, p2"),
        "{stderr}"
    );
    let (code, _, stderr) = ctl(&cluster, &["admit", "demo/chat", "--cost", "token=1"]).await;
    assert_eq!(code, 2, "{stderr}");
    assert!(
        stderr.contains("--cost token: target demo/chat has no such dimension; it has requests"),
        "{stderr}"
    );
    let (code, ..) = ctl(&cluster, &["explain", "demo/none", "--priority", "p1"]).await;
    assert_eq!(code, 1);

    let cancel = [
        "cancel",
        "demo/chat",
        "--id",
        "late",
        "--attempt",
        "8",
        "--ask",
        "1",
    ];
    assert_eq!(ctl_json(&cluster, &cancel).await["status"], "place_dropped");
    assert_eq!(ctl_json(&cluster, &cancel).await["status"], "nothing");
    let explained = ctl_json(&cluster, &["explain", "demo/chat", "--priority", "p2"]).await;
    assert_eq!(explained["priorities"][0]["ahead"], 0, "{explained}");
    // Without --attempt it cancels the latest one, whatever it holds.
    let newest = ["cancel", "demo/chat", "--id", "first"];
    let status = ctl_json(&cluster, &newest).await["status"].clone();
    assert_eq!(status, "grant_refunded");
    let (code, _, stderr) = ctl(&cluster, &["cancel", "demo/chat", "--id", "never"]).await;
    assert_eq!(code, 1, "{stderr}");
    assert!(stderr.contains("knows no call \"never\""), "{stderr}");
    cluster.shutdown().await;
}

#[tokio::test]
async fn a_zero_deadline_rejects_a_call_that_would_have_to_wait() {
    let cluster = start(1).await;
    let dir = tempfile::tempdir().unwrap();
    let (code, _, stderr) = ctl(&cluster, &["apply", "-f", &policy(dir.path(), 2)]).await;
    assert_eq!(code, 0, "{stderr}");
    let full = ["admit", "demo/chat", "--cost", "requests=2"];
    assert_eq!(ctl_json(&cluster, &full).await["decision"], "admitted");
    for deadline in ["0s", "1ms"] {
        let late = ["admit", "demo/chat", "--deadline", deadline];
        let (code, stdout, stderr) = ctl(&cluster, &late).await;
        assert_eq!(code, 1, "{deadline}: {stdout}{stderr}");
        assert!(stdout.contains("rejected"), "{deadline}: {stdout}");
    }
    cluster.shutdown().await;
}

/// The shards that a node leads, once all nodes agree on the leaders.
async fn led_by(cluster: &Cluster, node: NodeId) -> BTreeSet<u32> {
    let deadline = Instant::now() + PATIENCE;
    loop {
        let leaders: Option<Vec<NodeId>> = (0..3)
            .map(|shard| cluster.leader_of(ShardId(shard)))
            .collect();
        if let Some(leaders) = leaders {
            return (0..3)
                .zip(leaders)
                .filter(|(_, by)| *by == node)
                .map(|(s, _)| s)
                .collect();
        }
        assert!(Instant::now() < deadline, "no leaders");
        sleep(std::time::Duration::from_millis(10)).await;
    }
}

#[tokio::test]
async fn a_drained_node_leads_no_shard_until_it_is_undrained() {
    let cluster = start_with_target(3).await;
    let node = leader(&cluster);
    let number = node.to_string();
    let (code, _, stderr) = ctl(&cluster, &["drain", &number]).await;
    assert_eq!(code, 0, "{stderr}");
    assert_eq!(led_by(&cluster, node).await, BTreeSet::new());
    let status = ctl_json(&cluster, &["status"]).await;
    let of = |status: &Value, key: &str| {
        let nodes = status["nodes"].as_array().unwrap();
        let of_node = nodes.iter().find(|one| one["node"] == node.0).unwrap();
        of_node[key].clone()
    };
    assert_eq!(of(&status, "drained"), true);

    // A transfer to the drained node is refused, and the shard keeps its leader.
    let target = TargetName::new(TARGET).unwrap();
    let shard = cluster.shards(node).unwrap().shard_of(&target);
    let (code, _, stderr) = ctl(&cluster, &["transfer", &shard.0.to_string(), &number]).await;
    assert_eq!(code, 2, "{stderr}");
    assert!(stderr.contains("is drained or stopping"), "{stderr}");
    let next = leader(&cluster);
    assert_ne!(next, node);
    admission(&cluster, next).admit(ask("job")).await.unwrap();

    let another = next.to_string();
    let (code, _, stderr) = ctl(&cluster, &["drain", &another]).await;
    assert_eq!(code, 1);
    assert!(
        stderr.contains(&format!("node {number} is drained; use --force")),
        "{stderr}"
    );

    let (code, _, stderr) = ctl(&cluster, &["undrain", &number]).await;
    assert_eq!(code, 0, "{stderr}");
    let (code, _, stderr) = ctl(&cluster, &["transfer", &shard.0.to_string(), &number]).await;
    assert_eq!(code, 0, "{stderr}");
    assert!(led_by(&cluster, node).await.contains(&shard.0));
    let status = ctl_json(&cluster, &["status"]).await;
    assert_eq!(of(&status, "drained"), false);
    cluster.shutdown().await;
}

#[tokio::test]
async fn leadership_is_not_moved_by_way_of_a_dead_node() {
    let mut cluster = start(3).await;
    cluster.kill(NodeId(3)).await.unwrap();
    let (code, _, stderr) = ctl(&cluster, &["transfer", "0", "3"]).await;
    assert_eq!(code, 3, "{stderr}");
    let expected = "error: node 3 does not answer; shard 0 keeps its leader\n";
    assert!(stderr.starts_with(expected), "{stderr}");
    for command in ["drain", "undrain"] {
        let (code, _, stderr) = ctl(&cluster, &[command, "3"]).await;
        assert_eq!(code, 3, "{stderr}");
        assert!(stderr.starts_with("error: node 3 at "), "{stderr}");
        assert!(stderr.contains(" cannot be reached\n"), "{stderr}");
    }
    cluster.shutdown().await;
}

#[tokio::test]
async fn admit_waits_for_a_new_leader() {
    let mut cluster = start_with_target(3).await;
    let old = leader(&cluster);
    cluster.kill(old).await.unwrap();
    let call = ["admit", TARGET, "--tenant", "acme", "--priority", "high"];
    let call = [&call[..], &["--cost", "requests=1", "--id", "by-hand"]].concat();
    let (code, stdout, stderr) = ctl(&cluster, &call).await;
    assert_eq!(code, 0, "{stdout}{stderr}");
    assert!(stdout.contains("admitted"), "{stdout}");
    cluster.shutdown().await;
}

#[tokio::test]
async fn a_lost_quorum_is_told_from_a_wrong_port() {
    let mut cluster = start_with_target(3).await;
    let (_, node) = cluster.nodes().next().unwrap();
    for port in [&node.listen.peer, &node.listen.admin] {
        let (code, _, stderr) = run(&["ctl", "--server", port, "admit", TARGET]).await;
        assert_eq!(code, 3, "{stderr}");
        let expected = format!("--server {port} may be a peer or metrics port");
        assert!(stderr.contains(&expected), "{stderr}");
    }
    for node in [2, 3] {
        cluster.kill(NodeId(node)).await.unwrap();
    }
    let (code, _, stderr) = ctl(&cluster, &["admit", TARGET, "--priority", "high"]).await;
    assert_eq!(code, 3, "{stderr}");
    assert!(stderr.contains("\nno answer from nodes 2, 3; "), "{stderr}");
    cluster.shutdown().await;
}

#[tokio::test]
async fn a_single_node_is_not_drained() {
    let cluster = start(1).await;
    let (code, _, stderr) = ctl(&cluster, &["drain", "1"]).await;
    assert_eq!(code, 1);
    assert!(stderr.contains("no other node can lead"), "{stderr}");
    let (code, _, stderr) = ctl(&cluster, &["drain", "9"]).await;
    assert_eq!(code, 2);
    assert!(
        stderr.contains("unknown node 9, the cluster has node 1"),
        "{stderr}"
    );
    let (code, _, stderr) = ctl(&cluster, &["drain", "1", "--force"]).await;
    assert_ne!(code, 0, "{stderr}");
    assert!(stderr.contains("the node is not drained"), "{stderr}");
    assert_eq!(led_by(&cluster, NodeId(1)).await.len(), 3);
    cluster.shutdown().await;
}

#[tokio::test]
async fn completions_and_manual_pages_are_generated() {
    for (shell, part) in [
        ("bash", "complete -F _weir"),
        ("zsh", "#compdef weir"),
        ("fish", "complete -c weir"),
    ] {
        let (code, stdout, _) = run(&["completions", shell]).await;
        assert_eq!(code, 0, "{shell}");
        assert!(
            stdout.contains(part) && stdout.contains("rollback"),
            "{shell}"
        );
    }
    let (code, _, _) = run(&["completions", "tcsh"]).await;
    assert_eq!(code, 2);
    let (code, stdout, _) = run(&["man"]).await;
    assert_eq!(code, 0);
    assert!(
        stdout.contains(".TH weir 1") && stdout.contains("Exit codes"),
        "{stdout}"
    );
    let dir = tempfile::tempdir().unwrap();
    let (code, ..) = run(&["man", "--dir", &dir.path().display().to_string()]).await;
    assert_eq!(code, 0);
    for page in [
        "weir.1",
        "weir-server.1",
        "weir-ctl.1",
        "weir-ctl-explain.1",
    ] {
        assert!(dir.path().join(page).is_file(), "{page}");
    }
}

#[tokio::test]
async fn an_apply_outlasts_a_slow_election_but_not_the_loss_of_the_majority() {
    let mut cluster = weir_kit::Cluster::new(env!("CARGO_BIN_EXE_weir"), 1).unwrap();
    cluster.configure("[raft]\nelection_min_ms = 13000\nelection_max_ms = 16000\n");
    cluster.start().await.unwrap();
    let text = "[[target]]\nname = 'a'\nprovider = 'any'\n";
    let policy = file(cluster.root(), "a.toml", text);
    let servers = cluster.addresses().join(",");
    let apply = async || {
        let begun = Instant::now();
        let (code, _, stderr) = run(&["ctl", "--server", &servers, "apply", "-f", &policy]).await;
        (code, begun.elapsed().as_secs(), stderr)
    };

    let leader = cluster.leader("a").await.unwrap();
    cluster.node(leader).unwrap().pause().unwrap();
    let (code, seconds, stderr) = apply().await;
    assert!(code == 0 && seconds > 10, "{code}, {seconds} s: {stderr}");

    let successor = cluster.leader("a").await.unwrap();
    cluster.take(successor).unwrap().kill().await.unwrap();
    let (code, seconds, stderr) = apply().await;
    assert!(code == 3 && seconds < 30, "{code}, {seconds} s: {stderr}");
}
