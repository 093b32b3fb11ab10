//! A token bucket.

use std::time::Duration;
use tokio::time::Instant;

const MINUTE_S: f64 = 60.0;

/// A limit per minute, whose units return evenly.
#[derive(Clone, Copy, Debug)]
pub(super) struct Bucket {
    limit: u64,
    /// The most units that may be out at once: 1 to `limit`.
    depth: u64,
    /// Units that had not returned `at` that time.
    used: f64,
    at: Instant,
}

impl Bucket {
    /// A full bucket that holds what returns in `depth_s`, which is at most a minute. `limit` is at least 1.
    pub(super) fn new(limit: u64, depth_s: u64, now: Instant) -> Bucket {
        Bucket {
            limit,
            depth: (limit * depth_s).div_ceil(60),
            used: 0.0,
            at: now,
        }
    }

    /// Takes over what is used of the bucket that it replaces.
    pub(super) fn succeed(&mut self, mut earlier: Bucket) {
        earlier.refill(self.at);
        self.used = earlier.used.min(self.depth as f64);
    }

    /// Refills the bucket up to `now`, the time at which the other methods then hold.
    pub(super) fn refill(&mut self, now: Instant) {
        let returned = (now - self.at).as_secs_f64() * self.limit as f64 / MINUTE_S;
        self.used = (self.used - returned).max(0.0);
        self.at = now;
    }

    /// Time until `units` fit; zero if they do.
    pub(super) fn fits_in(&self, units: u64) -> Duration {
        self.time_for(self.used + units as f64 - self.depth as f64)
    }

    pub(super) fn take(&mut self, units: u64) {
        self.used += units as f64;
    }

    /// Units per minute.
    pub(super) fn limit(&self) -> u64 {
        self.limit
    }

    /// Units of the limit that are not out.
    pub(super) fn remaining(&self) -> u64 {
        self.limit.saturating_sub(self.used.ceil() as u64)
    }

    /// Time until the bucket is full.
    pub(super) fn reset(&self) -> Duration {
        self.time_for(self.used)
    }

    /// Rounded up to milliseconds, so that whoever waits for as long as a header says is served.
    fn time_for(&self, units: f64) -> Duration {
        let millis = units.max(0.0) * MINUTE_S * 1_000.0 / self.limit as f64;
        Duration::from_millis(millis.ceil() as u64)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn callers_that_wait_as_told_are_served_at_the_limit(
            limit in 60u64..60_000,
            depth_s in 1u64..=60,
            parts in prop::collection::vec(0.0f64..=1.0, 1..200),
        ) {
            let start = Instant::now();
            let (mut bucket, mut now, mut taken) = (Bucket::new(limit, depth_s, start), start, 0);
            for part in parts {
                let units = (bucket.depth as f64 * part) as u64;
                let wait = bucket.fits_in(units);
                now += wait;
                bucket.refill(now + Duration::from_nanos(1));
                now = bucket.at;
                prop_assert_eq!(bucket.fits_in(units), Duration::ZERO);
                bucket.take(units);
                taken += units;
                let returned = (now - start).as_secs_f64() * limit as f64 / MINUTE_S;
                prop_assert!(taken as f64 <= bucket.depth as f64 + returned + 1e-6);
                // Nobody waits for more than the rounding beyond what they need.
                prop_assert!(wait.is_zero() || bucket.used > bucket.depth as f64 - 1.001);
            }
        }
    }
}
