//! Keeps a node from leading while its disk is full or hangs.

use super::Groups;
use crate::limits::{DISK_CHECK_EVERY, HUNG_AFTER_CHECKS, SUPERVISE_EVERY};
use crate::storage::disk::{Room, Space, SpaceReport};
use crate::storage::log::LogStore;
use futures::future::{BoxFuture, join4};
use std::path::PathBuf;
use std::sync::{Arc, PoisonError};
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
    /// [failure](Groups::failed). It also watches the node's [health](Groups::health).
    pub fn watch_space(self, data_dir: PathBuf) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let _watching = Watching(self.space().clone());
            let measure = self.measure_space(data_dir.clone());
            join4(
                measure,
                self.detect_hangs(),
                self.yield_while_full(),
                self.watch_health(&data_dir),
            )
            .await;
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

    /// Counts checks and not time, so that a pause of the whole process is not taken for one of its disk.
    async fn detect_hangs(&self) {
        let (mut last, mut checks) = (None, 0_u32);
        loop {
            sleep(SUPERVISE_EVERY).await;
            let log = self
                .inner
                .log
                .lock()
                .unwrap_or_else(PoisonError::into_inner);
            let write = log.as_ref().and_then(LogStore::write_under_way);
            let is_same = write.is_some() && std::mem::replace(&mut last, write) == write;
            let waits_for_disk = is_same && !self.space().get().is_full();
            checks = if waits_for_disk {
                checks.saturating_add(1)
            } else {
                0
            };
            if let Some(log) = log.as_ref().filter(|_| checks >= HUNG_AFTER_CHECKS) {
                // Otherwise the peers would take a disk that finishes no sync for the quickest.
                log.syncs()
                    .record(SUPERVISE_EVERY * checks.saturating_add(1));
            }
            self.space().set_hung(checks >= HUNG_AFTER_CHECKS);
        }
    }

    async fn yield_while_full(&self) {
        let mut reports = self.space().watch();
        let mut before = SpaceReport::default();
        loop {
            let report = *reports.borrow_and_update();
            if report.room() != before.room() {
                log(&before, &report);
                self.update_campaigning();
            }
            before = report;
            if report.fault().is_some() {
                // What no peer takes now is offered again.
                self.hand_over_all(SUPERVISE_EVERY).await;
            }
            let _ = timeout(SUPERVISE_EVERY, reports.changed()).await;
        }
    }
}

fn log(before: &SpaceReport, report: &SpaceReport) {
    let available_bytes = report.capacity.map(|it| it.available);
    let needed_bytes = report.capacity.map(|it| 2 * it.reserve());
    let stopped = match report.room() {
        Room::Enough if before.hangs() => return tracing::info!("the disk writes again"),
        Room::Exhausted if report.hangs() => {
            return tracing::error!(
                "the disk hangs: this node stops leading and replicating until its write returns"
            );
        }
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
