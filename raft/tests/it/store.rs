//! Helpers for the tests of log and snapshots.

use bytes::Bytes;
use openraft::storage::{IOFlushed, RaftLogStorage};
use openraft::type_config::TypeConfigExt;
use openraft::type_config::alias::OneshotReceiverOf;
use openraft::{EntryPayload, RaftLogReader};
use std::io;
use std::sync::Arc;
use std::time::Duration;
use weir_admission::ShardId;
use weir_raft::host::{Scheduler, Threads, Work};
use weir_raft::log::{GroupLog, LogOptions, LogStore};
use weir_raft::types::{Batch, Entry, LogId, TypeConfig, Vote};

pub(crate) fn id(term: u64, index: u64) -> LogId {
    LogId::new_term_index(term, index)
}

pub(crate) fn vote(term: u64, node: u64) -> Vote {
    Vote::new(term, node)
}

/// An entry whose bytes contain its position, so that a mix-up is detected.
pub(crate) fn entry(term: u64, index: u64, bytes: usize) -> Entry {
    let seed = format!("{term}:{index};");
    let body: Vec<u8> = seed.bytes().cycle().take(bytes).collect();
    Entry {
        log_id: id(term, index),
        payload: EntryPayload::Normal(Batch(Bytes::from(body))),
    }
}

pub(crate) fn entries(term: u64, range: std::ops::Range<u64>, bytes: usize) -> Vec<Entry> {
    range.map(|index| entry(term, index, bytes)).collect()
}

pub(crate) fn group(store: &LogStore, shard: u32) -> GroupLog {
    store.group(ShardId(shard)).unwrap()
}

/// Queues an append; the receiver resolves when it is durable.
pub(crate) async fn queue(
    log: &mut GroupLog,
    entries: Vec<Entry>,
) -> io::Result<OneshotReceiverOf<TypeConfig, io::Result<()>>> {
    let (done, durable) = TypeConfig::oneshot();
    log.append(entries, IOFlushed::<TypeConfig>::signal(done))
        .await?;
    Ok(durable)
}

/// Appends and waits until the entries are durable.
pub(crate) async fn append(log: &mut GroupLog, entries: Vec<Entry>) -> io::Result<()> {
    queue(log, entries).await?.await.map_err(io::Error::other)?
}

/// All entries of a log.
pub(crate) async fn all(log: &mut GroupLog) -> Vec<Entry> {
    log.try_get_log_entries(..).await.unwrap()
}

/// The batches in the log of a stopped node with one shard, each with its index.
pub(crate) async fn batches(dir: &std::path::Path) -> Vec<(u64, Bytes)> {
    // The catalog, if there is one, is stored like a second shard.
    let store = open(dir, 2);
    let entries = all(&mut group(&store, 0)).await;
    store.close().await.unwrap();
    let batch = |entry: Entry| match entry.payload {
        EntryPayload::Normal(Batch(bytes)) => Some((entry.log_id.index, bytes)),
        EntryPayload::Blank | EntryPayload::Membership(_) => None,
    };
    entries.into_iter().filter_map(batch).collect()
}

pub(crate) fn open(dir: &std::path::Path, shards: u32) -> LogStore {
    LogStore::open(&LogOptions::new(dir, shards)).unwrap()
}

/// Options with small files, which rotate and are reused within a test.
pub(crate) fn small_files(dir: &std::path::Path, shards: u32) -> LogOptions {
    LogOptions {
        file_bytes: 8 * 1024,
        files_bytes: 24 * 1024,
        cache_bytes: 32 * 1024,
        ..LogOptions::new(dir, shards)
    }
}

struct NoDelays;

impl Scheduler for NoDelays {
    fn delay(&self, _: Work) -> Duration {
        Duration::ZERO
    }
}

/// Options for one shard with [`small_files`], whose writer and purges follow the runtime's clock.
pub(crate) fn without_threads(dir: &std::path::Path) -> LogOptions {
    LogOptions {
        threads: Threads::Simulated(Arc::new(NoDelays)),
        ..small_files(dir, 1)
    }
}
