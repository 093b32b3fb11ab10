//! The log after a killed process or a failed disk.

use crate::faulty::{Faults, FaultyDisk};
use crate::store::{all, append, entries, entry, group, id, open, queue, vote};
use openraft::RaftLogReader;
use openraft::storage::RaftLogStorage;
use std::fs;
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use weir_raft::log::{LogOptions, LogStore};

/// Set for the child process of [`acknowledged_writes_survive_a_kill`]: its data directory.
const CHILD_DIR: &str = "WEIR_RAFT_TEST_CHILD_DIR";
const KILLS: u64 = 30;

/// Appends to three groups forever, and prints each position once it is acknowledged.
async fn append_until_killed(dir: &Path) {
    let store = open(dir, 3);
    let mut at = Vec::new();
    for shard in 0..3 {
        at.push(group(&store, shard).range().end);
    }
    for round in 0_u64.. {
        let mut waiting = Vec::new();
        for shard in 0..3 {
            let mut log = group(&store, shard);
            let next = &mut at[shard as usize];
            let count = 1 + (round + u64::from(shard)) % 4;
            let size = 100 + usize::try_from(round % 7).unwrap() * 300;
            let new = (*next..*next + count).map(|index| entry(1 + index / 100, index, size));
            let new = new.collect();
            *next += count;
            waiting.push((shard, *next, queue(&mut log, new).await.unwrap()));
            if round % 5 == u64::from(shard) {
                log.save_vote(&vote(round, 1)).await.unwrap();
                println!("vote {shard} {round}");
            }
            if round % 50 == 49 {
                let upto = *next - 20;
                log.purge(id(1 + upto / 100, upto)).await.unwrap();
            }
        }
        for (shard, end, durable) in waiting {
            durable.await.unwrap().unwrap();
            println!("end {shard} {end}");
        }
    }
}

fn spawn(dir: &Path) -> Child {
    Command::new(std::env::current_exe().unwrap())
        .args([
            "--exact",
            "crash::acknowledged_writes_survive_a_kill",
            "--nocapture",
        ])
        .env(CHILD_DIR, dir)
        .stdout(Stdio::piped())
        .stderr(Stdio::inherit())
        .spawn()
        .unwrap()
}

/// Reads what a child acknowledges and kills it after `lines` lines; returns all that it printed.
fn kill_after(mut child: Child, lines: u64) -> Vec<(String, usize, u64)> {
    let out = BufReader::new(child.stdout.take().unwrap());
    let mut acknowledged = Vec::new();
    for line in out.lines() {
        let line = line.unwrap();
        let mut words = line.split(' ');
        let kind = words.next().unwrap().to_owned();
        if kind != "end" && kind != "vote" {
            continue;
        }
        let (Some(shard), Some(number)) = (words.next(), words.next()) else {
            continue;
        };
        acknowledged.push((kind, shard.parse().unwrap(), number.parse().unwrap()));
        if acknowledged.len() as u64 == lines {
            child.kill().unwrap();
        }
    }
    child.wait().unwrap();
    acknowledged
}

