//! Prepaid grants, and their calls, of which a leader hears only in steps.

use super::decisions::DecisionMetrics;
use super::series::{Series, value_if};
use crate::limits::METRIC_SERIES_MAX;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::registry::Registry;
use weir_admission::{CallOutcome, PrepaidCalls, PriorityName, Release, TargetName};

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct Labels {
    target: String,
}

/// Cheap to clone; clones share their counts.
#[derive(Clone, Debug)]
pub(crate) struct PrepaidMetrics {
    grants: Family<Labels, Counter>,
    granted: Family<Labels, Counter>,
    started: Family<Labels, Counter>,
    series: Series<(), ()>,
    decisions: DecisionMetrics,
}

impl PrepaidMetrics {
    /// Prepaid calls are added to the `decisions` too.
    pub(super) fn new(decisions: DecisionMetrics) -> PrepaidMetrics {
        PrepaidMetrics {
            grants: Family::default(),
            granted: Family::default(),
            started: Family::default(),
            series: Series::new(METRIC_SERIES_MAX),
            decisions,
        }
    }

    pub(super) fn register(&self, registry: &mut Registry) {
        registry.register(
            "prepaid_grants",
            "Grants for many calls, by target",
            self.grants.clone(),
        );
        registry.register(
            "prepaid_granted_calls",
            "Calls that prepaid grants were given for, by target",
            self.granted.clone(),
        );
        registry.register(
            "prepaid_started_calls",
            "Calls that have started on prepaid grants, by target",
            self.started.clone(),
        );
    }

    fn add(&self, family: &Family<Labels, Counter>, target: &TargetName, count: u32) {
        self.series.lock().with(target, &(), |(), own| {
            let target = value_if(own, target.as_str());
            family
                .get_or_create(&Labels { target })
                .inc_by(count.into());
        });
    }

    /// Counts a new grant for this many calls.
    pub(crate) fn granted(&self, target: &TargetName, calls: u32) {
        self.add(&self.grants, target, 1);
        self.add(&self.granted, target, calls);
    }

    /// Counts the `new` calls of a release that was applied.
    pub(crate) fn stepped(&self, release: &Release, priority: &PriorityName, new: PrepaidCalls) {
        self.add(&self.started, &release.target, new.started);
        if new.started > 0 {
            self.decisions
                .admitted(&release.target, priority, new.started);
        }
        // The sample is counted like any release, with the dimension that its 429 names.
        let is_sampled = matches!(release.outcome, CallOutcome::Throttled { .. });
        let others = new.throttled.saturating_sub(is_sampled.into());
        if others > 0 {
            self.decisions.count_429(&release.target, "", others);
        }
    }
}
