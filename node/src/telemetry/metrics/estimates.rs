//! Accuracy of the estimates that calls were charged.

use super::series::{Series, value_if};
use crate::limits::METRIC_HISTOGRAMS_MAX;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::histogram::Histogram;
use prometheus_client::registry::Registry;
use weir_admission::{DimensionName, TargetName};

/// Histogram buckets for the ratio of use to charge, finer around 1.
const RATIOS: [f64; 12] = [
    0.1, 0.25, 0.5, 0.75, 0.9, 1.0, 1.1, 1.25, 1.5, 2.0, 4.0, 10.0,
];

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct Labels {
    target: String,
    dimension: String,
}

/// Metrics on the accuracy of estimates. Cheap to clone; clones share their counts.
#[derive(Clone, Debug)]
pub struct EstimateMetrics {
    ratios: Family<Labels, Histogram, fn() -> Histogram>,
    series: Series<DimensionName, Option<Histogram>>,
}

/// The units that a call was charged in one dimension, and those that it used.
pub(crate) struct Measured<'a> {
    pub(crate) target: &'a TargetName,
    pub(crate) dimension: &'a DimensionName,
    pub(crate) charged: u64,
    pub(crate) used: u64,
}

impl Default for EstimateMetrics {
    fn default() -> EstimateMetrics {
        EstimateMetrics {
            ratios: Family::new_with_constructor(|| Histogram::new(RATIOS)),
            series: Series::new(METRIC_HISTOGRAMS_MAX),
        }
    }
}

impl EstimateMetrics {
    pub(super) fn register(&self, registry: &mut Registry) {
        registry.register(
            "estimate_error_ratio",
            "Units used divided by units charged at admission, for successful calls, by target and dimension",
            self.ratios.clone(),
        );
    }

    /// Records settled calls. Those that were charged nothing have no ratio.
    pub(crate) fn settled<'a>(&self, calls: impl IntoIterator<Item = Measured<'a>>) {
        let mut series = self.series.lock();
        for call in calls.into_iter().filter(|call| call.charged > 0) {
            series.with(call.target, call.dimension, |histogram, own| {
                let histogram = histogram.get_or_insert_with(|| {
                    self.ratios.get_or_create_owned(&Labels {
                        target: value_if(own, call.target.as_str()),
                        dimension: value_if(own, call.dimension.as_str()),
                    })
                });
                histogram.observe(call.used as f64 / call.charged as f64);
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::limits::METRIC_HISTOGRAMS_MAX;
    use crate::telemetry::metrics::{Measured, Metrics};
    use weir_admission::{DimensionName, TargetName};

    fn settled(metrics: &Metrics, target: &str, charged: u64, used: u64) {
        let target = TargetName::new(target).unwrap();
        let dimension = DimensionName::new("tokens").unwrap();
        metrics.estimates().settled([Measured {
            target: &target,
            dimension: &dimension,
            charged,
            used,
        }]);
    }

    fn assert_line(metrics: &Metrics, line: &str) {
        let text = metrics.render().unwrap();
        assert!(
            text.lines().any(|found| found == line),
            "{line}\nis missing in\n{text}"
        );
    }

    #[test]
    fn the_ratio_is_use_divided_by_charge() {
        let metrics = Metrics::default();
        for (charged, used) in [(1_000, 1_000), (1_000, 500), (1_000, 3_000), (0, 7), (8, 0)] {
            settled(&metrics, "a", charged, used);
        }
        let labels = r#"target="a",dimension="tokens""#;
        for (bound, count) in [
            ("0.1", 1),
            ("0.5", 2),
            ("0.9", 2),
            ("1.0", 3),
            ("2.0", 3),
            ("4.0", 4),
        ] {
            let name = "weir_estimate_error_ratio_bucket";
            assert_line(
                &metrics,
                &format!(r#"{name}{{le="{bound}",{labels}}} {count}"#),
            );
        }
        assert_line(
            &metrics,
            &format!("weir_estimate_error_ratio_sum{{{labels}}} 4.5"),
        );
        assert_line(
            &metrics,
            &format!("weir_estimate_error_ratio_count{{{labels}}} 4"),
        );
    }

    #[test]
    fn histograms_beyond_the_bound_are_counted_together() {
        let metrics = Metrics::default();
        for number in 0..METRIC_HISTOGRAMS_MAX + 7 {
            settled(&metrics, &format!("pool/{number:05}"), 1, 1);
        }
        settled(&metrics, "pool/00000", 1, 1);
        let name = "weir_estimate_error_ratio_count";
        let text = metrics.render().unwrap();
        let counts = text.lines().filter(|line| line.starts_with(name)).count();
        assert_eq!(counts, METRIC_HISTOGRAMS_MAX + 1);
        assert_line(
            &metrics,
            &format!(r#"{name}{{target="other",dimension="other"}} 7"#),
        );
        assert_line(
            &metrics,
            &format!(r#"{name}{{target="pool/00000",dimension="tokens"}} 2"#),
        );
    }
}
