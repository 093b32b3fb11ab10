//! Chooses the limit on a node's asks in flight from the lag of its event loops. No clock, no task.

use crate::limits::{
    ASKS_IN_FLIGHT_LOW, ASKS_IN_FLIGHT_MIN, CALM_INTERVALS, LAG_SEVERE, LAG_TARGET,
    OVERLOAD_INTERVAL,
};
use std::time::Duration;
use tokio::time::Instant;
use weir_admission::planted::Bug;

/// The limit, and the observations that it follows from.
#[derive(Debug, Default)]
pub(super) struct Limit {
    /// `None` while the node keeps up.
    asks: Option<usize>,
    /// The first of the latest observations that were all above the target.
    behind_since: Option<Instant>,
    calm_intervals: u32,
    interval: Interval,
}

/// The observations of one interval.
#[derive(Debug, Default)]
struct Interval {
    observations: u32,
    lag_sum: Duration,
    in_flight_max: usize,
}

impl Limit {
    pub(super) fn asks(&self) -> Option<usize> {
        self.asks
    }

    /// Takes in an observation. Returns true if the lag has been above its target for a whole interval, which sets a limit.
    ///
    /// That time counts from the first observation, and not from the start of the lag. A process that has stood still thus
    /// has an interval to catch up.
    pub(super) fn observe(&mut self, now: Instant, lag: Duration, in_flight: usize) -> bool {
        self.interval.observations += 1;
        self.interval.lag_sum += lag;
        self.interval.in_flight_max = self.interval.in_flight_max.max(in_flight);
        if lag <= LAG_TARGET || Bug::NothingShed.is_planted() {
            self.behind_since = None;
            return false;
        }
        let is_behind = now - *self.behind_since.get_or_insert(now) >= OVERLOAD_INTERVAL;
        if is_behind && self.asks.is_none() {
            (self.asks, self.calm_intervals) = (Some(lowered(in_flight)), 0);
        }
        is_behind
    }

    /// Adjusts the limit at the end of an interval. `has_shed` is true if it has refused an ask in that time.
    pub(super) fn end_interval(&mut self, has_shed: bool) {
        let interval = std::mem::take(&mut self.interval);
        let Some(asks) = self.asks else { return };
        let lag = interval.lag_sum / interval.observations.max(1);
        let is_calm = lag <= LAG_TARGET && !has_shed;
        self.calm_intervals = if is_calm { self.calm_intervals + 1 } else { 0 };
        self.asks = if self.calm_intervals >= CALM_INTERVALS {
            None
        } else if lag > LAG_SEVERE && asks <= ASKS_IN_FLIGHT_LOW {
            Some((asks - asks / 4).max(ASKS_IN_FLIGHT_MIN))
        } else if asks < ASKS_IN_FLIGHT_LOW {
            Some((asks + asks / 4).min(ASKS_IN_FLIGHT_LOW))
        } else if lag > LAG_TARGET {
            Some(lowered(asks.min(interval.in_flight_max)))
        } else if is_calm {
            Some(asks)
        } else if lag <= LAG_TARGET / 10 {
            // The asks wait for something else than the processor, such as a disk or a distant quorum.
            Some(asks.saturating_mul(2))
        } else {
            Some(asks + asks / 16)
        };
    }
}

fn lowered(asks: usize) -> usize {
    (asks - asks / 4).max(ASKS_IN_FLIGHT_LOW)
}
