//! How many calls a key needs, and what they cost on average.
//!
//! Arrivals show the demand only while nobody waits, since most callers make their next call after the last. So the estimate
//! grows to twice the arrivals whenever the cache runs dry, and falls only when a grant goes back unused. It outlasts a long
//! wait for capacity, and the key then has enough in the queue for the next wave.

use super::Costs;
use crate::limits::{
    PREPAID_BUSY_CALLS, PREPAID_HOT_CALLS, PREPAID_OUTSIZE_PART, PREPAID_VALIDITY_FIRST_US,
};
use weir_admission::Micros;
use weir_admission::limits::UNITS_MAX;

#[derive(Default)]
pub(super) struct Demand {
    /// The time for which calls start on one grant. Arrivals are counted in intervals of this length.
    pub(super) validity: Micros,
    interval_ends_at: Micros,
    arrivals: u64,
    last_arrivals: u64,
    /// The calls that the key could start in one validity.
    pub(super) calls: u64,
    /// Until this time, the key has enough calls to be worth a grant.
    pub(super) busy_until: Micros,
    pub(super) mean: Costs,
    /// A call above this asks singly.
    largest: Costs,
    /// The calls of the last grant.
    granted: u64,
    /// The calls since the mean was taken, each counted as `largest` at most.
    sum: Costs,
    summed: u64,
}

impl Demand {
    pub(super) fn new(first: &Costs, now: Micros) -> Demand {
        let mut demand = Demand {
            validity: PREPAID_VALIDITY_FIRST_US,
            interval_ends_at: now + PREPAID_VALIDITY_FIRST_US,
            calls: PREPAID_HOT_CALLS.into(),
            busy_until: now + 2 * PREPAID_VALIDITY_FIRST_US,
            mean: *first,
            largest: *first,
            granted: PREPAID_HOT_CALLS.into(),
            ..Demand::default()
        };
        demand.set_largest();
        demand
    }

    /// Counts a call.
    pub(super) fn arrived(&mut self, costs: &Costs, now: Micros) {
        self.advance(now);
        self.sum.add_up_to(costs, &self.largest);
        self.summed += 1;
        self.arrivals += 1;
        // Half as many keep a key busy, so that one near the threshold does not change back and forth.
        if self.arrivals >= PREPAID_BUSY_CALLS >> u8::from(self.is_busy(now)) {
            self.busy_until = self.busy_until.max(self.interval_ends_at + self.validity);
        }
    }

    fn advance(&mut self, now: Micros) {
        if now < self.interval_ends_at {
            return;
        }
        let is_next = now < self.interval_ends_at + self.validity;
        self.last_arrivals = if is_next { self.arrivals } else { 0 };
        self.calls = self.calls.max(self.last_arrivals);
        (self.arrivals, self.interval_ends_at) = (0, now + self.validity);
        if self.summed >= PREPAID_BUSY_CALLS {
            let summed = std::mem::take(&mut self.summed);
            let sum = std::mem::take(&mut self.sum);
            self.mean = sum.map(|units| units.div_ceil(summed).min(UNITS_MAX));
            self.set_largest();
        }
    }

    fn set_largest(&mut self) {
        let calls = (self.granted / PREPAID_OUTSIZE_PART).max(2);
        self.largest = self.mean.map(|units| units.max(1).saturating_mul(calls));
    }

    fn recent(&self) -> u64 {
        self.arrivals.max(self.last_arrivals)
    }

    /// A call has found no cached grant.
    pub(super) fn ran_dry(&mut self) {
        self.calls = self.calls.max(2 * self.recent());
    }

    /// A grant's time is over, and `started` of its `calls` were used.
    pub(super) fn expired(&mut self, started: u64, calls: u64, now: Micros) {
        self.advance(now);
        if 4 * started < 3 * calls {
            let needed = self.recent() + self.recent() / 4;
            self.calls = (self.calls / 2).max(needed).max(PREPAID_BUSY_CALLS);
        }
        if self.recent() < PREPAID_BUSY_CALLS / 2 {
            self.busy_until = self.busy_until.min(now);
        }
    }

    /// The provider has refused a call.
    pub(super) fn throttled(&mut self) {
        self.calls = (self.calls / 2).max(PREPAID_BUSY_CALLS);
    }

    pub(super) fn granted(&mut self, calls: u32, validity: Micros) {
        if validity != self.validity {
            self.calls =
                (self.calls.saturating_mul(validity) / self.validity).max(PREPAID_BUSY_CALLS);
            self.validity = validity;
        }
        self.granted = calls.into();
        self.set_largest();
    }

    /// Callers were held back until now, so their arrivals say nothing.
    pub(super) fn was_held_back(&mut self, now: Micros) {
        self.busy_until = self.busy_until.max(now + 2 * self.validity);
    }

    pub(super) fn is_outsize(&self, costs: &Costs) -> bool {
        !costs.fits(&self.largest)
    }

    pub(super) fn is_busy(&self, now: Micros) -> bool {
        now < self.busy_until
    }
}
