//! Every file of a small log is cut at every length, has a bit flipped in every byte, and is removed. The log must
//! open with all that was acknowledged, or be refused with an error that says where to look.

use crate::faulty::{Faults, FaultyDisk};
use crate::store::{all, append, entries, group, id, vote};
use crate::world::eventually;
use openraft::RaftLogReader;
use openraft::storage::RaftLogStorage;
use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tempfile::TempDir;
use weir_raft::disk::{Disk, RealDisk};
use weir_raft::log::{LogOptions, LogStore};
use weir_raft::types::{Entry, Vote};

const MARK: &str = "log.mark";
const REWRITE: &str = "log/0000000000000001.rewrite";
/// Offset of the mark's second copy.
const SECOND_COPY: usize = 4096;

/// A shard that is written only at the beginning ...
const IDLE: u32 = 0;
/// ... one whose last entry a new leader replaces, half way ...
const REPLACED: u32 = 1;
/// ... and one that fills the files and purges them.
const BUSY: u32 = 2;

/// What happens to a file.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Damage {
    Cut { at: usize },
    Flip { at: usize, bit: usize },
}

impl Damage {
    /// Every cut of a file of this length, and a flip in every byte: of each of its bits in a long run.
    pub(crate) fn all(len: usize) -> impl Iterator<Item = Damage> {
        let long = std::env::var_os("WEIR_LONG_TESTS").is_some();
        (0..len).flat_map(move |at| {
            let bits = (0..8).filter(move |bit| long || *bit == at % 8);
            bits.map(move |bit| Damage::Flip { at, bit })
                .chain([Damage::Cut { at }])
        })
    }

    pub(crate) fn done_to(self, whole: &[u8]) -> Vec<u8> {
        let mut bytes = whole.to_vec();
        match self {
            Damage::Cut { at } => bytes.truncate(at),
            Damage::Flip { at, bit } => bytes[at] ^= 1 << bit,
        }
        bytes
    }

    fn at(self) -> usize {
        let (Damage::Cut { at } | Damage::Flip { at, .. }) = self;
        at
    }
}

/// Vote and entries of each shard.
type Contents = Vec<(Option<Vote>, Vec<Entry>)>;

async fn contents(store: &LogStore) -> Contents {
    let mut contents = Vec::new();
    for shard in [IDLE, REPLACED, BUSY] {
        let mut log = group(store, shard);
        contents.push((log.read_vote().await.unwrap(), all(&mut log).await));
    }
    contents
}

/// Files of a few records each, which are never removed.
fn options(dir: &Path) -> LogOptions {
    LogOptions {
        file_bytes: 400,
        ..LogOptions::new(dir, 3)
    }
}

/// A directory in memory if possible: there are thousands, and they need no real disk.
fn scratch() -> TempDir {
    tempfile::tempdir_in("/dev/shm").unwrap_or_else(|_| tempfile::tempdir().unwrap())
}

/// The files of a log, by their path in the data directory.
#[derive(Clone)]
struct Files(BTreeMap<String, Vec<u8>>);

impl Files {
    fn read(dir: &Path) -> Files {
        let names = RealDisk.list(&dir.join("log")).unwrap().into_iter();
        let names = names.map(|name| format!("log/{name}")).chain([MARK.into()]);
        Files(
            names
                .map(|name| (name.clone(), fs::read(dir.join(name)).unwrap()))
                .collect(),
        )
    }

    fn write(&self) -> TempDir {
        let dir = scratch();
        fs::create_dir(dir.path().join("log")).unwrap();
        for (name, bytes) in &self.0 {
            fs::write(dir.path().join(name), bytes).unwrap();
        }
        dir
    }

    /// The files to which was appended, oldest first.
    fn appended(&self) -> Vec<&str> {
        self.0
            .keys()
            .map(String::as_str)
            .filter(|name| name.ends_with(".raftlog"))
            .collect()
    }

    /// What the log holds, after a check that it can be written; or the text of its refusal.
    async fn open(&self) -> Result<Contents, String> {
        let dir = self.write();
        let store = LogStore::open(&options(dir.path())).map_err(|error| {
            assert!(self.are_in(dir.path()), "changed, although {error}");
            error.to_string()
        })?;
        let found = contents(&store).await;
        group(&store, BUSY).save_vote(&vote(9, 1)).await.unwrap();
        store.close().await.unwrap();
        Ok(found)
    }

    fn are_in(&self, dir: &Path) -> bool {
        self.0
            .iter()
            .all(|(name, bytes)| fs::read(dir.join(name)).unwrap() == *bytes)
    }

    fn with(&self, name: &str, damage: Damage) -> Files {
        let mut files = self.clone();
        files.0.insert(name.into(), damage.done_to(&self.0[name]));
        files
    }

    /// Expects that no damage to this file loses anything unnoticed.
    async fn lose_nothing_in(&self, name: &str) {
        let whole = self.open().await.unwrap();
        for damage in Damage::all(self.0[name].len()) {
            match self.with(name, damage).open().await {
                Ok(found) => assert_eq!(found, whole, "{name}: {damage:?}"),
                Err(text) => assert!(text.contains(name), "{name}: {damage:?}: {text}"),
            }
        }
    }
}