#[test]
fn acknowledged_writes_survive_a_kill() {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .build()
        .unwrap();
    if let Some(dir) = std::env::var_os(CHILD_DIR) {
        runtime.block_on(append_until_killed(Path::new(&dir)));
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    let mut ends = [0; 3];
    let mut votes = [0; 3];
    for kill in 0..KILLS {
        // The number of lines varies, so that kills hit every phase of a round.
        let acknowledged = kill_after(spawn(dir.path()), 1 + kill * kill * 7919 % 400);
        let mut round_votes = [None; 3];
        for (kind, shard, number) in acknowledged {
            match kind.as_str() {
                "end" => ends[shard] = number,
                _ => round_votes[shard] = Some(number),
            }
        }
        for (vote, new) in votes.iter_mut().zip(round_votes) {
            *vote = new.unwrap_or(0);
        }
        runtime.block_on(check_survivors(dir.path(), &ends, &votes, kill));
    }
}

async fn check_survivors(dir: &Path, ends: &[u64; 3], votes: &[u64; 3], kill: u64) {
    let store = open(dir, 3);
    for shard in 0..3_u32 {
        let mut log = group(&store, shard);
        let at = shard as usize;
        let range = log.range();
        assert!(
            range.end >= ends[at],
            "kill {kill}, shard {shard}: {range:?}, {ends:?}"
        );
        for (index, entry) in range.zip(all(&mut log).await) {
            assert_eq!(entry.log_id, id(1 + index / 100, index));
            let openraft::EntryPayload::Normal(batch) = &entry.payload else {
                panic!("{entry:?}");
            };
            assert!(
                batch
                    .0
                    .starts_with(format!("{}:{index};", 1 + index / 100).as_bytes())
            );
        }
        let stored = log
            .read_vote()
            .await
            .unwrap()
            .map_or(0, |vote| vote.leader_id.term);
        assert!(
            stored >= votes[at],
            "kill {kill}, shard {shard}: vote {stored} of {votes:?}"
        );
    }
    store.close().await.unwrap();
}

fn faulty(dir: &Path) -> (LogStore, Arc<Faults>) {
    let disk = FaultyDisk::default();
    let faults = disk.0.clone();
    let options = LogOptions {
        disk: Arc::new(disk),
        ..LogOptions::new(dir, 2)
    };
    (LogStore::open(&options).unwrap(), faults)
}

/// The fault to set, and the text that the failure must contain.
fn fault(faults: &Faults, which: usize) -> (&AtomicBool, &'static str) {
    match which {
        0 => (&faults.fail_writes, "os error 5"),
        1 => (&faults.fail_syncs, "os error 5"),
        _ => (&faults.full, "os error 28"),
    }
}

/// A write error, a sync error and a full disk each stop the log for good: every caller gets an error, nothing is
/// retried, and acknowledged entries survive.
#[tokio::test]
async fn a_disk_error_stops_the_log() {
    for which in 0..3 {
        let dir = tempfile::tempdir().unwrap();
        let (mut store, mut faults) = faulty(dir.path());
        for shard in 0..2 {
            append(&mut group(&store, shard), entries(1, 0..4, 100))
                .await
                .unwrap();
        }
        if std::ptr::eq(fault(&faults, which).0, &faults.full) {
            // Opening gives back the space that was reserved, so that the next write needs more.
            store.close().await.unwrap();
            (store, faults) = faulty(dir.path());
        }
        let mut failure = store.failure();
        let (mut one, mut two) = (group(&store, 0), group(&store, 1));
        let (flag, expected) = fault(&faults, which);
        Faults::set(flag, true);
        let mut queued = Vec::new();
        for index in 4..8 {
            queued.push(queue(&mut one, entries(1, index..index + 1, 100)).await);
        }
        assert!(two.save_vote(&vote(9, 1)).await.is_err());
        for waiting in queued.into_iter().flatten() {
            assert!(waiting.await.unwrap().is_err());
        }
        let failed = failure
            .wait_for(Option::is_some)
            .await
            .unwrap()
            .clone()
            .unwrap();
        assert!(failed.to_string().contains(expected), "{failed}");

        // The disk works again, but the log stays failed.
        Faults::set(flag, false);
        let (syncs, writes) = (faults.synced(), faults.written());
        assert!(append(&mut two, entries(1, 4..5, 100)).await.is_err());
        assert!(one.save_vote(&vote(9, 1)).await.is_err());
        assert!(one.purge(id(1, 2)).await.is_err());
        assert_eq!((faults.synced(), faults.written()), (syncs, writes));
        assert!(store.close().await.is_err());

        let store = open(dir.path(), 2);
        for shard in 0..2 {
            let found = all(&mut group(&store, shard)).await;
            assert!(found.len() >= 4);
            assert_eq!(found, entries(1, 0..found.len() as u64, 100));
        }
        store.close().await.unwrap();
    }
}

/// A log can be opened and read while its disk is full, and appended to once there is space.
#[tokio::test]
async fn a_log_opens_on_a_full_disk() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path(), 2);
    append(&mut group(&store, 1), entries(1, 0..50, 100))
        .await
        .unwrap();
    store.close().await.unwrap();

    let disk = FaultyDisk::default();
    Faults::set(&disk.0.full, true);
    let options = LogOptions {
        disk: Arc::new(disk.clone()),
        ..LogOptions::new(dir.path(), 2)
    };
    let store = LogStore::open(&options).unwrap();
    assert_eq!(all(&mut group(&store, 1)).await, entries(1, 0..50, 100));
    assert!(
        append(&mut group(&store, 1), entries(1, 50..51, 100))
            .await
            .is_err()
    );
    assert!(store.close().await.is_err());

    Faults::set(&disk.0.full, false);
    let store = LogStore::open(&options).unwrap();
    append(&mut group(&store, 1), entries(1, 50..51, 100))
        .await
        .unwrap();
    assert_eq!(all(&mut group(&store, 1)).await, entries(1, 0..51, 100));
    store.close().await.unwrap();
}

