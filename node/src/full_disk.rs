//! What a node shows of its disk's space, and how it starts without any.

use crate::admin_port;
use crate::health::Readiness;
use crate::metrics::Metrics;
use crate::server::serve_admin;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::gauge::ConstGauge;
use std::fmt;
use std::path::Path;
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use weir_raft::Host;
use weir_raft::disk::{Room, Space};
use weir_raft::limits::DISK_CHECK_EVERY;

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
    /// `None` if there is room to start.
    pub(crate) fn find(host: &'a Host, data_dir: &'a Path) -> Option<Self> {
        let space = Space::default();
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

    /// Serves probes and metrics until there is room.
    pub(crate) async fn wait(self, admin: TcpListener) {
        tracing::error!("the disk is full: this node starts when space is freed");
        let metrics = Metrics::default();
        metrics.collect(Box::new(SpaceCollector(self.space.clone())));
        let counters = metrics.port_metrics("admin");
        let router = admin_port::router(metrics, watch::channel(Readiness::DiskFull).1, 0);
        let cut = CancellationToken::new();
        let _cut_when_done = cut.clone().drop_guard();
        let freed = async {
            while self.is_exhausted() {
                tokio::time::sleep(DISK_CHECK_EVERY).await;
            }
        };
        tokio::select! {
            () = serve_admin(Some(admin), router, counters, cut) => {}
            () = freed => {}
        }
    }
}
