//! Metrics of certificates and handshakes.

use super::{Port, Presented, Verdict};
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::{ConstGauge, Gauge};
use std::fmt;
use weir_tls::Tls;

type Label = (&'static str, &'static str);

#[derive(Clone, Debug)]
pub(super) struct TlsMetrics {
    tls: Tls,
    connections: Family<[Label; 2], Counter>,
}

impl TlsMetrics {
    pub(super) fn new(tls: Tls) -> TlsMetrics {
        let connections = Family::default();
        TlsMetrics { tls, connections }
    }

    /// Counts a connection. It has no verdict if its handshake failed.
    pub(super) fn count(&self, port: Port, verdict: Option<&Verdict>) {
        let result = match verdict {
            Some(Ok(Presented::Node(_))) => "node",
            Some(Ok(Presented::Client(_))) => "client",
            Some(Ok(Presented::Anonymous)) => "anonymous",
            Some(Ok(Presented::Plain)) => "plain",
            Some(Err(_)) => "refused",
            None => "failed",
        };
        let labels = [("port", port.name()), ("result", result)];
        self.connections.get_or_create(&labels).inc();
    }
}

impl Collector for TlsMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let expiry = Family::<[Label; 1], Gauge>::default();
        let cert_until = self.tls.cert_until().unwrap_or_default();
        for (file, until) in [("cert", cert_until), ("ca", self.tls.ca_until())] {
            let until = i64::try_from(until).unwrap_or(i64::MAX);
            expiry.get_or_create(&[("file", file)]).set(until);
        }
        let failing = ConstGauge::new(i64::from(self.tls.is_failing()));
        let all: [(&str, &str, &dyn EncodeMetric); 3] = [
            (
                "tls_expiry_timestamp_seconds",
                "When the first certificate in force from this file expires, in Unix time.",
                &expiry,
            ),
            (
                "tls_reload_failing",
                "1 while the files cannot be used, so that earlier certificates are in force.",
                &failing,
            ),
            (
                "tls_connections",
                "Connections by port and result: node, client, anonymous, plain, refused or failed.",
                &self.connections,
            ),
        ];
        for (name, help, metric) in all {
            metric.encode(encoder.encode_descriptor(name, help, None, metric.metric_type())?)?;
        }
        Ok(())
    }
}
