//! What a node shows of its disk's space, and how it starts without any.

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::gauge::ConstGauge;
use std::fmt;
use std::path::Path;
use weir_raft::Host;
use weir_raft::disk::{Room, Space};
use weir_raft::limits::DISK_CHECK_EVERY;

/// The released name of this module in log filters.
const LOG: &str = "weir_node::full_disk";

/// Reads the last measurement at each scrape.
#[derive(Debug)]
pub(crate) struct SpaceCollector(pub(crate) Space);

impl Collector for SpaceCollector {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let report = self.0.get();
        let mut gauge = |name, help, value: u64| {
            let metric = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
            ConstGauge::new(i64::try_from(value).unwrap_or(i64::MAX)).encode(metric)
        };
        let help = "1 while this node takes no requests for lack of disk space";
        gauge("disk_full", help, report.is_full().into())?;
        let help = "Free space on the file system of the data directory";
        let available = report.capacity.map(|it| it.available);
        available.map_or(Ok(()), |bytes| gauge("disk_available_bytes", help, bytes))
    }
}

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
