//! A cluster is upgraded under load, rolled back, upgraded again, and raised.
//!
//! `.ci/upgrade` names the first release in `$WEIR_OLD_BIN`. Without it, today's program stands in, pinned to level 1.

use crate::rig::{Rig, SHARDS, program, until};
use std::path::PathBuf;
use std::time::Duration;
use weir_admission::Rules;
use weir_chaos::cluster::Cluster;
use weir_node::exit::Exit;

const LEVEL_MAX: &str = "WEIR__CLUSTER__FEATURE_LEVEL_MAX";

#[derive(Clone, Copy)]
enum Version {
    Old,
    Pinned,
    New,
}

/// For nodes that are started from now on.
fn install(cluster: &mut Cluster, version: Version) {
    match (version, old_program()) {
        (Version::Old, Some(old)) => cluster.install(&old),
        (Version::Old, None) | (Version::Pinned, _) => {
            cluster.install(&program());
            cluster.set_variable(LEVEL_MAX, "1");
        }
        (Version::New, _) => cluster.install(&program()),
    }
}

fn old_program() -> Option<PathBuf> {
    std::env::var_os("WEIR_OLD_BIN").map(PathBuf::from)
}

async fn roll(rig: &mut Rig, version: Version) {
    install(&mut rig.cluster, version);
    for id in rig.cluster.ids() {
        rig.stop(id).await;
        rig.cluster.start().await.unwrap();
        rig.wait_until_serving().await;
    }
}

async fn all_have(rig: &Rig, rules: Rules) {
    until(&format!("rules {rules}"), async || {
        let groups = rig.groups().await;
        groups
            .iter()
            .all(|group| group.rules == rules.number())
            .then_some(())
    })
    .await;
}

#[tokio::test]
async fn a_cluster_can_be_rolled_back_until_its_level_is_raised() {
    let mut cluster = Cluster::new(&program(), SHARDS).unwrap();
    install(&mut cluster, Version::Old);
    let mut rig = Rig::start_on(cluster, 100, Duration::from_secs(1)).await;
    let id = rig.client.status().await.unwrap().cluster_id;
    let load = rig.load();
    rig.wait_until_serving().await;
    let begun_us = rig.recorder.now_us();

    roll(&mut rig, Version::Pinned).await;
    rig.client.upgrade(&[]).await.unwrap_err();
    all_have(&rig, Rules::V1).await;
    roll(&mut rig, Version::Old).await;
    roll(&mut rig, Version::New).await;
    all_have(&rig, Rules::V2).await;
    rig.client.upgrade(&[]).await.unwrap();
    all_have(&rig, Rules::NEWEST).await;

    rig.stop(1).await;
    if let Some(old) = old_program() {
        rig.cluster.install(&old);
        rig.cluster.start_node(1).unwrap();
        assert_eq!(rig.exit_code(1).await, Exit::Usage.code());
        rig.cluster.install(&program());
    }
    rig.cluster.start().await.unwrap();
    rig.wait_until_serving().await;

    rig.assert_answered_since(begun_us);
    load.finish().await;
    rig.judge().await;
    assert_eq!(rig.client.status().await.unwrap().cluster_id, id);
}
