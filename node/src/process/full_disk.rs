//! How a node starts when its disk is full.

use std::path::Path;
use weir_raft::Host;
use weir_raft::disk::{Room, Space};
use weir_raft::limits::DISK_CHECK_EVERY;

/// The released name of this module in log filters.
const LOG: &str = "weir_node::full_disk";

/// A disk on which a node cannot start yet, since that takes a few writes.
pub(crate) struct FullDisk<'a> {
    host: &'a Host,
    data_dir: &'a Path,
    space: Space,
}

impl<'a> FullDisk<'a> {
    /// Checks whether the disk is too full to start on; `None` if there is room. Measurements go to `space`.
    pub(crate) fn find(host: &'a Host, data_dir: &'a Path, space: Space) -> Option<Self> {
        Some(FullDisk {
            host,
            data_dir,
            space,
        })
        .filter(FullDisk::is_exhausted)
    }

    fn is_exhausted(&self) -> bool {
        // The start reports what is wrong with a directory that cannot be measured.
        self.host
            .disk
            .capacity(self.data_dir)
            .is_ok_and(|capacity| {
                self.space.measured(capacity);
                self.space.get().room() == Room::Exhausted
            })
    }

    /// Resolves when there is room.
    pub(crate) async fn wait(self) {
        tracing::error!(target: LOG, "the disk is full: this node starts when space is freed");
        while self.is_exhausted() {
            tokio::time::sleep(DISK_CHECK_EVERY).await;
        }
    }
}
