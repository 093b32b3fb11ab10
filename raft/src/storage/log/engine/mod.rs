//! The adapter to raft-engine; nothing outside this folder uses it. [`Engine`] reads and writes entries, and
//! [`file_system`] puts the engine on the host's disk.
//!
//! It works around these properties of raft-engine 0.4.2:
//!
//! - A failed sync panics. [`FileHandle`](file_system::FileHandle) records the failure, reports success and refuses all later writes;
//!   [`Engine::write`] checks for the failure before it returns. A failed sync of the directory, after a new file is
//!   begun, still panics.
//! - A gap in a group's entries panics. The writer sends a compaction first ([`Round::compact`]).
//! - Opening truncates whatever is unreadable at the end of the newest file. [`DurableMark`] refuses that if those bytes
//!   were durable.
//! - Opening does not notice that an older file is missing, or cut between two records. [`DurableMark::check_files`] finds
//!   the cut, and the writer repeats in every file what each group should have.
//! - Opening ignores the files before a gap, and nothing deletes them later: see [`super::orphans`].
//! - Opening trusts what it reads, durable or not. [`Files`] makes it durable first.
//! - Purging counts live entries too against its threshold, and soon copies them all to free their files.
//!   [`Engine::purge_files`] lets it run only when there is something to gain.
//! - A read can race with the removal of old files. [`Engine::read`] retries before it reports an error.
//! - Blocks are cached per thread under a key that is not unique within the process: see [`on_fresh_thread`].
//! - It locks its directory and reports a lock that is held only as text ([`LOCKED`]). [`Engine::open`] waits for it.
//! - Entries must be protobuf messages: a `BytesValue` wraps our record.

mod file_system;

use self::file_system::Files;
use super::OpenError;
use super::durable_mark::{DurableMark, MarkPlace, lock};
use super::record;
use crate::storage::disk::{Disk, wait_for_lock};
use protobuf::well_known_types::BytesValue;
use raft_engine::{Command, Config, LogBatch, MessageExt, ReadableSize, RecoveryMode};
use std::io;
use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::sync::{Arc, Mutex};
use weir_admission::planted::Bug;

/// Key of a group's hard state.
const HARD: &[u8] = b"hard";

/// Start of the error when another process has the directory locked.
const LOCKED: &str = "Failed to lock file";

struct Record;

impl MessageExt for Record {
    type Entry = BytesValue;

    fn index(entry: &BytesValue) -> u64 {
        record::index_of(entry.get_value())
    }
}

/// Sizes of the log's files, in bytes.
#[derive(Clone, Copy, Debug)]
pub(super) struct Sizes {
    pub(super) file: u64,
    pub(super) files: u64,
}

/// The open engine.
pub(super) struct Engine {
    inner: raft_engine::Engine<Files>,
    mark: Arc<DurableMark>,
    sizes: Sizes,
    /// Held while old files are removed.
    purging: Mutex<()>,
}

impl Engine {
    /// Opens the engine in a directory that exists.
    pub(super) fn open(
        dir: &Path,
        disk: Arc<dyn Disk>,
        mark: Arc<DurableMark>,
        sizes: Sizes,
    ) -> Result<Self, OpenError> {
        let config = Config {
            dir: dir.to_string_lossy().into_owned(),
            recovery_mode: RecoveryMode::TolerateTailCorruption,
            // One thread, so that an error can be located and simulation is deterministic.
            recovery_threads: 1,
            batch_compression_threshold: ReadableSize(0),
            target_file_size: ReadableSize(sizes.file),
            purge_threshold: ReadableSize(sizes.files),
            ..Config::default()
        };
        let files = Arc::new(Files::new(disk, mark.clone()));
        let open = || {
            let (config, files) = (config.clone(), Arc::clone(&files));
            catch_panic(|| raft_engine::Engine::open_with_file_system(config, files))
        };
        let opened = wait_for_lock(
            open,
            |opened| matches!(opened, Ok(Err(error)) if error.to_string().contains(LOCKED)),
        );
        files.opened();
        match opened {
            Ok(Ok(inner)) => Ok(Self {
                inner,
                mark,
                sizes,
                purging: Mutex::new(()),
            }),
            Ok(Err(error)) => Err(locate_error(
                dir,
                &mark,
                mark.replay_failed_at(),
                error.to_string(),
            )),
            Err(panic) => Err(locate_error(dir, &mark, mark.replay_failed_at(), panic)),
        }
    }

    /// Writes a round with one write and one sync. An error is permanent.
    pub(super) fn write(&self, round: &mut Round) -> io::Result<()> {
        self.mark.check_health()?;
        let sync = !Bug::SyncSkipped.is_planted();
        let written = catch_panic(|| self.inner.write(&mut round.0, sync));
        match written {
            Ok(Ok(_)) => {}
            Ok(Err(error)) => self.mark.fail("log write", &error),
            Err(panic) => self.mark.fail("log write", &panic),
        }
        self.mark.check_health()
    }

    /// True if the next round begins a new file.
    pub(super) fn file_is_full(&self) -> bool {
        self.mark.appended() >= self.sizes.file
    }

    /// Indices of the entries that the engine holds for a group.
    pub(super) fn span(&self, group: u64) -> Option<Range<u64>> {
        let first = self.inner.first_index(group)?;
        Some(first..self.inner.last_index(group)? + 1)
    }

    /// The groups for which the engine holds anything.
    pub(super) fn groups(&self) -> Vec<u64> {
        self.inner.raft_groups()
    }

