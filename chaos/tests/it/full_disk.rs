//! Disks fill up under load, and get space again.

use crate::rig::{Rig, TARGET, is_long, probe, until};
use std::time::Duration;
use weir_chaos::trap::Volume;
use weir_kit::Metrics;

type Fill = fn(&Volume) -> anyhow::Result<()>;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Disk {
    TmpfsIfAllowed,
    Pretended,
}

#[tokio::test]
async fn a_node_with_a_full_disk_stays_up_and_serves_again_once_there_is_space() {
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

    let begun_us = rig.recorder.now_us();
    let (first, has_quorum) = (nodes[0], nodes.len() == 1);

    let rounds: [(Fill, bool); 3] = [
        (Volume::fill_nearly, false),
        (Volume::fill, false),
        (Volume::fill, true),
    ];
    for (fill, restarts) in rounds {
        volumes.iter().try_for_each(fill).unwrap();
        for &id in nodes {
            shows(&rig, id, true).await;
        }
        if has_quorum {
            rig.wait_until_serving().await;
        }
        if restarts {
            // The second time it is stopped while it waits to start.
            for _ in 0..2 {
                rig.stop(first).await;
                rig.cluster.start_node(first).unwrap();
                shows(&rig, first, true).await;
            }
        }
        volumes.iter().try_for_each(Volume::free).unwrap();
        for &id in nodes {
            shows(&rig, id, false).await;
        }
        rig.cluster.wait_until_whole().await.unwrap();
        until("node 1 leads again", async || {
            rig.client.transfer(0, 1).await.ok()?;
            rig.cluster.leader(TARGET).await.ok().filter(|id| *id == 1)
        })
        .await;
        rig.wait_until_serving().await;
    }
    if has_quorum {
        rig.assert_answered_since(begun_us);
    }
    load.finish().await;
    rig.judge().await;

    let said = std::fs::read_to_string(rig.cluster.log(first)).unwrap();
    for line in [
        "this node stops leading",
        "has space again",
        "starts when space is freed",
    ] {
        assert!(said.contains(line), "{line}: {said}");
    }
    // In a release build a panic on any thread aborts the node.
    assert!(!said.contains("panicked"), "{said}");
}

/// Waits until probes and metrics tell whether a node's disk is full.
async fn shows(rig: &Rig, id: u64, is_full: bool) {
    until(&format!("the disk is full: {is_full}"), async || {
        let (status, text) = probe(rig.cluster.host(id), "/readyz").await;
        let is_shown = if is_full {
            text.contains("the disk is full")
        } else {
            status == 200
        };
        is_shown.then_some(())
    })
    .await;
    let metrics = Metrics(probe(rig.cluster.host(id), "/metrics").await.1);
    assert_eq!(metrics.value("weir_disk_full"), Some(is_full.into()));
    assert_eq!(probe(rig.cluster.host(id), "/livez").await.0, 200);
}
