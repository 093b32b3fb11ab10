//! Snapshots are used only if intact, and saved durably.

use crate::damage::Damage;
use crate::faulty::{Faults, FaultyDisk};
use crate::store::id;
use crate::world::{World, eventually};
use bytes::Bytes;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tempfile::TempDir;
use weir_admission::ShardId;
use weir_raft::disk::sim::{Fault, SimDisk};
use weir_raft::disk::{Disk, RealDisk};
use weir_raft::snapshot::{Loaded, SnapshotError, SnapshotStore};
use weir_raft::types::{SnapshotMeta, StoredMembership};
use weir_raft::{Clock, MonotonicClock, NodeId, Retention};

fn meta(index: u64) -> SnapshotMeta {
    let membership = openraft::Membership::new_with_defaults(vec![[1, 2, 3].into()], []);
    SnapshotMeta {
        last_log_id: Some(id(3, index)),
        last_membership: StoredMembership::new(Some(id(1, 0)), membership),
    }
}

fn snapshot(index: u64) -> Loaded {
    let state = format!("state at {index};").repeat(100);
    Loaded {
        meta: meta(index),
        state: Bytes::from(state),
    }
}

fn open(dir: &Path, disk: impl Disk) -> SnapshotStore {
    SnapshotStore::open(Arc::new(disk), dir, ShardId(7)).unwrap()
}

fn save(store: &SnapshotStore, index: u64) -> Result<(), SnapshotError> {
    let Loaded { meta, state } = snapshot(index);
    store.save(&meta, &state)
}

fn files(dir: &Path) -> Vec<PathBuf> {
    let names = RealDisk.list(&dir.join("snapshots")).unwrap();
    names
        .into_iter()
        .map(|name| dir.join("snapshots").join(name))
        .collect()
}

fn saved(indices: &[u64]) -> (TempDir, SnapshotStore) {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path(), RealDisk);
    for &index in indices {
        save(&store, index).unwrap();
    }
    (dir, store)
}

#[test]
fn a_snapshot_that_is_only_in_the_page_cache_is_not_trusted() {
    let (dir, disk) = (tempfile::tempdir().unwrap(), SimDisk::new());
    let store = open(dir.path(), disk.clone());
    save(&store, 5).unwrap();
    disk.set_fault(Fault::FalseSyncs);
    let error = save(&store, 9).unwrap_err();
    assert!(matches!(error, SnapshotError::Damaged { .. }), "{error}");
    assert_eq!(store.newest(6).unwrap(), Some(snapshot(5)));
}

#[test]
fn the_newest_snapshot_is_loaded_and_two_are_kept() {
    let (dir, store) = saved(&[]);
    assert_eq!(store.newest(0).unwrap(), None);
    for index in [5, 9, 90, 100, 1000] {
        save(&store, index).unwrap();
        assert_eq!(store.newest(index + 1).unwrap(), Some(snapshot(index)));
    }
    assert_eq!(files(dir.path()).len(), 2);
    let again = open(dir.path(), RealDisk);
    assert_eq!(again.newest(1001).unwrap(), Some(snapshot(1000)));
    save(&again, 1000).unwrap();
    assert_eq!(files(dir.path()).len(), 2);
}

#[test]
fn snapshots_of_shards_are_separate() {
    let (dir, store) = saved(&[10]);
    let other = SnapshotStore::open(Arc::new(RealDisk), dir.path(), ShardId(70)).unwrap();
    assert_eq!(other.newest(0).unwrap(), None);
    for index in [1, 2, 3] {
        save(&other, index).unwrap();
    }
    assert_eq!(store.newest(11).unwrap(), Some(snapshot(10)));
    assert_eq!(files(dir.path()).len(), 3);
}

#[test]
fn unfinished_snapshots_are_removed_when_the_store_is_opened() {
    let (dir, _store) = saved(&[10]);
    let part = |shard: u32| {
        let name = format!("{shard:04}-{:020}-{:020}.tmp", 21, 3);
        dir.path().join("snapshots").join(name)
    };
    std::fs::write(part(7), "a part").unwrap();
    std::fs::write(part(8), "another shard may be writing it").unwrap();
    let store = open(dir.path(), RealDisk);
    assert!(!part(7).exists() && part(8).exists());
    assert_eq!(store.newest(11).unwrap(), Some(snapshot(10)));
}

#[test]
fn an_empty_state_can_be_saved() {
    let (_dir, store) = saved(&[]);
    let meta = SnapshotMeta::default();
    store.save(&meta, &Bytes::new()).unwrap();
    let state = Bytes::new();
    assert_eq!(store.newest(0).unwrap(), Some(Loaded { meta, state }));
}