    /// The stored hard state of a group.
    pub(super) fn hard(&self, group: u64) -> Option<Vec<u8>> {
        self.inner.get(group, HARD)
    }

    /// Reads a group's records from the start of a range: all of them, or as many as fit into `max_bytes`, but at
    /// least one.
    pub(super) fn read(
        &self,
        group: u64,
        range: Range<u64>,
        max_bytes: Option<usize>,
    ) -> io::Result<Vec<Vec<u8>>> {
        let read = || {
            let mut found: Vec<BytesValue> = Vec::new();
            let (from, to) = (range.start, range.end);
            self.inner
                .fetch_entries_to::<Record>(group, from, to, max_bytes, &mut found)
                .map(|_| found)
        };
        let first = on_fresh_thread(read);
        let read = match first {
            Ok(Ok(_)) => first,
            Ok(Err(_)) | Err(_) => {
                // The engine may have moved the entries and removed their file between looking them up and reading
                // them. An error with purging locked out is real.
                let _purging = lock(&self.purging);
                on_fresh_thread(read)
            }
        };
        match read {
            Ok(Ok(mut found)) => Ok(found.iter_mut().map(BytesValue::take_value).collect()),
            Ok(Err(error)) => Err(io::Error::new(io::ErrorKind::InvalidData, error)),
            Err(panic) => Err(io::Error::new(io::ErrorKind::InvalidData, panic)),
        }
    }

    /// Reuses or deletes unneeded files, if they take enough room beside `live_bytes` of entries. An error is permanent.
    pub(super) fn purge_files(&self, live_bytes: u64) {
        let unneeded = (self.inner.get_used_size() as u64).saturating_sub(live_bytes);
        if unneeded <= self.sizes.files {
            return;
        }
        let _purging = lock(&self.purging);
        match on_fresh_thread(|| self.inner.purge_expired_files()) {
            Ok(Ok(_)) => {}
            Ok(Err(error)) => self.mark.fail("log purge", &error),
            Err(panic) => self.mark.fail("log purge", &panic),
        }
    }
}

/// Turns an error during opening into one that names the damaged place.
pub(super) fn locate_error(
    dir: &Path,
    mark: &DurableMark,
    place: Option<MarkPlace>,
    why: String,
) -> OpenError {
    if let Some(damage) = mark.damage() {
        return OpenError::Lost {
            path: damage.path,
            offset: damage.offset,
            synced: damage.synced,
        };
    }
    match place {
        Some((path, near)) => OpenError::Damaged { path, near, why },
        None => OpenError::Engine {
            dir: dir.to_path_buf(),
            why,
        },
    }
}

/// Runs a read of entries on a new thread and waits for it. The engine caches the last block per thread and
/// identifies it by file number and offset only: with two logs in one process, or after reopening one, it would
/// return entries of the wrong log. Reads that miss our own cache are rare and large, so a thread each is cheap.
#[expect(
    clippy::disallowed_methods,
    reason = "the caller waits, so nothing runs beside it"
)]
fn on_fresh_thread<T: Send>(run: impl FnOnce() -> T + Send) -> Result<T, String> {
    std::thread::scope(|scope| {
        let thread = std::thread::Builder::new().spawn_scoped(scope, || catch_panic(run));
        let thread = thread.map_err(|error| format!("no thread to read the log: {error}"))?;
        thread
            .join()
            .unwrap_or_else(|_| Err("the reading thread panicked".to_owned()))
    })
}

/// Runs library code that may panic and returns the panic's message. (With `panic = "abort"` the process ends
/// instead, as it must after a log failure anyway.)
fn catch_panic<T>(run: impl FnOnce() -> T) -> Result<T, String> {
    catch_unwind(AssertUnwindSafe(run)).map_err(|payload| {
        let text = payload.downcast_ref::<String>().cloned();
        let text = text.or_else(|| payload.downcast_ref::<&str>().map(|&text| text.to_owned()));
        text.unwrap_or_else(|| "panicked".to_owned())
    })
}

/// The batch that one write puts on disk.
#[derive(Default)]
pub(super) struct Round(LogBatch);

impl Round {
    /// Adds consecutive records.
    pub(super) fn append(&mut self, group: u64, records: Vec<Vec<u8>>) -> io::Result<()> {
        let entries: Vec<BytesValue> = records
            .into_iter()
            .map(|record| {
                let mut entry = BytesValue::default();
                entry.set_value(record);
                entry
            })
            .collect();
        self.0
            .add_entries::<Record>(group, &entries)
            .map_err(io::Error::other)
    }

    /// Drops the entries before an index.
    pub(super) fn compact(&mut self, group: u64, index: u64) {
        self.0.add_command(group, Command::Compact { index });
    }

    /// Drops all that the engine holds of a group, so that its log can begin again at any index.
    pub(super) fn clear(&mut self, group: u64) {
        self.0.add_command(group, Command::Clean);
    }

    /// Replaces the hard state of a group.
    pub(super) fn put_hard(&mut self, group: u64, hard: Vec<u8>) -> io::Result<()> {
        self.0
            .put(group, HARD.to_vec(), hard)
            .map_err(io::Error::other)
    }
}

/// The hard state with which the bytes of a [`Round`] end: after its key and length, before the engine's checksum.
pub(super) fn last_hard_state(written: &[u8]) -> Option<&[u8]> {
    let (items, _checksum) = written.split_last_chunk::<4>()?;
    let key = items.windows(HARD.len()).rposition(|bytes| bytes == HARD)?;
    items.get(key + HARD.len() + 1..)
}
