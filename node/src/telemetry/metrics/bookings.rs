//! Calls whose prices were booked as estimates.

use super::series::{Series, value_if};
use crate::limits::{METRIC_SERIES_MAX, UNPRICED_NAMES_MAX};
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::registry::Registry;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use weir_admission::{EstimateCause, TargetName};

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct Labels {
    target: String,
    cause: &'static str,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct Unpriced {
    target: String,
    what: String,
}

/// Cheap to clone; clones share their counts.
#[derive(Clone, Debug)]
pub(crate) struct BookingMetrics {
    estimated: Family<Labels, Counter>,
    series: Series<(), ()>,
    unpriced: Family<Unpriced, Counter>,
    unpriced_names: Arc<AtomicUsize>,
}

impl Default for BookingMetrics {
    fn default() -> BookingMetrics {
        BookingMetrics {
            estimated: Family::default(),
            series: Series::new(METRIC_SERIES_MAX),
            unpriced: Family::default(),
            unpriced_names: Arc::default(),
        }
    }
}

impl BookingMetrics {
    pub(super) fn register(&self, registry: &mut Registry) {
        registry.register(
            "estimated_calls",
            "Calls whose prices were booked as estimates, by target and cause",
            self.estimated.clone(),
        );
        registry.register(
            "unpriced_calls",
            "Calls that used something without a known price, by target and by what lacks the price",
            self.unpriced.clone(),
        );
    }

    /// Counts a call whose prices do not cover `what` for sure. True for the first such call.
    pub(crate) fn unpriced(&self, target: &TargetName, what: &str) -> bool {
        // The provider has chosen the name, and the encoder escapes nothing.
        let what = what.replace(
            |it: char| !it.is_ascii_alphanumeric() && !"._-".contains(it),
            "_",
        );
        let labels = |own| Unpriced {
            target: value_if(own, target.as_str()),
            what: value_if(own, &what),
        };
        let has_room = || self.unpriced_names.fetch_add(1, Ordering::Relaxed) < UNPRICED_NAMES_MAX;
        let is_named = self.unpriced.get(&labels(true)).is_some();
        self.unpriced
            .get_or_create(&labels(is_named || has_room()))
            .inc()
            == 0
    }

    /// Counts calls that were booked as estimates.
    pub(crate) fn estimated(&self, target: &TargetName, cause: EstimateCause, calls: u32) {
        self.series.lock().with(target, &(), |(), own| {
            let (target, cause) = (value_if(own, target.as_str()), cause.as_str());
            let counter = self.estimated.get_or_create(&Labels { target, cause });
            counter.inc_by(calls.into());
        });
    }
}
