//! The real disk, with a tripwire around everything that changes it.

use super::tripwire::{Tripwire, die, is_log};
use super::{Moment, Step};
use rustix::io::Errno;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use weir_raft::disk::{Capacity, Disk, DiskFile, DiskLock, Open, RealDisk};

pub(super) struct TrappedDisk(pub(super) Arc<Tripwire>);

impl TrappedDisk {
    /// Takes its name from a file.
    fn unlink(&self, path: &Path, change: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
        let step = is_log(path).then_some(Step::Retire);
        self.0.pass(step.as_slice(), Moment::Before);
        change()?;
        self.0.pass(step.as_slice(), Moment::Done);
        Ok(())
    }
}

impl Disk for TrappedDisk {
    fn open(&self, path: &Path, mode: Open) -> io::Result<Arc<dyn DiskFile>> {
        Ok(Arc::new(TrappedFile {
            file: RealDisk.open(path, mode)?,
            path: path.into(),
            tripwire: Arc::clone(&self.0),
            unsynced: Mutex::default(),
        }))
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        self.unlink(path, || RealDisk.remove(path))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.unlink(from, || RealDisk.rename(from, to))?;
        self.0
            .pass(self.0.snapshot_step(to).as_slice(), Moment::Done);
        Ok(())
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<String>> {
        RealDisk.list(dir)
    }

    fn create_dir(&self, dir: &Path) -> io::Result<()> {
        RealDisk.create_dir(dir)
    }

    fn lock(&self, path: &Path) -> io::Result<Option<Box<dyn DiskLock>>> {
        RealDisk.lock(path)
    }

    fn capacity(&self, dir: &Path) -> io::Result<Capacity> {
        let mut capacity = RealDisk.capacity(dir)?;
        if self.0.disk_is_full() {
            capacity.available = 0;
        }
        Ok(capacity)
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        RealDisk.sync_dir(dir)
    }
}

struct TrappedFile {
    file: Arc<dyn DiskFile>,
    path: PathBuf,
    tripwire: Arc<Tripwire>,
    /// The steps of the last write, until it is synced.
    unsynced: Mutex<Vec<Step>>,
}

impl TrappedFile {
    fn unsynced(&self) -> MutexGuard<'_, Vec<Step>> {
        self.unsynced.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl DiskFile for TrappedFile {
    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        if self.tripwire.disk_is_full() && offset + bytes.len() as u64 > self.size()? {
            return Err(Errno::NOSPC.into());
        }
        let steps = self.tripwire.steps_of_write(&self.path, bytes, offset);
        if offset == 0 || is_log(&self.path) {
            self.tripwire.pass(&steps, Moment::Before);
        }
        if self.tripwire.springs(&steps, Moment::Torn) {
            let (half, _) = bytes.split_at(bytes.len() / 2);
            self.file.write_at(half, offset)?;
            die();
        }
        *self.unsynced() = steps;
        self.file.write_at(bytes, offset)
    }

    fn sync(&self) -> io::Result<()> {
        let steps = std::mem::take(&mut *self.unsynced());
        self.tripwire.pass(&steps, Moment::Written);
        self.file.sync()?;
        self.tripwire.pass(&steps, Moment::Synced);
        Ok(())
    }

    fn size(&self) -> io::Result<u64> {
        self.file.size()
    }

    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        self.file.read_at(buffer, offset)
    }

    fn reserve(&self, offset: u64, len: u64) -> io::Result<()> {
        self.file.reserve(offset, len)
    }

    fn truncate(&self, len: u64) -> io::Result<()> {
        self.file.truncate(len)
    }

    fn drop_cache(&self) {
        self.file.drop_cache();
    }
}
