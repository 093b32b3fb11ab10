//! The durable mark: how far the newest log files are known to be on disk.
//!
//! A log that ends in a broken record was either torn by a crash, before the record was acknowledged, or damaged
//! later. The bytes alone cannot tell. So the mark keeps the length up to which the newest file of each kind was
//! synced. Damage beyond that length may be truncated; damage before it is data loss, and the log is refused.
//!
//! [`DurableMark`] is the mark of an open log, and [`MarkFile`] its stored form.

use super::mark_file::{Kind, LogFile, MarkFile};
use super::{Extent, OpenError};
use crate::Failure;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicU64;
use std::sync::{Mutex, MutexGuard, PoisonError};
use tokio::sync::watch;

/// The released name of this module in log filters.
const LOG: &str = "weir_raft::log::guard";

/// Locks a mutex whose data stays consistent even if a holder panics.
pub(super) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// A file and an offset in it.
pub(super) type MarkPlace = (PathBuf, u64);

/// The mark of an open log, shared by the writer and the engine's files. It rises with each sync and refuses a truncation
/// below it. Nothing is known to be durable after a failed write or sync, so it also records the log's first failure.
pub(super) struct DurableMark {
    mark_file: Mutex<MarkFile>,
    /// Held during a sync, so that a second one does not return before the first.
    syncing: Mutex<()>,
    /// The syncs of log files and of their directory that have returned. A write that begins a file makes several.
    pub(super) syncs_done: AtomicU64,
    pub(super) extent: Extent,
    failure: watch::Sender<Option<Failure>>,
    damage: Mutex<Option<Damage>>,
    last_read: Mutex<Option<MarkPlace>>,
    /// The last read among the files to which is appended.
    last_append_read: Mutex<Option<MarkPlace>>,
}

/// Durable bytes that are missing or unreadable.
#[derive(Clone, Debug)]
pub(super) struct Damage {
    pub(super) path: PathBuf,
    pub(super) offset: u64,
    pub(super) synced: u64,
}

impl DurableMark {
    pub(super) fn new(mark_file: MarkFile) -> Self {
        Self {
            mark_file: Mutex::new(mark_file),
            syncing: Mutex::new(()),
            syncs_done: AtomicU64::new(0),
            extent: Extent::default(),
            failure: watch::Sender::new(None),
            damage: Mutex::new(None),
            last_read: Mutex::new(None),
            last_append_read: Mutex::new(None),
        }
    }

    /// Checks that the files of the mark exist and are long enough, and that no older file has lost its end: the
    /// engine would not notice a cut between two records. It leaves a file after the record that makes it `file_bytes`
    /// long, so any such cut makes it shorter than that.
    pub(super) fn check_files(
        &self,
        log_dir: &Path,
        file_bytes: u64,
        size: impl Fn(&Path) -> io::Result<u64>,
    ) -> Result<(), OpenError> {
        let size = |name: &str| {
            let path = log_dir.join(name);
            match size(&path) {
                Ok(found) => Ok(Some(found)),
                Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
                Err(source) => Err(OpenError::Io { path, source }),
            }
        };
        let lost = |name, offset, synced| OpenError::Lost {
            path: log_dir.join(name),
            offset,
            synced,
        };
        let mark_file = lock(&self.mark_file);
        for (name, synced) in mark_file.expected() {
            let found = size(&name)?.unwrap_or(0);
            if found < synced {
                return Err(lost(name, found, synced));
            }
        }
        for name in mark_file.filled() {
            // The engine ignores whatever is before a gap.
            let Some(found) = size(&name)? else { break };
            if found < file_bytes {
                return Err(lost(name, found, file_bytes));
            }
        }
        Ok(())
    }

    /// Durable bytes of the file to which is appended.
    pub(super) fn appended(&self) -> u64 {
        lock(&self.mark_file).appended()
    }

