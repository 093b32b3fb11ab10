//! The adapter to raft-engine; no other file uses it.
//!
//! It works around these properties of raft-engine 0.4.2:
//!
//! - A failed sync panics. [`FileHandle`] records the failure, reports success and refuses all later writes;
//!   [`Engine::write`] checks for the failure before it returns. A failed sync of the directory, after a new file is
//!   begun, still panics.
//! - A gap in a group's entries panics. The writer sends a compaction first ([`Round::compact`]).
//! - Opening truncates whatever is unreadable at the end of the newest file. [`DurableMark`] refuses that if those bytes
//!   were durable.
//! - Opening does not notice that an older file is missing, or cut between two records. [`DurableMark::check_files`] finds
//!   the cut, and the writer repeats in every file what each group should have.
//! - Opening ignores the files before a gap, and nothing deletes them later: see [`super::orphans`].
//! - Opening trusts what it reads, durable or not. [`Files::settle`] makes it durable first.
//! - Purging counts live entries too against its threshold, and soon copies them all to free their files.
//!   [`Engine::purge_files`] lets it run only when there is something to gain.
//! - A read can race with the removal of old files. [`Engine::read`] retries before it reports an error.
//! - Blocks are cached per thread under a key that is not unique within the process: see [`on_fresh_thread`].
//! - It locks its directory and reports a lock that is held only as text ([`LOCKED`]). [`Engine::open`] waits for it.
//! - Entries must be protobuf messages: a `BytesValue` wraps our record.

use super::OpenError;
use super::durable_mark::{DurableMark, Place, lock};
use super::mark_file::LogFile;
use super::record;
use crate::limits;
use crate::storage::disk::{Disk, DiskFile, Open, wait_for_lock};
use protobuf::well_known_types::BytesValue;
use raft_engine::env::{FileSystem, Handle, Permission, WriteExt};
use raft_engine::{Command, Config, LogBatch, MessageExt, ReadableSize, RecoveryMode};
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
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
        let files = Arc::new(Files {
            disk,
            mark: mark.clone(),
            opening: AtomicBool::new(true),
        });
        let open = || {
            let (config, files) = (config.clone(), Arc::clone(&files));
            catch_panic(|| raft_engine::Engine::open_with_file_system(config, files))
        };
        let opened = wait_for_lock(
            open,
            |opened| matches!(opened, Ok(Err(error)) if error.to_string().contains(LOCKED)),
        );
        files.opening.store(false, Ordering::Release);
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
    place: Option<Place>,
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

/// What one write puts on disk.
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

/// Our disk as the engine's file system.
struct Files {
    disk: Arc<dyn Disk>,
    mark: Arc<DurableMark>,
    /// True until the engine has read its files; those that it opens later are reused, and their bytes are old.
    opening: AtomicBool,
}

impl Files {
    fn handle(&self, path: &Path, mode: Open) -> io::Result<FileHandle> {
        Ok(FileHandle {
            file: self.disk.open(path, mode)?,
            path: path.to_path_buf(),
            mark: self.mark.clone(),
            disk: self.disk.clone(),
            written: AtomicU64::new(0),
            named: AtomicBool::new(false),
        })
    }
}

impl Files {
    /// Makes a file durable before the engine reads it. After a kill or a failed sync the system may serve bytes that
    /// are not on disk. Once read they count as stored: if a leader sends them again, they are acknowledged without
    /// another write. Syncing is not enough, because after a failed sync the system takes them for written.
    fn settle(&self, path: &Path) -> io::Result<()> {
        let Some(from) = self.mark.unsynced_from(path) else {
            return Ok(());
        };
        let handle = self.handle(path, Open::Write)?;
        let mut buffer = vec![0; limits::LOG_REPEAT_BYTES];
        let mut end = from;
        loop {
            let read = handle.file.read_at(&mut buffer, end)?;
            let Some(bytes) = buffer.get(..read).filter(|bytes| !bytes.is_empty()) else {
                break;
            };
            handle.file.write_at(bytes, end)?;
            end += read as u64;
        }
        if end > from {
            handle.sync_all()?;
        }
        Ok(())
    }

    /// Called before a log file disappears: the durable mark may still name it, and after a power cut the file would
    /// be missed.
    fn release(&self, path: &Path) -> io::Result<()> {
        if LogFile::parse(path).is_some() {
            self.mark.sync();
            self.mark.check_health()?;
        }
        Ok(())
    }
}

impl FileSystem for Files {
    type Handle = FileHandle;
    type Reader = Cursor;
    type Writer = Cursor;

    fn create<P: AsRef<Path>>(&self, path: P) -> io::Result<FileHandle> {
        self.handle(path.as_ref(), Open::Create)
    }

