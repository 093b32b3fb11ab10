//! A data directory belongs to one node of one cluster.

use crate::rig::{Rig, TARGET, exclusive, probe, program, until};
use std::collections::BTreeMap;
use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::time::Duration;
use tokio::process::Command;
use tokio::time::{Instant, sleep};
use weir_client::{Answer, Call, Client, Mode, Options, Outcome};
use weir_kit::{Cluster, Process, Program, tail};

const EXIT_MAX: Duration = Duration::from_secs(10);
/// Exit code for an invalid configuration.
const EXIT_USAGE: i32 = 2;
/// Exit code for a valid configuration that cannot be used.
const EXIT_FAILED: i32 = 1;
/// All nodes know each other within this after the first start.
const MET_MAX: Duration = Duration::from_secs(10);
/// Much longer than an election takes.
const NO_QUORUM_FOR: Duration = Duration::from_secs(5);

/// Every file below a directory, with its bytes.
fn contents(directory: &Path) -> BTreeMap<String, Vec<u8>> {
    let mut found = BTreeMap::new();
    let mut ahead = vec![directory.to_owned()];
    while let Some(next) = ahead.pop() {
        for entry in std::fs::read_dir(next).unwrap() {
            let path = entry.unwrap().path();
            if path.is_dir() {
                ahead.push(path);
            } else {
                found.insert(path.display().to_string(), std::fs::read(&path).unwrap());
            }
        }
    }
    found
}

/// A stopped cluster whose nodes have data.
async fn founded() -> Cluster {
    let mut cluster = Cluster::new(program(), 2).unwrap();
    cluster.start().await.unwrap();
    for id in cluster.ids() {
        let ended = cluster.take(id).unwrap().terminate(EXIT_MAX).await.unwrap();
        assert!(ended.success(), "{ended}");
    }
    cluster
}

/// Starts node 1 with other settings and expects it to refuse its directory and leave it unchanged.
async fn refused(cluster: &Cluster, variables: &[(&str, &str)], says: &[&str]) {
    let mut server = cluster.command(1, "").unwrap();
    server.envs(variables.iter().copied());
    refuses(cluster, server, (EXIT_USAGE, says)).await;
}

/// Expects node 1 to refuse its directory and leave it unchanged.
async fn refuses(cluster: &Cluster, mut server: Command, (code, says): (i32, &[&str])) {
    let before = contents(&cluster.data(1));
    assert!(!before.is_empty());
    let mut node = Process::start(&mut server, &cluster.log(1)).unwrap();
    let (ended, said) = (node.exit(EXIT_MAX).await.unwrap(), node.output());
    assert_eq!(ended.code(), Some(code), "{said}");
    for part in says {
        assert!(said.contains(part), "{part:?} is missing in:\n{said}");
    }
    let after = contents(&cluster.data(1));
    assert_eq!(
        before.keys().collect::<Vec<_>>(),
        after.keys().collect::<Vec<_>>()
    );
    assert!(before == after, "a file's bytes changed");
}

#[tokio::test]
async fn foreign_and_damaged_directories_are_refused_unchanged() {
    let _exclusive = exclusive().await;
    let mut cluster = founded().await;
    let directory = cluster.data(1).display().to_string();
    refused(
        &cluster,
        &[("WEIR__NODE__ID", "2")],
        &[&directory, "of node 1, expected 2"],
    )
    .await;
    refused(
        &cluster,
        &[("WEIR__CLUSTER__NAME", "another")],
        &[&directory, "of cluster "],
    )
    .await;
    refused(
        &cluster,
        &[("WEIR__CLUSTER__SHARDS", "3")],
        &[&directory, "of cluster "],
    )
    .await;
    for damaged in ["identity", "met", "log.mark"] {
        let file = cluster.data(1).join(damaged);
        let whole = std::fs::read(&file).unwrap();
        std::fs::write(&file, &whole[..3]).unwrap();
        refused(&cluster, &[], &[damaged]).await;
        std::fs::write(&file, whole).unwrap();
    }
    cluster.start().await.unwrap();
}

fn set_mode(path: &Path, mode: u32) {
    std::fs::set_permissions(path, Permissions::from_mode(mode)).unwrap();
}

#[tokio::test]
async fn a_start_without_write_permission_changes_nothing() {
    let _exclusive = exclusive().await;
    let mut cluster = founded().await;
    let directory = cluster.data(1);
    cluster.install(Program::from(program()).unprivileged());
    let server = cluster.command(1, "").unwrap();
    cluster.install(program());
    let name = directory.display().to_string();
    set_mode(&directory, 0o500);
    set_mode(&directory.join("lock"), 0o400);
    let says = [&name[..], "Permission denied"];
    refuses(&cluster, server, (EXIT_FAILED, &says)).await;
    set_mode(&directory, 0o700);
    set_mode(&directory.join("lock"), 0o600);
    cluster.start().await.unwrap();
    cluster.wait_until_whole().await.unwrap();
}