#[test]
fn any_damage_is_detected_and_damaged_files_are_kept() {
    let (dir, store) = saved(&[10, 20]);
    let newest = files(dir.path()).pop().unwrap();
    let whole = std::fs::read(&newest).unwrap();
    let longer = [&whole[..], b"x"].concat();
    let damaged = Damage::all(whole.len()).map(|damage| damage.done_to(&whole));
    for bytes in damaged.chain([longer]) {
        std::fs::write(&newest, &bytes).unwrap();
        // If the log reaches back to the older snapshot, that one is used; otherwise the error names the newest.
        assert_eq!(store.newest(11).unwrap(), Some(snapshot(10)));
        let error = store.newest(12).unwrap_err().to_string();
        assert!(error.contains(&*newest.to_string_lossy()), "{error}");
        assert_eq!(std::fs::read(&newest).unwrap(), bytes);
    }
}

#[test]
fn a_damaged_file_is_not_removed_by_later_saves() {
    let (dir, _store) = saved(&[10, 20]);
    let damaged = files(dir.path()).pop().unwrap();
    std::fs::write(&damaged, "rubbish").unwrap();
    let store = open(dir.path(), RealDisk);
    assert_eq!(store.newest(0).unwrap(), Some(snapshot(10)));
    save(&store, 30).unwrap();
    save(&store, 40).unwrap();
    let left = files(dir.path());
    assert_eq!(left.len(), 3);
    assert!(left.contains(&damaged));
}

#[test]
fn without_an_intact_snapshot_a_complete_log_is_required() {
    let (dir, _store) = saved(&[10]);
    std::fs::write(files(dir.path()).pop().unwrap(), "").unwrap();
    let store = open(dir.path(), RealDisk);
    assert_eq!(store.newest(0).unwrap(), None);
    assert!(store.newest(1).is_err());
}

#[test]
fn a_newer_format_is_refused() {
    let (dir, store) = saved(&[10]);
    let file = files(dir.path()).pop().unwrap();
    let mut bytes = std::fs::read(&file).unwrap();
    bytes[8] = 9;
    std::fs::write(&file, bytes).unwrap();
    let error = store.newest(11).unwrap_err().to_string();
    assert!(error.contains("format 9; this version reads 1"), "{error}");
}

/// Whichever disk operation fails during a save, the previous snapshot stays usable.
#[test]
fn a_failed_save_keeps_the_previous_snapshot() {
    let disk = FaultyDisk::default();
    let faults = disk.0.clone();
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path(), disk.clone());
    save(&store, 10).unwrap();
    for flag in [&faults.full, &faults.fail_all_syncs, &faults.flip] {
        Faults::set(flag, true);
        assert!(save(&store, 20).is_err());
        Faults::set(flag, false);
        let reopened = open(dir.path(), disk.clone());
        assert_eq!(reopened.newest(11).unwrap(), Some(snapshot(10)));
    }
    save(&store, 20).unwrap();
    assert_eq!(store.newest(21).unwrap(), Some(snapshot(20)));
    assert!(
        files(dir.path())
            .iter()
            .all(|file| file.extension().unwrap() == "snapshot")
    );
}

/// A node's own snapshot and one of its leader may be saved at the same time.
#[test]
fn snapshots_can_be_saved_at_the_same_time() {
    let (_dir, store) = saved(&[]);
    std::thread::scope(|scope| {
        for first in [0, 1] {
            let store = &store;
            scope.spawn(move || {
                for index in (first..60).step_by(2) {
                    save(store, index).unwrap();
                }
            });
        }
    });
    assert_eq!(store.newest(60).unwrap(), Some(snapshot(59)));
}

/// A clock on which a minute takes a second.
struct Quick(MonotonicClock);

impl Clock for Quick {
    fn now(&self) -> Duration {
        60 * self.0.now()
    }
}

#[tokio::test]
async fn a_node_whose_snapshots_fail_keeps_deciding_and_tries_again() {
    let mut world = World::unstarted(1, 1).await;
    world.config.retention = Retention {
        snapshot_entries: 300,
        tail_entries: 256,
        ..Retention::default()
    };
    let node = NodeId(1);
    world
        .clocks
        .insert(node, Arc::new(Quick(MonotonicClock::new())));
    let failing = &Arc::clone(&world.disks[&node]).failing_snapshots;
    failing.store(2, Ordering::SeqCst);
    world.start_all().await;
    eventually("a snapshot after two that failed", async || {
        world.fill(&[node], 0, 150, 1).await;
        (world.group(node, 0).status().snapshot_index > 0).then_some(())
    })
    .await;
    assert_eq!(failing.load(Ordering::SeqCst), 0);
}
