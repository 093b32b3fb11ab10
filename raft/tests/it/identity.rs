//! A data directory belongs to one node of one cluster, and to one process at a time.

use crate::faulty::{Faults, FaultyDisk};
use std::collections::BTreeMap;
use std::path::Path;
use std::thread::JoinHandle;
use std::time::Duration;
use weir_raft::disk::RealDisk;
use weir_raft::limits::LOCK_WITHIN;
use weir_raft::log::{LogOptions, LogStore, OpenError};
use weir_raft::{DataDir, DirectoryId, Identity, IdentityError, NodeId};

fn ours() -> Identity {
    Identity {
        cluster_id: "0123456789abcdef0123456789abcdef".to_owned(),
        node: NodeId(2),
        shards: 16,
    }
}

fn open(dir: &Path, identity: &Identity) -> Result<DataDir, IdentityError> {
    DataDir::open(&RealDisk, dir, identity, DirectoryId::FIRST)
}

/// Every file with its bytes.
fn contents(dir: &Path) -> BTreeMap<String, Vec<u8>> {
    let mut files = BTreeMap::new();
    for entry in std::fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        let name = path.to_string_lossy().into_owned();
        if path.is_dir() {
            files.extend(contents(&path));
            files.insert(name, Vec::new());
        } else {
            files.insert(name, std::fs::read(&path).unwrap());
        }
    }
    files
}

/// Opening fails with this text and changes nothing.
fn refused(dir: &Path, identity: &Identity, expected: &str) {
    let before = contents(dir);
    let error = open(dir, identity).err().expect("refused").to_string();
    assert!(error.contains(expected), "{error}");
    assert!(
        error.contains(&dir.join("").to_string_lossy()[..]),
        "{error}"
    );
    assert_eq!(contents(dir), before);
}

#[test]
fn a_directory_can_be_reopened_by_its_node() {
    let parent = tempfile::tempdir().unwrap();
    let dir = parent.path().join("a/b");
    for _ in 0..2 {
        let opened = open(&dir, &ours()).unwrap();
        assert_eq!(opened.path(), dir);
    }
    let text = std::fs::read_to_string(dir.join("identity")).unwrap();
    assert!(text.contains("cluster 0123456789abcdef0123456789abcdef\nnode 2\nshards 16\n"));
}

#[test]
fn a_directory_of_another_node_or_cluster_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    drop(open(dir.path(), &ours()).unwrap());
    let cluster = Identity {
        cluster_id: "f".repeat(32),
        ..ours()
    };
    let node = Identity {
        node: NodeId(3),
        ..ours()
    };
    let shards = Identity {
        shards: 3,
        ..ours()
    };
    let cluster_text = format!("cluster {}, expected {}", ours().cluster_id, "f".repeat(32));
    refused(dir.path(), &cluster, &cluster_text);
    refused(dir.path(), &node, "node 2, expected 3");
    refused(dir.path(), &shards, "number of shards 16, expected 3");
    open(dir.path(), &ours()).unwrap();
}

#[test]
fn a_second_process_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    let first = open(dir.path(), &ours()).unwrap();
    refused(
        dir.path(),
        &ours(),
        "another process uses this data directory",
    );
    drop(first);
    open(dir.path(), &ours()).unwrap();
}

/// Locks a file, as a child process does that has inherited it, and releases it after `held`.
fn lock_for(path: &Path, held: Duration) -> JoinHandle<()> {
    let file = std::fs::File::open(path).unwrap();
    file.lock().unwrap();
    std::thread::spawn(move || {
        std::thread::park_timeout(held);
        drop(file);
    })
}

#[tokio::test]
async fn a_lock_that_is_released_soon_is_waited_for() {
    let dir = tempfile::tempdir().unwrap();
    drop(open(dir.path(), &ours()).unwrap());
    crate::store::open(dir.path(), 16).close().await.unwrap();
    let held = LOCK_WITHIN / 5;
    let holder = lock_for(&dir.path().join("lock"), held);
    open(dir.path(), &ours()).unwrap();
    holder.join().unwrap();
    let holder = lock_for(&dir.path().join("log/LOCK"), held);
    let log = crate::store::open(dir.path(), 16);
    holder.join().unwrap();
    log.close().await.unwrap();
}

#[test]
fn a_log_that_stays_locked_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    let _log = crate::store::open(dir.path(), 1);
    let error = LogStore::open(&LogOptions::new(dir.path(), 1))
        .err()
        .unwrap();
    assert!(matches!(error, OpenError::Engine { .. }), "{error}");
}

#[test]
fn data_without_identity_is_refused() {
    for data in [
        "log/0000000000000001.raftlog",
        "log.mark",
        "snapshots/0000-1.snapshot",
    ] {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join(data);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(&path, "x").unwrap();
        refused(dir.path(), &ours(), "identity is missing");
    }
}

#[test]
fn a_directory_whose_log_is_gone_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    drop(open(dir.path(), &ours()).unwrap());
    std::fs::remove_file(dir.path().join("log.mark")).unwrap();
    refused(dir.path(), &ours(), "log.mark and the log are missing");
}

/// The first start writes `met`, `log.mark` and `identity`, in this order, and only then the log.
#[tokio::test]
async fn a_first_start_that_crashed_anywhere_can_be_repeated() {
    for lost in [
        &["identity", "log.mark", "met"][..],
        &["identity", "log.mark"],
        &["identity"],
        &[],
    ] {
        let dir = tempfile::tempdir().unwrap();
        drop(open(dir.path(), &ours()).unwrap());
        for name in lost {
            std::fs::remove_file(dir.path().join(name)).unwrap();
        }
        drop(open(dir.path(), &ours()).unwrap());
        crate::store::open(dir.path(), 16).close().await.unwrap();
        drop(open(dir.path(), &ours()).unwrap());
    }
}

#[test]
fn any_damage_to_the_identity_file_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    drop(open(dir.path(), &ours()).unwrap());
    let file = dir.path().join("identity");
    let whole = std::fs::read(&file).unwrap();
    for at in 0..whole.len() {
        let mut flipped = whole.clone();
        flipped[at] ^= 4;
        for bytes in [&whole[..at], &flipped] {
            // Only the final line break may be missing.
            if bytes != whole.strip_suffix(b"\n").unwrap() {
                std::fs::write(&file, bytes).unwrap();
                refused(dir.path(), &ours(), "identity: ");
            }
        }
    }
}

#[test]
fn a_newer_format_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    drop(open(dir.path(), &ours()).unwrap());
    let file = dir.path().join("identity");
    let text = std::fs::read_to_string(&file).unwrap();
    let body = text
        .rsplit_once("checksum")
        .unwrap()
        .0
        .replace("format 1", "format 7");
    let checksum = crc32fast::hash(body.as_bytes());
    std::fs::write(&file, format!("{body}checksum {checksum:08x}\n")).unwrap();
    refused(dir.path(), &ours(), "format 7; this version reads 3");
}

/// An initialisation that failed halfway can be repeated.
#[test]
fn a_failed_initialisation_can_be_repeated() {
    let parent = tempfile::tempdir().unwrap();
    let dir = parent.path().join("data");
    let disk = FaultyDisk::default();
    for flag in [&disk.0.full, &disk.0.fail_all_syncs] {
        Faults::set(flag, true);
        assert!(DataDir::open(&disk, &dir, &ours(), DirectoryId::FIRST).is_err());
        assert!(!dir.join("identity").exists() || flag.load(std::sync::atomic::Ordering::SeqCst));
        Faults::set(flag, false);
    }
    DataDir::open(&disk, &dir, &ours(), DirectoryId::FIRST).unwrap();
}
