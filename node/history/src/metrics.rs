//! Metrics of the usage history.

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::{Registry, Unit};

/// Metrics of the usage history.
#[derive(Clone, Debug, Default)]
pub struct HistoryMetrics {
    store_up: Gauge,
    store_bytes: Gauge,
    store_errors: Counter,
    store_damaged: Counter,
    overflow: Counter,
    lost_rows: Counter,
}

impl HistoryMetrics {
    /// Adds these metrics to the registry of a node.
    pub fn register(&self, registry: &mut Registry) {
        registry.register(
            "history_store_up",
            "1 if the store of the usage history works",
            self.store_up.clone(),
        );
        registry.register_with_unit(
            "history_store",
            "Size of the rows in the usage history",
            Unit::Bytes,
            self.store_bytes.clone(),
        );
        registry.register(
            "history_store_errors",
            "Errors of the usage history's store",
            self.store_errors.clone(),
        );
        registry.register(
            "history_store_damaged",
            "Damaged stores of the usage history that were moved aside",
            self.store_damaged.clone(),
        );
        registry.register(
            "history_overflow",
            "Decisions counted under (other) in the usage history",
            self.overflow.clone(),
        );
        registry.register(
            "history_lost_rows",
            "Rows of the usage history dropped because they could not be written",
            self.lost_rows.clone(),
        );
    }

    /// Sets whether the store works, and the size of its rows.
    pub fn store(&self, up: bool, bytes: u64) {
        self.store_up.set(i64::from(up));
        self.store_bytes
            .set(i64::try_from(bytes).unwrap_or(i64::MAX));
    }

    /// Counts an error of the store.
    pub fn store_error(&self) {
        self.store_errors.inc();
    }

    /// Counts a damaged store.
    pub fn store_damaged(&self) {
        self.store_damaged.inc();
    }

    /// Counts decisions that had no row of their own.
    pub fn overflowed(&self, times: u64) {
        self.overflow.inc_by(times);
    }

    /// Whether the store works, and the number of damaged stores.
    #[cfg(test)]
    pub(crate) fn store_state(&self) -> (bool, u64) {
        (self.store_up.get() == 1, self.store_damaged.get())
    }

    /// Counts dropped rows.
    pub fn lost(&self, rows: u64) {
        self.lost_rows.inc_by(rows);
    }
}
