//! Disks fill up under load, and get space again.

use crate::rig::{Rig, is_long};
use std::time::Duration;
use weir_chaos::volume::Volume;
use weir_node::exit::Exit;

/// Timeout for a node to use up the pages that its files already have.
const EXIT_MAX: Duration = Duration::from_secs(30);

#[derive(Clone, Copy, PartialEq, Eq)]
enum Disk {
    TmpfsIfAllowed,
    Pretended,
}

#[tokio::test]
async fn a_node_with_a_full_disk_stops_and_recovers_once_there_is_space() {
    // Node 1 is the preferred leader.
    run(&[1], Disk::TmpfsIfAllowed).await;
    if is_long() {
        run(&[1], Disk::Pretended).await;
        run(&[2], Disk::TmpfsIfAllowed).await;
        run(&[1, 2], Disk::TmpfsIfAllowed).await;
    }
}

async fn run(nodes: &[u64], disk: Disk) {
    let (cluster, trap) = Rig::trapped_cluster();
    let mut volumes = Vec::new();
    for &id in nodes {
        let tmpfs = match disk {
            Disk::TmpfsIfAllowed => Volume::tmpfs(&cluster.data(id)).await,
            Disk::Pretended => Err(anyhow::anyhow!("none is wanted")),
        };
        match &tmpfs {
            Ok(_) => println!("node {id} is on a tmpfs"),
            Err(why) => {
                println!("node {id} is on a disk that pretends to be full; no tmpfs: {why:#}")
            }
        }
        volumes.push(tmpfs.unwrap_or_else(|_| Volume::pretended(&trap, id)));
    }
    let mut rig = Rig::start_on(cluster, 100, Duration::from_secs(1)).await;
    let load = rig.load();
    rig.wait_until_serving().await;

    for volume in &volumes {
        volume.fill().unwrap();
    }
    for &id in nodes {
        stops_for_lack_of_space(&mut rig, id).await;
    }
    if nodes.len() == 1 {
        rig.wait_until_serving().await;
    }
    // As systemd would, before anyone has made room.
    rig.cluster.start_node(nodes[0]).unwrap();
    stops_for_lack_of_space(&mut rig, nodes[0]).await;

    for volume in &volumes {
        volume.free().unwrap();
    }
    rig.cluster.start().await.unwrap();
    rig.wait_until_serving().await;
    load.finish().await;
    rig.judge().await;
}

/// Expects a node to exit and to name file and cause. Removes its output, so that each exit is judged by its own.
async fn stops_for_lack_of_space(rig: &mut Rig, id: u64) {
    let ended = rig.cluster.take(id).unwrap().exit(EXIT_MAX).await.unwrap();
    assert_eq!(ended.code(), Some(Exit::NodeFailed.code().into()));
    let said = std::fs::read_to_string(rig.cluster.log(id)).unwrap();
    let reason = said.lines().find(|line| line.contains("node failed"));
    assert!(
        reason
            .unwrap()
            .contains(".raftlog: No space left on device"),
        "{said}"
    );
    // In a release build a panic on any thread aborts the node.
    assert!(!said.contains("panicked"), "{said}");
    std::fs::remove_file(rig.cluster.log(id)).unwrap();
}
