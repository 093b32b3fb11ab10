//! Backup files, and what a new cluster keeps of the old one's catalog.
//!
//! `fixtures/backup_v1` must never change. It is of one node with two shards, a policy and a grant.

use crate::world::target;
use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use weir_admission::{ShardId, shard_of};
use weir_raft::backup::{BackupFile, NewCluster, RestoreError};
use weir_raft::disk::RealDisk;
use weir_raft::{Config, Groups, Host, NodeId};

const FIXTURE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/fixtures/backup_v1");

fn fixture() -> BackupFile {
    BackupFile::open(&RealDisk, Path::new(FIXTURE)).unwrap()
}

#[test]
fn the_first_format_is_read() {
    let (backup, name) = (fixture(), target("demo/chat"));
    assert_eq!(backup.head().trail.last().unwrap().audit.what, "backup");
    let (_, state) = backup.shard(shard_of(&name, 2)).unwrap();
    assert_eq!(state.view(&name, state.now()).unwrap().limits[0].used, 7);
}

#[test]
fn every_cut_and_every_changed_byte_is_refused() {
    let whole = std::fs::read(FIXTURE).unwrap();
    let cuts = (0..whole.len()).map(|len| whole[..len].to_vec());
    let flips = (0..whole.len()).map(|at| {
        let mut bytes = whole.clone();
        bytes[at] ^= 1 << (at % 8);
        bytes
    });
    let dir = crate::simulated::names();
    let path = dir.path().join("backup");
    for (case, bytes) in cuts.chain(flips).chain([whole.repeat(2)]).enumerate() {
        std::fs::write(&path, bytes).unwrap();
        let opened = BackupFile::open(&RealDisk, &path);
        assert!(
            matches!(opened, Err(RestoreError::Unfit { .. })),
            "case {case}"
        );
    }
}

#[tokio::test]
async fn access_settings_and_trail_are_kept_and_half_a_directory_does_not_start() {
    let backup = fixture();
    let mut head = backup.head().clone();
    let old = head.catalog.as_mut().unwrap();
    (old.access, old.settings.replicas) = ("who may".into(), 5);
    let old = old.clone();
    let host_at = |us| Host {
        wall: Arc::new(move || Duration::from_micros(us)),
        ..Host::real()
    };
    let (early, host) = (host_at(head.taken_at_us - 1), host_at(head.taken_at_us + 1));

    for finishes in [false, true] {
        let dir = tempfile::tempdir().unwrap();
        let peers = [(NodeId(7), "127.0.0.1:1".to_owned())].into();
        let config = Config::founder(dir.path().into(), NodeId(7), peers, 2);
        assert!(matches!(
            NewCluster::begin(&config, &early, head.clone()),
            Err(RestoreError::Setup(_))
        ));
        let new = NewCluster::begin(&config, &host, head.clone()).unwrap();
        for shard in [0, 1].map(ShardId) {
            new.put(shard, &backup.shard(shard).unwrap().1)
                .await
                .unwrap();
        }
        if !finishes {
            drop(new);
            let refused = Groups::start(config, host.clone()).await.err().unwrap();
            assert!(
                refused.to_string().contains("identity is missing"),
                "{refused}"
            );
            continue;
        }
        let id = new.finish("restore", BTreeSet::new()).await.unwrap();
        let groups = Groups::start(config, host.clone()).await.unwrap();
        let catalog = groups.catalog().read().await.unwrap();
        assert!(catalog.id == id && id != old.id);
        assert_eq!(
            (&catalog.access, catalog.settings),
            (&old.access, old.settings)
        );
        assert_eq!(Vec::from_iter(groups.members().into_keys()), [NodeId(7)]);
        let trail = groups.catalog().trail(u64::MAX, 100).await.unwrap();
        assert_eq!(trail[0].audit.what, "restore");
        assert!(trail[1..].iter().rev().eq(&head.trail));
        groups.shutdown().await;
    }
}
