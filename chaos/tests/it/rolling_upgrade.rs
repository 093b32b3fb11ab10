//! A cluster of an earlier release is upgraded under load, rolled back, upgraded again, and raised.
//!
//! `.ci/upgrade` names each release in `$WEIR_OLD_BIN`, and the feature level at which that founds its cluster decides
//! the steps. Without the variable, today's program stands in for the first release, pinned to level 1.

use crate::rig::{Billing, Rig, SHARDS, old_program, program, until};
use std::time::Duration;
use weir_admission::Rules;
use weir_kit::Cluster;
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
        (Version::Old, Some(old)) => cluster.install(old),
        (Version::Old, None) | (Version::Pinned, _) => {
            cluster.install(program());
            cluster.set_variable(LEVEL_MAX, "1");
        }
        (Version::New, _) => cluster.install(program()),
    }
}

async fn restart(rig: &mut Rig, id: u64) {
    rig.stop(id).await;
    rig.cluster.start().await.unwrap();
    rig.wait_until_serving().await;
}

async fn roll(rig: &mut Rig, version: Version) {
    install(&mut rig.cluster, version);
    for id in rig.cluster.ids() {
        restart(rig, id).await;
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

/// Level 2 comes by itself once all nodes allow it, so only pinned nodes can go back.
async fn from_level_1(rig: &mut Rig) {
    roll(rig, Version::Pinned).await;
    rig.client.upgrade(&[]).await.unwrap_err();
    all_have(rig, Rules::V1).await;
    roll(rig, Version::Old).await;
    roll(rig, Version::New).await;
    all_have(rig, Rules::V2).await;
}

/// Raises the level from that of `founded`. The old program then refuses a node's directory, and leaves it to the new
/// one. If there is no higher level, the old program still serves.
async fn raise(rig: &mut Rig, founded: Rules) {
    rig.client.upgrade(&[]).await.unwrap();
    all_have(rig, Rules::NEWEST).await;

    if let Some(old) = old_program() {
        rig.cluster.install(old);
        if founded == Rules::NEWEST {
            restart(rig, 1).await;
        } else {
            rig.stop(1).await;
            rig.cluster.start_node(1).unwrap();
            assert_eq!(rig.exit_code(1).await, Exit::Usage.code());
            rig.cluster.install(program());
            rig.cluster.start().await.unwrap();
        }
    }
    rig.cluster.install(program());
    restart(rig, 1).await;
}

/// Restarts a node during priced calls. A grant that the node gave under one program is released there under the other.
async fn restart_with_billing(rig: &mut Rig, id: u64, billing: &mut Billing) {
    let grant = billing.admit(id).await;
    billing.change_terms().await;
    billing.call_during(restart(rig, id)).await;
    billing.release(id, grant).await;
    billing.assert_accounts().await;
    billing.assert_spend().await;
}

/// No level above 2 comes by itself, so the way back stays open. Each mix of programs changes the catalog and the
/// accounts, and every later mix has to know of those changes.
async fn from_later_level(rig: &mut Rig, founded: Rules, mut billing: Option<&mut Billing>) {
    let mut principals = Vec::new();
    for version in [Version::New, Version::Old, Version::New] {
        install(&mut rig.cluster, version);
        for id in rig.cluster.ids() {
            match &mut billing {
                Some(billing) => restart_with_billing(rig, id, billing).await,
                None => restart(rig, id).await,
            }
            let name = format!("added-{}", principals.len());
            let token = rig.add_principal(&name).await;
            principals.push((name, token));
            rig.assert_admits_only(&principals).await;
        }
        all_have(rig, founded).await;
    }
}

#[tokio::test]
async fn a_cluster_can_be_rolled_back_until_its_level_is_raised() {
    let mut cluster = Cluster::new(program(), SHARDS).unwrap();
    install(&mut cluster, Version::Old);
    let mut rig = Rig::start_on(cluster, 100, Duration::from_secs(1)).await;
    let id = rig.client.status().await.unwrap().cluster_id;
    let founded = rig.rules().await;
    if founded >= Rules::V3 {
        rig.enable_access_control().await;
    }
    let mut billing = Billing::start_if_supported(&rig).await;
    let load = rig.load();
    rig.wait_until_serving().await;
    let begun_us = rig.recorder.now_us();

    if founded == Rules::V1 {
        from_level_1(&mut rig).await;
    } else {
        from_later_level(&mut rig, founded, billing.as_mut()).await;
    }
    raise(&mut rig, founded).await;
    if let Some(billing) = &mut billing {
        billing.finish().await;
        billing.assert_spend().await;
    }

    rig.assert_answered_since(begun_us);
    load.finish().await;
    rig.judge().await;
    assert_eq!(rig.client.status().await.unwrap().cluster_id, id);
}