/// Two of three founders start without their volumes, and the one that has the data comes later.
async fn empty_founders_wait_for_the_third(feature_level_max: &str) {
    let _exclusive = exclusive().await;
    let mut cluster = Cluster::new(program(), 2).unwrap();
    cluster.set_variable("WEIR__CLUSTER__FEATURE_LEVEL_MAX", feature_level_max);
    cluster.start().await.unwrap();
    let cluster_id = async |cluster: &Cluster| {
        let status = cluster.client().unwrap().status().await;
        status.unwrap().cluster_id
    };
    let before = cluster_id(&cluster).await;
    until("contact between all nodes", async || {
        let met = std::fs::read_to_string(cluster.data(3).join("met")).unwrap();
        (met.matches("\npeer ").count() == 2).then_some(())
    })
    .await;
    for id in cluster.ids() {
        cluster.take(id).unwrap().kill().await.unwrap();
    }
    let empty = [1, 2];
    for id in empty {
        std::fs::rename(cluster.data(id), cluster.data(id).with_extension("volume")).unwrap();
        cluster.start_node(id).unwrap();
    }
    let begun = Instant::now();
    while begun.elapsed() < NO_QUORUM_FOR {
        for id in empty {
            let (status, text) = probe(cluster.host(id), "/readyz").await;
            assert_eq!(status, 503, "node {id} is {text}");
        }
        sleep(Duration::from_millis(50)).await;
    }
    cluster.start_node(3).unwrap();
    for id in empty {
        until("a refusal", async || {
            let log = tail(&cluster.log(id), 200);
            log.contains("a peer refuses this node").then_some(())
        })
        .await;
        assert_eq!(probe(cluster.host(id), "/readyz").await.0, 503);
    }
    for id in empty {
        cluster.take(id).unwrap().kill().await.unwrap();
        std::fs::remove_dir_all(cluster.data(id)).unwrap();
        std::fs::rename(cluster.data(id).with_extension("volume"), cluster.data(id)).unwrap();
    }
    cluster.start().await.unwrap();
    assert_eq!(cluster_id(&cluster).await, before);
}

#[tokio::test]
async fn a_majority_without_its_volumes_founds_no_cluster() {
    empty_founders_wait_for_the_third("0").await;
}

#[tokio::test]
async fn a_majority_without_its_volumes_founds_no_cluster_without_a_catalog() {
    empty_founders_wait_for_the_third("2").await;
}

#[tokio::test]
async fn a_majority_founds_a_cluster_if_it_is_told_to() {
    let _exclusive = exclusive().await;
    let mut cluster = Cluster::new(program(), 2).unwrap();
    cluster.set_variable("WEIR__CLUSTER__FOUND_BY_MAJORITY", "true");
    for id in [1, 2] {
        cluster.start_node(id).unwrap();
    }
    until("a ready node", async || {
        (probe(cluster.host(1), "/readyz").await.0 == 200).then_some(())
    })
    .await;
    cluster.start().await.unwrap();
}

/// It has lost its votes, so it must not be part of a quorum.
#[tokio::test]
async fn a_node_that_lost_its_directory_is_refused_by_its_peers() {
    let mut rig = Rig::start(1_000, Duration::from_secs(2)).await;
    let wiped = rig.cluster.ids()[2];
    let met = |id: u64| {
        let text = std::fs::read_to_string(rig.cluster.data(id).join("met")).unwrap();
        text.matches("\npeer ").count()
    };
    let until = Instant::now() + MET_MAX;
    while rig.cluster.ids().into_iter().any(|id| met(id) < 2) {
        assert!(Instant::now() < until, "contact between all nodes");
        sleep(Duration::from_millis(50)).await;
    }
    rig.cluster.take(wiped).unwrap().kill().await.unwrap();
    std::fs::remove_dir_all(rig.cluster.data(wiped)).unwrap();
    rig.cluster.start_node(wiped).unwrap();
    let until = Instant::now() + MET_MAX;
    let says = |id: u64, part: &str| tail(&rig.cluster.log(id), 200).contains(part);
    while !says(wiped, "a peer refuses this node: node 3 has data directory") {
        assert!(
            Instant::now() < until,
            "{}",
            tail(&rig.cluster.log(wiped), 20)
        );
        sleep(Duration::from_millis(50)).await;
    }
    let status = rig.client.status().await.unwrap();
    let seen = status.nodes.iter().find(|node| node.node_id == wiped);
    assert!(!seen.unwrap().refused_by.is_empty(), "{seen:?}");
    // Readiness probes must fail for this node, but not for the others.
    let ready = async |id: u64| probe(rig.cluster.host(id), "/readyz").await;
    let until = Instant::now() + MET_MAX;
    while !ready(wiped).await.1.contains("refused by nodes 1, 2: ") {
        assert!(Instant::now() < until, "{:?}", ready(wiped).await);
        sleep(Duration::from_millis(50)).await;
    }
    assert_eq!(ready(wiped).await.0, 503);
    for other in [1, 2] {
        assert_eq!(ready(other).await.0, 200, "{other}");
        let seen = status.nodes.iter().find(|node| node.node_id == other);
        assert_eq!(seen.unwrap().refused_by, [0; 0], "{other}");
        // The others refuse the new node; they are not refused themselves.
        assert!(!says(other, "a peer refuses this node"), "{other}");
    }
    // The others continue ...
    let call = Call::new(TARGET, "acme", "interactive").cost("requests", 1);
    let guard = rig.client.admit_wait(&call).await.unwrap();
    assert!(!guard.is_ungated());
    guard.settle(Outcome::Ok, [("requests", 1)]).await.unwrap();
    // ... but one of them and the new node are no quorum.
    let second = rig.cluster.ids()[1];
    rig.cluster.take(second).unwrap().kill().await.unwrap();
    let options = Options::new(rig.cluster.addresses()).mode(Mode::Closed);
    let client = Client::new(options).unwrap();
    let until = Instant::now() + NO_QUORUM_FOR;
    while Instant::now() < until {
        let call = call.clone().deadline(Duration::from_millis(500));
        let answer = client.try_admit(&call, None).await;
        assert!(!matches!(answer, Ok(Answer::Admitted(_))), "{answer:?}");
    }
}