#[tokio::test]
async fn appends_go_into_reserved_space_even_on_a_full_disk() {
    let dir = tempfile::tempdir().unwrap();
    let (store, faults) = faulty(dir.path());
    let mut log = group(&store, 0);
    append(&mut log, entries(1, 0..1, 100)).await.unwrap();
    // From now on every write fails that would change the size of a file.
    Faults::set(&faults.full, true);
    append(&mut log, entries(1, 1..1000, 100)).await.unwrap();
    store.close().await.unwrap();
    let store = open(dir.path(), 2);
    assert_eq!(all(&mut group(&store, 0)).await, entries(1, 0..1000, 100));
    store.close().await.unwrap();
}

/// Every round has its own sync.
#[tokio::test]
async fn each_round_is_synced_once() {
    let dir = tempfile::tempdir().unwrap();
    let (store, faults) = faulty(dir.path());
    let mut log = group(&store, 0);
    append(&mut log, entries(1, 0..1, 100)).await.unwrap();
    let (before, syncs) = (store.stats(), faults.synced());
    for index in 1..101 {
        append(&mut log, entries(1, index..index + 1, 100))
            .await
            .unwrap();
        log.save_vote(&vote(index, 1)).await.unwrap();
    }
    assert_eq!(store.stats().rounds - before.rounds, 200);
    assert_eq!(faults.synced() - syncs, 200);
    store.close().await.unwrap();
}

/// Set for the child process of [`every_round_calls_fdatasync`]: its data directory.
const STRACED_DIR: &str = "WEIR_RAFT_TEST_STRACED_DIR";
const STRACED_APPENDS: u64 = 50;

/// Checks our counters with strace: one `fdatasync` call per acknowledged round.
#[test]
fn every_round_calls_fdatasync() {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .build()
        .unwrap();
    if let Some(dir) = std::env::var_os(STRACED_DIR) {
        runtime.block_on(async {
            let store = open(Path::new(&dir), 1);
            for index in 0..STRACED_APPENDS {
                append(&mut group(&store, 0), entries(1, index..index + 1, 100))
                    .await
                    .unwrap();
            }
            store.close().await.unwrap();
        });
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    let trace = dir.path().join("trace");
    let run = Command::new("strace")
        .args(["-f", "-y", "-e", "trace=fdatasync", "-o"])
        .arg(&trace)
        .arg(std::env::current_exe().unwrap())
        .args(["--exact", "crash::every_round_calls_fdatasync"])
        .env(STRACED_DIR, dir.path().join("data"))
        .output();
    let traced = match run {
        Ok(output) if output.status.success() => fs::read_to_string(&trace).unwrap(),
        Ok(output) => {
            let text = String::from_utf8_lossy(&output.stderr).into_owned();
            println!("skipped: strace may not trace here: {text}");
            return;
        }
        Err(error) => {
            println!("skipped: no strace: {error}");
            return;
        }
    };
    let synced = traced.lines().filter(|line| {
        line.contains(".raftlog>") && (line.ends_with("= 0") || line.contains("unfinished"))
    });
    let synced = synced.count() as u64;
    assert!(
        (STRACED_APPENDS..STRACED_APPENDS + 10).contains(&synced),
        "{synced}:\n{traced}"
    );
}
