//! The provider's view of time. It is no host: no fault of Weir's network comes between it and its callers.

use super::record::micros;
use rand::Rng;
use std::time::Duration;

/// By how much the ways to the provider differ, in microseconds.
const JITTER_US: u64 = 8_000;
/// How far its clock is slow, at most: the direction in which arrivals look denser.
const SLOW_PPM_MAX: u64 = 50;

/// The longest period of a limit that is ever used up, in seconds.
const BINDING_PERIOD_MAX_S: u64 = 2;

/// A clock with an origin and a rate of its own.
pub(super) struct Provider {
    origin_us: u64,
    slow_ppm: u64,
}

impl Provider {
    pub(super) fn new(rng: &mut impl Rng) -> Provider {
        Provider {
            origin_us: rng.random_range(0..3_600_000_000),
            slow_ppm: rng.random_range(0..=SLOW_PPM_MAX),
        }
    }

    /// What its clock shows when a call arrives that was sent at this time.
    pub(super) fn arrival_us(&self, sent_us: u64, rng: &mut impl Rng) -> u64 {
        let at_us = sent_us + rng.random_range(0..=JITTER_US);
        self.origin_us + at_us - at_us * self.slow_ppm / 1_000_000
    }

    /// The send spread that policies must name. To a leader, a caller may seem a tick early or late.
    pub(super) fn spread_us(tick: Duration) -> u64 {
        // A leader's clock may use up the drift that the margin allows, so this one's is added, for the longest period.
        JITTER_US + 2 * micros(tick) + SLOW_PPM_MAX * BINDING_PERIOD_MAX_S
    }
}
