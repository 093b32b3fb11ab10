//! Metrics of certificates and handshakes.

use super::port::{Refusal, Refused};
use super::{Port, Presented};
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::{ConstGauge, Gauge};
use std::fmt;
use weir_tls::{CertificateError, Tls};

type Label = (&'static str, &'static str);

#[derive(Clone, Debug)]
pub(super) struct TlsMetrics {
    tls: Tls,
    connections: Family<[Label; 2], Counter>,
    refused_calls: Family<[Label; 2], Counter>,
}

/// Every value of [`reason`].
const REASONS: [&str; 6] = [
    "expired",
    "not_yet_valid",
    "untrusted",
    "invalid",
    "plain",
    "not_a_node",
];

fn reason(why: &Refusal) -> &'static str {
    match why {
        Refusal::Certificate(CertificateError::Expired(_)) => "expired",
        Refusal::Certificate(CertificateError::NotYetValid(_)) => "not_yet_valid",
        Refusal::Certificate(CertificateError::UnknownAuthority) => "untrusted",
        Refusal::Certificate(_) | Refusal::Unverified => "invalid",
        Refusal::Plain => "plain",
        Refusal::NotANode => "not_a_node",
    }
}

/// A time for each of the files `cert` and `ca`.
fn by_file(cert: Option<u64>, ca: Option<u64>) -> Family<[Label; 1], Gauge> {
    let family = Family::<[Label; 1], Gauge>::default();
    for (file, unix_s) in [("cert", cert), ("ca", ca)] {
        let unix_s = i64::try_from(unix_s.unwrap_or_default()).unwrap_or(i64::MAX);
        family.get_or_create(&[("file", file)]).set(unix_s);
    }
    family
}

impl TlsMetrics {
    pub(super) fn new(tls: Tls) -> TlsMetrics {
        let metrics = TlsMetrics {
            tls,
            connections: Family::default(),
            refused_calls: Family::default(),
        };
        // Prometheus sees no increase in the first value of a series.
        for port in [Port::Client, Port::Peer] {
            for reason in REASONS {
                metrics.refused_calls(port, reason);
            }
        }
        metrics
    }

    fn refused_calls(&self, port: Port, reason: &'static str) -> Counter {
        let labels = [("port", port.name()), ("reason", reason)];
        self.refused_calls.get_or_create_owned(&labels)
    }

    /// The verdict on a refused connection, which counts its requests.
    pub(super) fn refused(&self, port: Port, why: Refusal) -> Refused {
        let calls = self.refused_calls(port, reason(&why));
        Refused { why, calls }
    }

    /// Counts a connection. It has no verdict if its handshake failed.
    pub(super) fn count(&self, port: Port, verdict: Option<&Result<Presented, Refusal>>) {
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
        let expiry = by_file(self.tls.cert_until(), Some(self.tls.ca_until()));
        let overdue = by_file(self.tls.cert_overdue_from(), self.tls.ca_overdue_from());
        let overdue_clients = ConstGauge::new(self.tls.overdue_clients() as u64);
        let failing = ConstGauge::new(i64::from(self.tls.is_failing()));
        let all: [(&str, &str, &dyn EncodeMetric); 6] = [
            (
                "tls_expiry_timestamp_seconds",
                "When the first certificate in force from this file expires, in Unix time.",
                &expiry,
            ),
            (
                "tls_renewal_overdue_timestamp_seconds",
                "From when the renewal of this node's certificate, or of its authority, is overdue, in Unix time.",
                &overdue,
            ),
            (
                "tls_overdue_clients",
                "Names of connected clients whose certificates are overdue for renewal.",
                &overdue_clients,
            ),
            (
                "tls_refused_calls",
                "Calls refused for their connection's certificate or lack of TLS, by port and reason.",
                &self.refused_calls,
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