    fn open<P: AsRef<Path>>(&self, path: P, permission: Permission) -> io::Result<FileHandle> {
        let mode = match permission {
            Permission::ReadOnly => Open::Read,
            Permission::ReadWrite => Open::Write,
        };
        if self.opening.load(Ordering::Acquire) {
            let path = path.as_ref();
            self.settle(path)
                .map_err(|error| io::Error::other(format!("{}: {error}", path.display())))?;
        }
        self.handle(path.as_ref(), mode)
    }

    fn delete<P: AsRef<Path>>(&self, path: P) -> io::Result<()> {
        self.release(path.as_ref())?;
        self.disk.remove(path.as_ref())
    }

    fn rename<P: AsRef<Path>>(&self, from: P, to: P) -> io::Result<()> {
        self.release(from.as_ref())?;
        self.disk.rename(from.as_ref(), to.as_ref())
    }

    fn new_reader(&self, handle: Arc<FileHandle>) -> io::Result<Cursor> {
        Ok(Cursor { handle, offset: 0 })
    }

    fn new_writer(&self, handle: Arc<FileHandle>) -> io::Result<Cursor> {
        Ok(Cursor { handle, offset: 0 })
    }
}

/// An open log file.
struct FileHandle {
    file: Arc<dyn DiskFile>,
    path: PathBuf,
    mark: Arc<DurableMark>,
    disk: Arc<dyn Disk>,
    /// End of the last write since the file was opened.
    written: AtomicU64,
    /// Whether its directory entry is durable.
    named: AtomicBool,
}

impl FileHandle {
    fn truncate(&self, len: u64) -> io::Result<()> {
        self.mark.check_health()?;
        self.mark.check_truncate(&self.path, len)?;
        self.note(self.file.truncate(len))
    }

    /// Syncs the file and, the first time, its directory: the durable mark must not cover a file that a power
    /// cut could still remove.
    fn sync_all(&self) -> io::Result<()> {
        self.file.sync()?;
        if let Some(dir) = self.path.parent()
            && !self.named.load(Ordering::Acquire)
        {
            self.disk.sync_dir(dir)?;
            self.named.store(true, Ordering::Release);
        }
        Ok(())
    }

    /// Records a disk error as the log's failure, whatever the engine does with it.
    fn note<T>(&self, result: io::Result<T>) -> io::Result<T> {
        result.inspect_err(|error| {
            let what = format!("log file {}", self.path.display());
            self.mark.fail(&what, error);
        })
    }
}

impl Handle for FileHandle {
    fn truncate(&self, offset: usize) -> io::Result<()> {
        self.truncate(offset as u64)
    }

    fn file_size(&self) -> io::Result<usize> {
        usize::try_from(self.file.size()?).map_err(io::Error::other)
    }

    fn sync(&self) -> io::Result<()> {
        // The engine does not write a file while it syncs it, so this is what the sync covers.
        let end = self.written.load(Ordering::Acquire);
        if self.mark.failure().is_none() && self.note(self.sync_all()).is_ok() {
            self.mark.raise(&self.path, end);
        }
        Ok(())
    }
}

/// A read or write position in a log file.
struct Cursor {
    handle: Arc<FileHandle>,
    offset: u64,
}

impl Read for Cursor {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.handle.mark.reading(&self.handle.path, self.offset);
        let read = self.handle.file.read_at(buffer, self.offset)?;
        self.offset += read as u64;
        Ok(read)
    }
}

impl Write for Cursor {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let handle = &self.handle;
        handle.mark.check_health()?;
        handle.note(handle.file.write_at(bytes, self.offset))?;
        self.offset += bytes.len() as u64;
        handle.written.store(self.offset, Ordering::Release);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Seek for Cursor {
    fn seek(&mut self, to: SeekFrom) -> io::Result<u64> {
        let (base, by) = match to {
            SeekFrom::Start(offset) => (offset, 0),
            SeekFrom::Current(by) => (self.offset, by),
            SeekFrom::End(by) => (self.handle.file.size()?, by),
        };
        self.offset = base
            .checked_add_signed(by)
            .ok_or_else(|| io::Error::from(io::ErrorKind::InvalidInput))?;
        Ok(self.offset)
    }
}

impl WriteExt for Cursor {
    fn truncate(&mut self, offset: usize) -> io::Result<()> {
        self.handle.truncate(offset as u64)?;
        self.offset = offset as u64;
        Ok(())
    }

    fn allocate(&mut self, offset: usize, size: usize) -> io::Result<()> {
        self.handle.mark.check_health()?;
        self.handle.file.reserve(offset as u64, size as u64)
    }
}
