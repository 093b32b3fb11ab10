//! The log's view of its disk: a write that finds no space waits for it.
//!
//! To Raft that is a slow disk, since nothing is acknowledged meanwhile. A write names its offset, so it can be repeated
//! however much of it was done. A sync cannot: after a failed one the system may have dropped the bytes.

use super::{Capacity, Disk, DiskFile, DiskLock, Open, Space, is_out_of_space};
use crate::host::{Host, Threads};
use crate::limits::DISK_CHECK_EVERY;
use std::io;
use std::path::Path;
use std::sync::Arc;

/// A disk, or one of its files.
struct WaitForSpace<T: ?Sized> {
    inner: Arc<T>,
    space: Space,
}

impl Space {
    /// The disk for a host's log.
    pub(crate) fn waiting_disk(&self, host: &Host) -> Arc<dyn Disk> {
        let (inner, space) = (Arc::clone(&host.disk), self.clone());
        match host.threads {
            Threads::Real | Threads::Pooled(_) => Arc::new(WaitForSpace { inner, space }),
            // Nothing may block there. The writer's task waits before it writes.
            Threads::Simulated(_) => inner,
        }
    }
}

impl<T: ?Sized> WaitForSpace<T> {
    /// Waits only while the node watches its space: before and after, nobody would tell why it hangs.
    #[expect(
        clippy::disallowed_methods,
        reason = "only the log's real threads get here"
    )]
    fn persist<R>(&self, write: impl Fn(&T) -> io::Result<R>) -> io::Result<R> {
        let must_wait = |result: &io::Result<R>| {
            result.as_ref().is_err_and(is_out_of_space) && self.space.get().capacity.is_some()
        };
        let mut result = write(&self.inner);
        if must_wait(&result) {
            self.space.waiting(|| {
                while must_wait(&result) {
                    std::thread::sleep(DISK_CHECK_EVERY);
                    result = write(&self.inner);
                }
            });
        }
        result
    }
}

impl Disk for WaitForSpace<dyn Disk> {
    fn open(&self, path: &Path, mode: Open) -> io::Result<Arc<dyn DiskFile>> {
        let inner = self.persist(|disk| disk.open(path, mode))?;
        let space = self.space.clone();
        Ok(Arc::new(WaitForSpace { inner, space }))
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        self.persist(|disk| disk.remove(path))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.persist(|disk| disk.rename(from, to))
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<String>> {
        self.inner.list(dir)
    }

    fn create_dir(&self, dir: &Path) -> io::Result<()> {
        self.inner.create_dir(dir)
    }

    fn lock(&self, path: &Path) -> io::Result<Option<Box<dyn DiskLock>>> {
        self.inner.lock(path)
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        self.inner.sync_dir(dir)
    }

    fn capacity(&self, dir: &Path) -> io::Result<Capacity> {
        self.inner.capacity(dir)
    }
}

impl DiskFile for WaitForSpace<dyn DiskFile> {
    fn size(&self) -> io::Result<u64> {
        self.inner.size()
    }

    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        self.inner.read_at(buffer, offset)
    }

    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        self.persist(|file| file.write_at(bytes, offset))
    }

    fn reserve(&self, offset: u64, len: u64) -> io::Result<()> {
        // The log does without.
        self.inner.reserve(offset, len)
    }

    fn truncate(&self, len: u64) -> io::Result<()> {
        self.persist(|file| file.truncate(len))
    }

    fn sync(&self) -> io::Result<()> {
        self.inner.sync()
    }

    fn drop_cache(&self) {
        self.inner.drop_cache();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::disk::SpaceReport;
    use crate::storage::disk::sim::{Fault, SimDisk};

    #[tokio::test]
    async fn a_write_waits_until_there_is_space_or_its_node_ends() {
        for is_freed in [true, false] {
            let (dir, disk, space) = (
                tempfile::tempdir().unwrap(),
                SimDisk::new(),
                Space::default(),
            );
            space.measured(disk.capacity(dir.path()).unwrap());
            let host = Host {
                disk: Arc::new(disk.clone()),
                ..Host::real()
            };
            let file = space
                .waiting_disk(&host)
                .open(&dir.path().join("log"), Open::Create)
                .unwrap();
            disk.set_fault(Fault::Full);
            let mut write = tokio::task::spawn_blocking(move || file.write_at(b"entry", 0));
            let mut reports = space.watch();
            tokio::select! {
                _ = reports.wait_for(SpaceReport::is_full) => {}
                written = &mut write => panic!("it did not wait: {written:?}"),
            }
            if is_freed {
                disk.set_fault(Fault::None);
            } else {
                space.unwatched();
            }
            assert_eq!(write.await.unwrap().is_ok(), is_freed);
            assert!(!space.get().is_full());
        }
    }
}
