//! What is counted for each tenant.

use super::waits::Histogram;
use crate::limits::HISTORY_DIMENSIONS_MAX;
use std::hash::{Hash, Hasher};
use weir_admission::{DimensionName, PriorityName, TargetName, TenantName};
use weir_proto::v1::Starts;

/// The target, priority and tenant to which counts belong. `None` stands for all entries beyond the bounds.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct CountsKey {
    pub(crate) target: Option<TargetName>,
    pub(crate) priority: Option<PriorityName>,
    pub(crate) tenant: Option<TenantName>,
}

/// Hashes only the texts, which takes half as long as the derived hash. It is computed for every decision.
impl Hash for CountsKey {
    fn hash<H: Hasher>(&self, state: &mut H) {
        state.write(
            self.target
                .as_ref()
                .map_or("", TargetName::as_str)
                .as_bytes(),
        );
        state.write(
            self.priority
                .as_ref()
                .map_or("", PriorityName::as_str)
                .as_bytes(),
        );
        state.write(
            self.tenant
                .as_ref()
                .map_or("", TenantName::as_str)
                .as_bytes(),
        );
    }
}

impl CountsKey {
    /// The key of one tenant and priority.
    pub(crate) fn of(
        target: &TargetName,
        tenant: &TenantName,
        priority: &PriorityName,
    ) -> CountsKey {
        CountsKey {
            target: Some(target.clone()),
            priority: Some(priority.clone()),
            tenant: Some(tenant.clone()),
        }
    }
}

/// Units of one dimension.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Units {
    /// Charged by grants and by reported calls.
    pub(crate) charged: u64,
    /// Adjustments of charges by releases and refunds.
    pub(crate) corrected: i64,
}

/// The counts of one key.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Counts {
    /// Asks admitted.
    pub(crate) admitted: u64,
    /// Asks deferred.
    pub(crate) deferred: u64,
    /// Deferred asks that show no backlog: the wait is brief, or for a limit of the tenant's own.
    pub(crate) no_backlog: u64,
    /// Asks rejected.
    pub(crate) rejected: u64,
    /// Grants released as throttled.
    pub(crate) throttled: u64,
    /// Calls reported after they were let through without a decision.
    pub(crate) ungated: u64,
    /// Grants that a limit would have held, if it were enforced.
    pub(crate) would_hold: u64,
    /// Calls that this node admitted as a branch.
    pub(crate) starts: Starts,
    /// How long the admitted calls had waited. It is not stored by tenant.
    pub(crate) waits: Histogram,
    /// Units in order of their dimensions; `None` stands for all dimensions beyond the bound.
    pub(crate) units: Vec<(Option<DimensionName>, Units)>,
}

impl Counts {
    /// Adds units of one dimension.
    pub(crate) fn count(&mut self, dimension: &DimensionName, charged: u64, corrected: i64) {
        let more = Units { charged, corrected };
        self.add_units(Some(dimension), more);
    }

    /// Adds other counts.
    pub(crate) fn add(&mut self, more: &Counts) {
        for (count, more) in [
            (&mut self.admitted, more.admitted),
            (&mut self.deferred, more.deferred),
            (&mut self.no_backlog, more.no_backlog),
            (&mut self.rejected, more.rejected),
            (&mut self.throttled, more.throttled),
            (&mut self.ungated, more.ungated),
            (&mut self.would_hold, more.would_hold),
            (&mut self.starts.block, more.starts.block),
            (&mut self.starts.home, more.starts.home),
            (&mut self.starts.alone, more.starts.alone),
        ] {
            *count = count.saturating_add(more);
        }
        self.waits.add(&more.waits);
        for (dimension, units) in &more.units {
            self.add_units(dimension.as_ref(), *units);
        }
    }

    /// The units of a dimension, whatever the bound.
    pub(crate) fn units_of(&mut self, dimension: Option<&DimensionName>) -> &mut Units {
        let place = (self.units).partition_point(|(it, _)| it.as_ref() < dimension);
        if (self.units.get(place)).is_none_or(|(it, _)| it.as_ref() != dimension) {
            self.units
                .insert(place, (dimension.cloned(), Units::default()));
        }
        &mut self.units[place].1
    }

    fn add_units(&mut self, dimension: Option<&DimensionName>, more: Units) {
        let has_room = self.units.len() < HISTORY_DIMENSIONS_MAX;
        let known = (self.units.iter_mut()).find(|(it, _)| it.as_ref() == dimension);
        let units = match known {
            Some((_, units)) => units,
            None => self.units_of(dimension.filter(|_| has_room)),
        };
        units.charged = units.charged.saturating_add(more.charged);
        units.corrected = units.corrected.saturating_add(more.corrected);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dimensions_beyond_the_bound_are_counted_together() {
        let mut counts = Counts::default();
        for number in 0..HISTORY_DIMENSIONS_MAX + 3 {
            let dimension = DimensionName::new(&format!("{number:03}")).unwrap();
            counts.count(&dimension, 1, -1);
        }
        let rest = Units {
            charged: 3,
            corrected: -3,
        };
        assert_eq!(counts.units.first(), Some(&(None, rest)));
        assert_eq!(counts.units.len(), HISTORY_DIMENSIONS_MAX + 1);
    }
}
