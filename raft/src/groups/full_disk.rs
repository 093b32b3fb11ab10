//! Keeps a node from leading while its disk is full.

use super::Groups;
use crate::limits::{DISK_CHECK_EVERY, SUPERVISE_EVERY};
use crate::storage::disk::{Room, Space, SpaceReport};
use futures::future::{BoxFuture, join};
use std::path::PathBuf;
use std::sync::Arc;
use tokio::time::{sleep, timeout};

/// Lets writes that wait for space fail once it is dropped, so that the log's threads end with their node.
struct Watching(Space);

impl Drop for Watching {
    fn drop(&mut self) {
        self.0.unwatched();
    }
}

impl Groups {
    /// The room on this node's disk.
    pub fn space(&self) -> &Space {
        self.inner.gate.space()
    }

    /// Measures the file system of `data_dir` and acts on its [`Room`], until dropped. Without it, a full disk is a
    /// [failure](Groups::failed).
    pub fn watch_space(self, data_dir: PathBuf) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let _watching = Watching(self.space().clone());
            join(self.measure_space(data_dir), self.yield_while_full()).await;
        })
    }

    async fn measure_space(&self, data_dir: PathBuf) {
        loop {
            let (disk, dir) = (Arc::clone(&self.host().disk), data_dir.clone());
            match self
                .host()
                .threads
                .offload(move || disk.capacity(&dir))
                .await
            {
                Ok(capacity) => self.space().measured(capacity),
                Err(error) => tracing::warn!(%error, "free disk space cannot be measured"),
            }
            sleep(DISK_CHECK_EVERY).await;
        }
    }

    async fn yield_while_full(&self) {
        let mut reports = self.space().watch();
        let mut room = Room::Enough;
        loop {
            let report = *reports.borrow_and_update();
            if std::mem::replace(&mut room, report.room()) != room {
                log(&report);
                self.update_campaigning();
            }
            if report.is_full() {
                // What no peer takes now is offered again.
                self.hand_over_all(SUPERVISE_EVERY).await;
            }
            let _ = timeout(SUPERVISE_EVERY, reports.changed()).await;
        }
    }
}

fn log(report: &SpaceReport) {
    let available_bytes = report.capacity.map(|it| it.available);
    let needed_bytes = report.capacity.map(|it| 2 * it.reserve());
    let stopped = match report.room() {
        Room::Enough => return tracing::info!(available_bytes, "the disk has space again"),
        Room::Low => "leading",
        Room::Exhausted => "leading and replicating",
    };
    tracing::error!(
        available_bytes,
        needed_bytes,
        "the disk is full: this node stops {stopped} until space is freed"
    );
}
