//! What a target knows of its starts, whichever meters count them.

use crate::Micros;
use crate::encoding::codec::stored_fields;
use crate::types::time::Time;
use crate::types::units::{DimensionSet, Units};

/// The starts of one target, and its hold.
#[derive(Debug, Default)]
pub(crate) struct Traffic {
    /// The latest start of any grant. It may lie in the future.
    last_start: Time,
    /// The end of the hold after a Retry-After. Nothing starts before it.
    held_until: Time,
    /// The largest cost charged so far, in each dimension.
    largest: Units,
    /// True once anything was charged.
    served: bool,
}

stored_fields!(Traffic {
    last_start,
    held_until,
    largest,
    served
});

impl Traffic {
    /// The time before which no call starts, whatever it costs: the end of the hold and, unless the call is `unpaced`,
    /// the start of the calls that were granted before.
    pub(crate) fn not_before(&self, now: Time, unpaced: bool) -> Time {
        let open = now.max(self.held_until);
        if unpaced {
            open
        } else {
            open.max(self.last_start)
        }
    }

    /// Time left of a hold after a Retry-After.
    pub(crate) fn held_for(&self, now: Time) -> Micros {
        self.held_until.since(now)
    }

    /// The largest cost charged so far, in each dimension.
    pub(crate) fn largest(&self) -> &Units {
        &self.largest
    }

    pub(super) fn last_start(&self) -> Time {
        self.last_start
    }

    /// True if a call may have started within the last `period`.
    pub(super) fn has_started_within(&self, now: Time, period: Micros) -> bool {
        self.served && self.last_start.after(period) > now
    }

    /// Records a granted start.
    pub(crate) fn record_grant(&mut self, start: Time, units: &Units) {
        self.last_start = self.last_start.max(start);
        self.record_cost(units);
    }

    /// Records the cost of a call. One that started without a grant needs no more: nothing waits for its start.
    pub(crate) fn record_cost(&mut self, units: &Units) {
        self.served = true;
        for (largest, units) in self.largest.iter_mut().zip(units) {
            *largest = (*largest).max(*units);
        }
    }

    /// Lets nothing start before `until`.
    pub(crate) fn hold(&mut self, until: Time) {
        self.held_until = self.held_until.max(until);
    }

    /// Ends a hold.
    pub(crate) fn resume(&mut self, now: Time) {
        self.held_until = now;
    }

    /// Forgets the costs in these dimensions.
    pub(crate) fn clear_dimensions(&mut self, dimensions: DimensionSet) {
        dimensions.clear(&mut self.largest);
    }
}
