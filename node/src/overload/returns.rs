//! Gives each client that is refused its own time to return.
//!
//! A client holds all its new calls for the pause that it is told, and then asks again. With the same pause for all, a crowd would
//! return faster than the node can refuse it, and no time would be left for decisions. So the clients take numbers, and return
//! one after another.

use crate::limits::{OVERLOAD_INTERVAL, RETURN_EVERY_MAX, RETURN_WITHIN};
use std::ops::RangeInclusive;
use std::time::Duration;
use tokio::time::Instant;

/// The weight of the past in the moving average of the node's speed: about one second.
const SMOOTHING: f64 = 8.0;
/// What a refusal costs, as a part of an ask that is decided and of what follows from that.
const REFUSAL_COST: f64 = 1.0 / 3.0;
/// The part of its speed at which the node lets clients return. The rest is for calls under way, and for the further asks of those
/// that have returned. It is the most while few are refused, and falls while they have more calls than the node has room for.
const PART: RangeInclusive<f64> = 0.1..=0.5;
/// The factor by which that part changes in one interval: from one end to the other in about two seconds.
const PART_STEP: f64 = 1.08;

/// The times at which refused clients return.
#[derive(Debug)]
pub(super) struct Returns {
    /// How many asks in a second the node could decide if it refused none. `None` until it has shed any.
    speed: Option<f64>,
    part: f64,
    last_at: Option<Instant>,
}

impl Default for Returns {
    fn default() -> Returns {
        Returns {
            speed: None,
            part: *PART.end(),
            last_at: None,
        }
    }
}

impl Returns {
    /// Takes in the asks that were let in and shed in an interval of this `length`.
    pub(super) fn observe(&mut self, admitted: u64, shed: u64, length: Duration) {
        let length = length.max(OVERLOAD_INTERVAL);
        let step = PART_STEP.powf(length.div_duration_f64(OVERLOAD_INTERVAL));
        let part = if shed > admitted / 4 {
            self.part / step
        } else {
            self.part * step
        };
        self.part = part.clamp(*PART.start(), *PART.end());
        if shed > 0 {
            let speed = (admitted as f64 + shed as f64 * REFUSAL_COST) / length.as_secs_f64();
            let past = self.speed.unwrap_or(speed);
            self.speed = Some(past + (speed - past) / SMOOTHING);
        }
    }

    /// The time for a client that is refused `now`.
    pub(super) fn take(&mut self, now: Instant) -> Instant {
        let Some(speed) = self.speed else { return now };
        let every = Duration::try_from_secs_f64(1.0 / (speed * self.part));
        let every = every.map_or(RETURN_EVERY_MAX, |it| it.min(RETURN_EVERY_MAX));
        let at = self.last_at.map_or(now, |last_at| now.max(last_at + every));
        *self.last_at.insert(at.min(now + RETURN_WITHIN))
    }
}