/// A closed log of several files, all of it acknowledged.
async fn sample() -> Files {
    let dir = scratch();
    let store = LogStore::open(&options(dir.path())).unwrap();
    let [mut idle, mut replaced, mut busy] = [IDLE, REPLACED, BUSY].map(|it| group(&store, it));
    idle.save_vote(&vote(1, 1)).await.unwrap();
    append(&mut idle, entries(1, 0..2, 10)).await.unwrap();
    append(&mut busy, entries(1, 0..1, 200)).await.unwrap();
    // The second file.
    append(&mut replaced, entries(1, 0..2, 10)).await.unwrap();
    replaced.save_vote(&vote(2, 3)).await.unwrap();
    replaced.truncate_after(Some(id(1, 0))).await.unwrap();
    append(&mut replaced, entries(2, 1..2, 200)).await.unwrap();
    // The third.
    busy.purge(id(1, 0)).await.unwrap();
    append(&mut busy, entries(1, 1..2, 10)).await.unwrap();
    busy.save_vote(&vote(3, 2)).await.unwrap();
    store.close().await.unwrap();
    let files = Files::read(dir.path());
    assert_eq!(files.appended().len(), 3);
    files
}

/// The log after a crash in one more write: its bytes are there, but it was not acknowledged.
async fn with_a_tail(acknowledged: &Files) -> Files {
    let dir = acknowledged.write();
    let store = LogStore::open(&options(dir.path())).unwrap();
    append(&mut group(&store, BUSY), entries(1, 2..4, 10))
        .await
        .unwrap();
    store.close().await.unwrap();
    fs::write(dir.path().join(MARK), &acknowledged.0[MARK]).unwrap();
    Files::read(dir.path())
}

#[tokio::test]
async fn damage_to_acknowledged_writes_is_refused_in_every_file() {
    let files = sample().await;
    for name in files.appended() {
        files.lose_nothing_in(name).await;
    }
}

#[tokio::test]
async fn damage_to_entries_that_were_moved_is_refused() {
    let dir = sample().await.write();
    let size = || fs::metadata(dir.path().join(REWRITE)).unwrap().len();
    let empty = size();
    let purging = LogOptions {
        files_bytes: 800,
        purge_every: Duration::from_millis(1),
        ..options(dir.path())
    };
    let store = LogStore::open(&purging).unwrap();
    eventually("entries are moved", async || (size() > empty).then_some(())).await;
    store.close().await.unwrap();
    Files::read(dir.path()).lose_nothing_in(REWRITE).await;
}

#[tokio::test]
async fn a_damaged_tail_is_dropped_but_nothing_before_it() {
    let acknowledged = sample().await;
    let files = with_a_tail(&acknowledged).await;
    let name = files.appended().pop().unwrap();
    let (before, after) = (acknowledged.open().await, files.open().await);
    assert_ne!(before, after);
    for damage in Damage::all(files.0[name].len()) {
        let found = files.with(name, damage).open().await;
        if damage.at() >= acknowledged.0[name].len() {
            assert_eq!(found, before, "{damage:?}");
        } else {
            // Some bits of the file's header are unused.
            assert!(found.is_err() || found == after, "{damage:?}: {found:?}");
        }
    }
}

#[tokio::test]
async fn a_missing_file_is_refused() {
    let files = sample().await;
    for name in files.appended().into_iter().chain([MARK]) {
        let mut left = files.clone();
        left.0.remove(name);
        let text = left.open().await.expect_err(name);
        assert!(
            text.contains(name) || text.contains("log of shard 0: entries 0..2 expected"),
            "{name}: {text}"
        );
    }
}

#[tokio::test]
async fn a_damaged_mark_is_refused_unless_one_slot_is_intact() {
    let files = sample().await;
    let (whole, len) = (files.open().await, files.0[MARK].len());
    let copy_bytes = len - SECOND_COPY;
    let refused =
        |found: Result<Contents, String>| found.unwrap_err().contains("log.mark is damaged");
    // Nothing reads the zeros between the copies, so the first stands for all.
    for damage in Damage::all(len).filter(|it| it.at() % SECOND_COPY <= copy_bytes) {
        let damaged = files.with(MARK, damage);
        if matches!(damage, Damage::Cut { at } if at < copy_bytes) {
            assert!(refused(damaged.open().await), "{damage:?}");
        } else {
            assert_eq!(damaged.open().await, whole, "{damage:?}");
        }
        if damage.at() >= SECOND_COPY {
            let both = damaged.with(
                MARK,
                Damage::Flip {
                    at: damage.at() - SECOND_COPY,
                    bit: 0,
                },
            );
            assert!(refused(both.open().await), "{damage:?}");
        }
    }
}

/// What is read counts as stored, so it must be.
#[tokio::test]
async fn a_log_whose_end_cannot_be_synced_is_refused() {
    let dir = with_a_tail(&sample().await).await.write();
    let disk = FaultyDisk::default();
    Faults::set(&disk.0.fail_syncs, true);
    let options = LogOptions {
        disk: Arc::new(disk),
        ..options(dir.path())
    };
    let error = LogStore::open(&options).err().unwrap().to_string();
    assert!(error.contains("0000000000000003.raftlog: "), "{error}");
}
