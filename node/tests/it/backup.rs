//! `weir ctl backup`, `weir restore` and `weir recover`, as operators use them.

use crate::command::run;
use crate::ctl::{ctl, ctl_json};
use crate::support::*;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use weir_node::dev::{Cluster, ClusterOptions};
use weir_proto::v1 as wire;
use weir_raft::{FeatureLevel, NodeId};

pub(crate) fn within(dir: &Path, name: &str) -> String {
    dir.join(name).to_str().unwrap().to_owned()
}

pub(crate) fn options_in(dir: &Path, name: &str, nodes: usize) -> ClusterOptions {
    ClusterOptions {
        nodes,
        data_dir: Some(dir.join(name)),
        ..options()
    }
}

/// Runs a command that writes node 1 of the cluster `name`, and expects its exit code and a text.
pub(crate) async fn expect(dir: &Path, name: &str, command: &[&str], (code, text): (i32, &str)) {
    let data_dir = within(&dir.join(name), "node-1");
    let (found, stdout, stderr) = run(&[command, &["--data-dir", &data_dir]].concat()).await;
    let said = stdout + &stderr;
    assert!(
        found == code && said.contains(text),
        "{command:?}: {found}\n{said}"
    );
}

pub(crate) async fn start_written(dir: &Path, name: &str) -> Cluster {
    let cluster = Cluster::start(options_in(dir, name, 1)).await.unwrap();
    cluster.ready(PATIENCE).await.unwrap();
    cluster
}

async fn grant(cluster: &Cluster, id: &str) -> wire::Grant {
    let answer = retry(async || {
        admission(cluster, leader_now(cluster).await)
            .admit(ask(id))
            .await
    })
    .await;
    admitted(answer.get_ref()).grant.unwrap()
}

#[tokio::test]
async fn a_restored_cluster_keeps_the_use_and_mistakes_no_later_grant_for_its_own() {
    for level in [FeatureLevel::FIRST, FeatureLevel::NEWEST] {
        let dir = tempfile::tempdir().unwrap();
        let (dir, file) = (dir.path(), within(dir.path(), "weir.backup"));
        let old = Cluster::start_with(options_in(dir, "old", 1), |it| {
            it.membership.feature_level_max = Some(level)
        })
        .await
        .unwrap();
        old.ready(PATIENCE).await.unwrap();
        let client =
            weir_client::Client::new(weir_client::Options::new(old.client_addresses())).unwrap();
        client.put_target(TARGET, policy(), None).await.unwrap();
        let before = grant(&old, "before").await;
        let recorded = used(&old).await;
        let saved = ctl_json(&old, &["backup", &file]).await;
        let metadata = std::fs::metadata(&file).unwrap();
        assert_eq!(saved["bytes"], metadata.len());
        assert_eq!(metadata.permissions().mode() & 0o777, 0o600);
        assert_eq!(ctl(&old, &["backup", &within(dir, "old")]).await.0, 2);
        let after = grant(&old, "after").await;
        old.shutdown().await;

        expect(dir, "old", &["restore", &file], (2, "must be empty")).await;
        expect(
            dir,
            "safe",
            &["restore", &file, "--dry-run"],
            (0, "nothing was written"),
        )
        .await;
        expect(
            dir,
            "safe",
            &["restore", &file],
            (0, "2 limits will begin used up"),
        )
        .await;
        let safe = start_written(dir, "safe").await;
        assert!(
            target(&safe)
                .await
                .limits
                .iter()
                .all(|it| it.used >= it.cap)
        );

        expect(
            dir,
            "new",
            &["restore", &file, "--trust-above", "0s"],
            (0, "can be exceeded"),
        )
        .await;
        let new = start_written(dir, "new").await;
        assert_eq!(used(&new).await, recorded);
        assert_ne!(
            ctl_json(&new, &["status"]).await["cluster_id"],
            saved["cluster_id"]
        );
        assert!(grant(&new, "new").await.index > after.index + u64::from(u32::MAX));
        for (grant, status) in [
            (before, wire::ReleaseStatus::Applied),
            (after, wire::ReleaseStatus::Unknown),
        ] {
            let released = admission(&new, NodeId(1)).release(release(grant)).await;
            assert_eq!(released.unwrap().get_ref().status(), status);
        }
    }
}

#[tokio::test]
async fn recovery_takes_the_newest_copy_and_is_exact_if_a_majority_is_left() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let mut old = start_with(options_in(dir, "old", 3)).await;
    let (lagging, newest) = (follower(&old), leader(&old));
    old.stop(lagging).await.unwrap();
    grant(&old, "missed").await;
    let recorded = used(&old).await;
    let [lagging, newest] = [lagging, newest].map(|node| within(dir, &format!("old/node-{node}")));
    expect(
        dir,
        "new",
        &["recover", &newest, "--yes"],
        (1, "another process"),
    )
    .await;
    old.shutdown().await;

    expect(dir, "new", &["recover", &lagging], (1, "any later grants")).await;
    expect(
        dir,
        "new",
        &["recover", &lagging, "--abandon", "0"],
        (2, "--abandon: shard 0"),
    )
    .await;
    expect(
        dir,
        "new",
        &["recover", &within(dir, "old")],
        (2, "not a data directory"),
    )
    .await;
    expect(
        dir,
        "new",
        &["recover", &newest, &lagging, "--yes"],
        (0, "nothing"),
    )
    .await;
    let recovered = within(dir, "new/node-1");
    expect(
        dir,
        "mixed",
        &["recover", &newest, &recovered],
        (2, "the sources before it"),
    )
    .await;
    assert_eq!(used(&start_written(dir, "new").await).await, recorded);
    // The recovered cluster may have granted more.
    expect(
        dir,
        "again",
        &["recover", &newest, &lagging],
        (1, "will begin used up"),
    )
    .await;
}

#[tokio::test]
async fn a_shard_without_a_survivor_takes_a_backup_or_consent() {
    let dir = tempfile::tempdir().unwrap();
    let (dir, file) = (dir.path(), within(dir.path(), "weir.backup"));
    let mut old = start_with(options_in(dir, "old", 1)).await;
    let edge = old.add(|it| it.membership.edge = true).await.unwrap();
    ctl_json(&old, &["backup", &file]).await;
    old.shutdown().await;

    let recover = [
        "recover",
        &within(dir, &format!("old/node-{edge}")),
        "--yes",
    ];
    let with = |flag, value| [&recover[..], &[flag, value]].concat();
    expect(
        dir,
        "empty",
        &with("--abandon", "0,2"),
        (1, "no copy of shard 1"),
    )
    .await;
    expect(dir, "empty", &with("--abandon", "0,1,2"), (0, "everything")).await;
    expect(dir, "saved", &with("--backup", &file), (0, "backup")).await;
    for (name, code) in [("empty", 1), ("saved", 0)] {
        assert_eq!(
            ctl(&start_written(dir, name).await, &["target", TARGET])
                .await
                .0,
            code
        );
    }
}
