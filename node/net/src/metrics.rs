//! Connection metrics, by port.

use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct PortLabels {
    port: &'static str,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct ClosedLabels {
    port: &'static str,
    reason: &'static str,
}

/// Counts the connections of all ports. Clones share their counts.
#[derive(Clone, Debug, Default)]
pub struct ConnectionMetrics {
    open: Family<PortLabels, Gauge>,
    closed: Family<ClosedLabels, Counter>,
}

impl ConnectionMetrics {
    /// Adds these metrics to the registry of a node.
    pub fn register(&self, registry: &mut Registry) {
        registry.register(
            "connections",
            "Open connections, by port",
            self.open.clone(),
        );
        registry.register(
            "closed_connections",
            "Connections that the node closed, by port and reason: full, unused or idle (at the limit), or silent",
            self.closed.clone(),
        );
    }

    /// The counters of the port with this label.
    pub fn port_metrics(&self, port: &'static str) -> PortMetrics {
        PortMetrics {
            port,
            open: self.open.get_or_create_owned(&PortLabels { port }),
            closed: self.closed.clone(),
        }
    }
}

/// Why a node closed a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClosedConnection {
    /// At the limit, and no connection could be evicted.
    Full,
    /// Evicted at the limit: it had never made a call.
    Unused,
    /// Evicted at the limit: it was idle.
    Idle,
    /// Too few bytes arrived in time.
    Silent,
}

/// Counts the connections of one port.
#[derive(Clone, Debug)]
pub struct PortMetrics {
    port: &'static str,
    open: Gauge,
    closed: Family<ClosedLabels, Counter>,
}

impl PortMetrics {
    /// A connection was accepted.
    pub fn opened(&self) {
        self.open.inc();
    }

    /// A connection that was accepted has ended.
    pub fn gone(&self) {
        self.open.dec();
    }

    /// A connection was closed.
    pub fn closed(&self, why: ClosedConnection) {
        let reason = match why {
            ClosedConnection::Full => "full",
            ClosedConnection::Unused => "unused",
            ClosedConnection::Idle => "idle",
            ClosedConnection::Silent => "silent",
        };
        let port = self.port;
        self.closed
            .get_or_create(&ClosedLabels { port, reason })
            .inc();
    }
}
