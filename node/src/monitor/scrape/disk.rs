//! Metrics of the space on the data directory's disk.

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::gauge::ConstGauge;
use std::fmt;
use weir_raft::disk::Space;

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