    /// The offset from which on a file may not be durable; `None` if all of it is, or if it is not a log file.
    pub(super) fn unsynced_from(&self, path: &Path) -> Option<u64> {
        let file = LogFile::parse(path)?;
        let mark_file = lock(&self.mark_file);
        (!mark_file.is_past(file)).then(|| mark_file.synced(file))
    }

    /// Called before a file is truncated. While opening, the engine truncates what it cannot read, which is correct
    /// only beyond the mark.
    pub(super) fn check_truncate(&self, path: &Path, len: u64) -> io::Result<()> {
        let Some(file) = LogFile::parse(path) else {
            return Ok(());
        };
        let synced = lock(&self.mark_file).synced(file);
        if len >= synced {
            // Torn writes of a crash, or preallocated space in a file that is closed.
            tracing::debug!(target: LOG, path = %path.display(), len, "truncating the log file after its durable part");
            return Ok(());
        }
        let damage = Damage {
            path: path.to_path_buf(),
            offset: len,
            synced,
        };
        lock(&self.damage).get_or_insert(damage);
        Err(io::Error::new(
            io::ErrorKind::InvalidData,
            "durable bytes are damaged",
        ))
    }

    /// The damage that made opening fail.
    pub(super) fn damage(&self) -> Option<Damage> {
        lock(&self.damage).clone()
    }

    /// Notes where the engine reads, so that an error while opening can name the place.
    pub(super) fn reading(&self, path: &Path, offset: u64) {
        let place = (path.to_path_buf(), offset);
        if LogFile::parse(path).is_some_and(|file| file.kind == Kind::Append) {
            *lock(&self.last_append_read) = Some(place.clone());
        }
        *lock(&self.last_read) = Some(place);
    }

    /// Where the engine last read.
    pub(super) fn last_read(&self) -> Option<MarkPlace> {
        lock(&self.last_read).clone()
    }

    /// Where the engine's replay failed. It replays the rewritten files last, even after an error in the others.
    pub(super) fn replay_failed_at(&self) -> Option<MarkPlace> {
        let place = lock(&self.last_append_read).clone();
        let short_of_the_newest = |(path, _): &MarkPlace| self.unsynced_from(path).is_none();
        place
            .filter(short_of_the_newest)
            .or_else(|| self.last_read())
    }

    /// Notes that the first `end` bytes of a file are durable.
    pub(super) fn raise(&self, path: &Path, end: u64) {
        let Some(file) = LogFile::parse(path) else {
            return;
        };
        self.extent.raise(file, end);
        if let Err(error) = lock(&self.mark_file).raise(file, end) {
            self.fail("log mark", &error);
        }
    }

    /// Makes the mark durable. The writer can raise it meanwhile, or on a slow disk each commit would wait for this sync too.
    pub(super) fn sync(&self) {
        let _syncing = lock(&self.syncing);
        let file = lock(&self.mark_file).take_unsynced();
        if let Some(Err(error)) = file.map(|it| it.sync()) {
            self.fail("log mark", &error);
        }
    }

    /// Records a failure; only the first one is kept.
    pub(super) fn fail(&self, what: &str, why: &dyn std::fmt::Display) {
        self.failure.send_if_modified(|failure| {
            if failure.is_some() {
                return false;
            }
            tracing::error!(target: LOG, what, %why, "the log has failed");
            *failure = Some(Failure {
                what: what.to_owned(),
                why: why.to_string(),
            });
            true
        });
    }

    /// The recorded failure, if any.
    pub(super) fn failure(&self) -> Option<Failure> {
        self.failure.borrow().clone()
    }

    /// Returns the recorded failure as an error.
    pub(super) fn check_health(&self) -> io::Result<()> {
        self.failure().map_or(Ok(()), |f| Err(io::Error::other(f)))
    }

    pub(super) fn watch(&self) -> watch::Receiver<Option<Failure>> {
        self.failure.subscribe()
    }
}
