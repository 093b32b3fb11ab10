//! The host's disk as raft-engine's file system. Every write, sync and truncation passes the [`DurableMark`].

use crate::limits;
use crate::storage::disk::{Disk, DiskFile, Open};
use crate::storage::log::durable_mark::DurableMark;
use crate::storage::log::mark_file::LogFile;
use raft_engine::env::{FileSystem, Handle, Permission, WriteExt};
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

/// Our disk as the engine's file system.
pub(super) struct Files {
    disk: Arc<dyn Disk>,
    mark: Arc<DurableMark>,
    /// True until the engine has read its files; those that it opens later are reused, and their bytes are old.
    opening: AtomicBool,
}

impl Files {
    pub(super) fn new(disk: Arc<dyn Disk>, mark: Arc<DurableMark>) -> Files {
        Files {
            disk,
            mark,
            opening: AtomicBool::new(true),
        }
    }

    /// The engine has read its files.
    pub(super) fn opened(&self) {
        self.opening.store(false, Ordering::Release);
    }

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
pub(super) struct FileHandle {
    file: Arc<dyn DiskFile>,
    path: PathBuf,
    mark: Arc<DurableMark>,
    disk: Arc<dyn Disk>,
    /// End of the last write since the file was opened.
    written: AtomicU64,
    /// Whether the file's directory entry is durable.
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
        self.mark.syncs_done.fetch_add(1, Ordering::Relaxed);
        if let Some(dir) = self.path.parent()
            && !self.named.load(Ordering::Acquire)
        {
            self.disk.sync_dir(dir)?;
            self.mark.syncs_done.fetch_add(1, Ordering::Relaxed);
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
pub(super) struct Cursor {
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
