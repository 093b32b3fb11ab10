//! How much a node has ever written to its log, as one number that only grows: that of the newest file in the upper half,
//! its bytes in the lower. Peers tell an old copy of the data directory by it.

use super::mark_file::{Kind, LogFile};
use crate::storage::disk::{Disk, Open};
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// How much log this node found at its start, and how much it has written. Clones share what is written.
#[derive(Clone, Debug, Default)]
pub(crate) struct Extent {
    /// When the log was opened; never less than was durable before.
    pub(crate) found: u64,
    written: Arc<AtomicU64>,
}

impl Extent {
    /// How much of the log is durable; 0 until the first write after opening.
    pub(crate) fn written(&self) -> u64 {
        self.written.load(Ordering::Acquire)
    }

    /// Notes that the first `bytes` of a file are durable.
    pub(super) fn raise(&self, file: LogFile, bytes: u64) {
        if file.kind == Kind::Append {
            self.written
                .fetch_max(position(file, bytes), Ordering::Release);
        }
    }

    /// Measures the log right after the engine has cut it to its last record. The mark will not do: it may lag.
    pub(super) fn measured(mut self, disk: &dyn Disk, log_dir: &Path) -> io::Result<Extent> {
        let paths = disk
            .list(log_dir)?
            .into_iter()
            .map(|name| log_dir.join(name));
        let mut files = paths.filter_map(|path| Some((LogFile::parse(&path)?, path)));
        if let Some((file, path)) = files.rfind(|(file, _)| file.kind == Kind::Append) {
            self.found = position(file, disk.open(&path, Open::Read)?.size()?);
        }
        Ok(self)
    }
}

fn position(file: LogFile, bytes: u64) -> u64 {
    file.seq << 32 | bytes.min(u64::from(u32::MAX))
}
