//! The durable log of a node: entries, votes and purges of all its groups in one sequence of files.
//!
//! One writer (`writer`) collects the commands of all groups, makes one write and one `fdatasync`, and then
//! completes them all, so that the groups share the cost of a sync. Readers get each log's tail from memory
//! (`group`) and older entries from the engine.
//!
//! openraft sees one [`GroupLog`] per group (`storage`). An append is encoded (`record`), put into the group's tail
//! and queued, and openraft is told when the writer has synced it. The files themselves are kept by raft-engine
//! (`engine`), which reuses or deletes them once their entries are purged. After each sync the *durable mark* rises
//! (`durable_mark`). At the next start (`open`), it tells a write that a crash has torn from damage to acknowledged data.
//!
//! Guarantees:
//!
//! - Whatever was acknowledged survives a crash of the process or the machine.
//! - A failed write or sync is never retried. All pending and later calls get an error, and [`LogStore::failure`]
//!   tells the node, which must exit. (On a node's disk, a write that finds no space waits instead of failing.)
//! - Opening either restores everything that was acknowledged, or fails and names the file or the shard. It truncates
//!   only what was never acknowledged.
//!
//! Files in the data directory: `log/` belongs to raft-engine, `log.mark` is the durable mark. The mark is created
//! with the data directory, before its identity, so that a log that is gone is not mistaken for a new one (`trace`).

mod durable_mark;
mod engine;
mod extent;
mod group;
mod mark_file;
mod open;
mod orphans;
mod record;
pub(crate) mod seam;
mod storage;
mod writer;

pub(crate) use extent::Extent;
pub use open::{LogOptions, OpenError};
pub use storage::GroupLog;

use crate::Failure;
use crate::peak::Peak;
use crate::storage::disk::{Disk, Open};
use durable_mark::{DurableMark, lock};
use engine::Engine;
use mark_file::MarkFile;
use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::atomic::Ordering;
use std::sync::{Arc, PoisonError, RwLock};
use tokio::sync::{Semaphore, mpsc, oneshot, watch};
use weir_admission::ShardId;
use writer::{Command, Counters, SharedGroup};

/// Directory of the log's files in the data directory.
const DIR: &str = "log";
/// Name of the durable mark in the data directory.
pub(crate) const MARK: &str = "log.mark";

/// What a data directory shows of a log, without opening it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Trace {
    /// Neither the mark nor a log file.
    None,
    /// A mark by which nothing was ever written.
    New,
    /// Anything else. Only opening the log tells whether it is whole.
    Used,
}

/// Looks for a log in a data directory.
pub(crate) fn trace(disk: &dyn Disk, data_dir: &Path) -> io::Result<Trace> {
    if mark_file::has_log_files(disk, &data_dir.join(DIR))? {
        return Ok(Trace::Used);
    }
    let path = data_dir.join(MARK);
    let file = match disk.open(&path, Open::Read) {
        Ok(file) => file,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Trace::None),
        Err(error) => return Err(error),
    };
    let new = MarkFile::load(path, file).is_ok_and(|mark| mark.is_new());
    Ok(if new { Trace::New } else { Trace::Used })
}

/// Creates the mark of a new log.
pub(crate) fn create(disk: &dyn Disk, data_dir: &Path) -> io::Result<()> {
    MarkFile::create(disk, data_dir.join(MARK)).map(drop)
}

/// The open log of a node.
pub struct LogStore {
    shared: Arc<Shared>,
    groups: BTreeMap<u64, SharedGroup>,
    ended: oneshot::Receiver<()>,
    pub(crate) extent: Extent,
}

/// Shared by all handles of the log.
struct Shared {
    queue: mpsc::Sender<Command>,
    /// Permits for the bytes of queued entries.
    room: Arc<Semaphore>,
    mark: Arc<DurableMark>,
    engine: Arc<EngineCell>,
    counters: Arc<Counters>,
}

/// The engine while the log is open. The writer removes it when it ends, so that late reads fail and the directory
/// can be opened again.
#[derive(Default)]
struct EngineCell(RwLock<Option<Arc<Engine>>>);

impl EngineCell {
    fn get(&self) -> io::Result<Arc<Engine>> {
        let cell = self.0.read().unwrap_or_else(PoisonError::into_inner);
        cell.clone()
            .ok_or_else(|| io::Error::other("the log is closed"))
    }

    fn empty(&self) {
        *self.0.write().unwrap_or_else(PoisonError::into_inner) = None;
    }
}

/// Counters since the log was opened.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LogStats {
    /// Writes, each with one fsync.
    pub rounds: u64,
    /// Appends that these writes contained.
    pub appends: u64,
}

impl LogStore {
    /// The log of a shard; `None` if the log was opened for fewer shards.
    pub fn group(&self, shard: ShardId) -> Option<GroupLog> {
        let group = u64::from(shard.0);
        let state = self.groups.get(&group)?.clone();
        Some(GroupLog::new(group, state, self.shared.clone()))
    }

    /// Encoded bytes of a shard's live entries. Its group must limit them with snapshots and purges.
    pub fn bytes(&self, shard: ShardId) -> u64 {
        let state = self.groups.get(&u64::from(shard.0));
        state.map_or(0, |state| lock(state).bytes())
    }

    /// Becomes `Some` when the log can no longer be written. The process must exit then.
    pub fn failure(&self) -> watch::Receiver<Option<Failure>> {
        self.shared.mark.watch()
    }

    /// Counters since the log was opened.
    pub fn stats(&self) -> LogStats {
        let counters = &self.shared.counters;
        LogStats {
            rounds: counters.rounds.load(Ordering::Relaxed),
            appends: counters.appends.load(Ordering::Relaxed),
        }
    }

    /// A number for the write that is under way, if one is. It changes with each sync that returns.
    pub(crate) fn write_under_way(&self) -> Option<u64> {
        let phase = self.shared.counters.phase.load(Ordering::Relaxed);
        (phase % 2 == 1).then(|| phase + self.shared.mark.syncs_done.load(Ordering::Relaxed))
    }

    /// The times of recent syncs, each with its write.
    pub(crate) fn syncs(&self) -> Peak {
        self.shared.counters.syncs.clone()
    }

    /// Writes what is queued and closes the log. Afterwards every handle returns errors, and the directory can be
    /// opened again.
    ///
    /// # Errors
    ///
    /// The log had failed, or fails now.
    pub async fn close(self) -> Result<(), Failure> {
        // If the writer is gone already, that is fine.
        let _ = self.shared.queue.send(Command::Close).await;
        let _ = self.ended.await;
        self.shared.mark.failure().map_or(Ok(()), Err)
    }
}
