//! Metrics of a branch: on whose word its workers' calls start.

use super::series::{Series, value_if};
use crate::limits::METRIC_SERIES_MAX;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use std::collections::BTreeMap;
use weir_admission::{PriorityName, TargetName};
use weir_history::Source;

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct Labels {
    target: String,
    priority: String,
    source: &'static str,
}

#[derive(Clone, Debug)]
pub(crate) struct BranchMetrics {
    starts: Family<Labels, Counter>,
    series: Series<PriorityName, BTreeMap<Source, Counter>>,
    /// Targets whose leader does not answer.
    pub(crate) cut_off: Gauge,
}

impl Default for BranchMetrics {
    fn default() -> BranchMetrics {
        BranchMetrics {
            starts: Family::default(),
            series: Series::new(METRIC_SERIES_MAX),
            cut_off: Gauge::default(),
        }
    }
}

impl BranchMetrics {
    pub(super) fn register(&self, registry: &mut Registry) {
        registry.register(
            "starts",
            "Calls that this node admitted as a branch, by target, priority and source: block, home or alone",
            self.starts.clone(),
        );
        registry.register(
            "branch_cut_off_targets",
            "Targets that this node serves as a branch and whose home does not answer",
            self.cut_off.clone(),
        );
    }

    pub(crate) fn started(
        &self,
        target: &TargetName,
        priority: &PriorityName,
        source: Source,
        calls: u32,
    ) {
        self.series.lock().with(target, priority, |counters, own| {
            let create = || {
                self.starts.get_or_create_owned(&Labels {
                    target: value_if(own, target.as_str()),
                    priority: value_if(own, priority.as_str()),
                    source: match source {
                        Source::Block => "block",
                        Source::Leader => "home",
                        Source::Alone => "alone",
                    },
                })
            };
            counters
                .entry(source)
                .or_insert_with(create)
                .inc_by(calls.into());
        });
    }
}
