//! Chooses the limit on a node's asks in flight from the lag of its event loops. No clock, no task.

use crate::limits::{
    ASKS_IN_FLIGHT_LOW, ASKS_IN_FLIGHT_MIN, CALM_INTERVALS, LAG_SEVERE, LAG_TARGET,
    OVERLOAD_INTERVAL, SLOW_REPLY_WINDOW, WINDOW_PER_LAG,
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
    /// True if the lag has been above the target for an interval, and was severe at the last observation.
    is_far_behind: bool,
    calm_intervals: u32,
    /// The longest lags of the last intervals, the newest first.
    recent_lags: [Duration; 5],
    interval: Interval,
}

/// The observations of one interval.
#[derive(Debug, Default)]
struct Interval {
    observations: u32,
    lag_sum: Duration,
    lag_max: Duration,
    in_flight_max: usize,
}

impl Limit {
    pub(super) fn asks(&self) -> Option<usize> {
        // A backlog of requests that have not been read shows in no count, and refusing them is the quickest way to clear it.
        (self.asks).map(|asks| {
            if self.is_far_behind {
                ASKS_IN_FLIGHT_MIN
            } else {
                asks
            }
        })
    }

    /// The shortest reply window within which the node can expect to answer. One pause of the process does not change it.
    pub(super) fn reply_window_min(&self) -> Duration {
        let mut lags = self.recent_lags;
        lags.sort_unstable();
        let usual = lags[lags.len() / 2];
        // The load on a node that is often behind can multiply before its next answer.
        if usual > LAG_TARGET / 2 || self.asks.is_some() {
            return SLOW_REPLY_WINDOW;
        }
        usual * WINDOW_PER_LAG
    }

    /// The longest lag of this interval and the last few.
    pub(super) fn peak_lag(&self) -> Duration {
        (self.recent_lags.into_iter()).fold(self.interval.lag_max, Duration::max)
    }

    /// Takes in an observation. Returns true if the lag has been above its target for a whole interval, which sets a limit.
    ///
    /// That time counts from the first observation, and not from the start of the lag. A process that has stood still thus
    /// has an interval to catch up.
    pub(super) fn observe(&mut self, now: Instant, lag: Duration, in_flight: usize) -> bool {
        self.interval.observations += 1;
        self.interval.lag_sum += lag;
        self.interval.lag_max = self.interval.lag_max.max(lag);
        self.interval.in_flight_max = self.interval.in_flight_max.max(in_flight);
        if lag <= LAG_TARGET || Bug::NothingShed.is_planted() {
            (self.behind_since, self.is_far_behind) = (None, false);
            return false;
        }
        let is_behind = now - *self.behind_since.get_or_insert(now) >= OVERLOAD_INTERVAL;
        self.is_far_behind = is_behind && lag > LAG_SEVERE;
        if is_behind && self.asks.is_none() {
            (self.asks, self.calm_intervals) = (Some(lowered(in_flight)), 0);
        }
        is_behind
    }

    /// Adjusts the limit at the end of an interval. `has_shed` is true if it has refused an ask in that time.
    pub(super) fn end_interval(&mut self, has_shed: bool) {
        let interval = std::mem::take(&mut self.interval);
        let lag = interval.lag_sum / interval.observations.max(1);
        self.recent_lags.rotate_right(1);
        self.recent_lags[0] = interval.lag_max;
        let Some(asks) = self.asks else { return };
        let is_calm = lag <= LAG_TARGET && !has_shed;
        self.calm_intervals = if is_calm { self.calm_intervals + 1 } else { 0 };
        self.asks = if self.calm_intervals >= CALM_INTERVALS {
            None
        } else if lag > LAG_SEVERE {
            // Small steps would be undone by the intervals in between, in which hardly any ask is let in.
            let fitting =
                asks.min(interval.in_flight_max) as f64 * LAG_TARGET.div_duration_f64(lag);
            Some((fitting as usize).max(ASKS_IN_FLIGHT_LOW))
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
