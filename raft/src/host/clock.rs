//! A host's clocks.

use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// Tells the time since 1970 in UTC. It may jump either way.
pub type WallClock = Arc<dyn Fn() -> Duration + Send + Sync>;

/// This machine's wall clock; one that is before 1970 says 1970.
#[expect(clippy::disallowed_methods, reason = "this is the real host")]
pub(super) fn system_time() -> Duration {
    SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .unwrap_or_default()
}

/// A clock that never goes back. Its origin is arbitrary and differs between processes.
pub trait Clock: Send + Sync {
    /// Time since the origin.
    fn now(&self) -> Duration;
}

/// The machine's raw monotonic clock: the rate of its oscillator, which no time service adjusts.
///
/// To correct the wall clock, NTP may run the ordinary monotonic clock up to 8 % fast. Windows would be as much too
/// short, while the margin allows for 200 ppm.
#[derive(Debug)]
pub struct MonotonicClock {
    origin: Duration,
}

impl MonotonicClock {
    /// A clock that starts now.
    pub fn new() -> Self {
        Self { origin: raw() }
    }
}

impl Default for MonotonicClock {
    fn default() -> Self {
        Self::new()
    }
}

impl Clock for MonotonicClock {
    fn now(&self) -> Duration {
        raw().saturating_sub(self.origin)
    }
}

#[cfg(target_os = "linux")]
fn raw() -> Duration {
    use rustix::time::{ClockId, clock_gettime};
    // The conversion fails only for a negative time, which this clock never has.
    Duration::try_from(clock_gettime(ClockId::MonotonicRaw)).unwrap_or_default()
}

/// On macOS `Instant` is raw already: `CLOCK_UPTIME_RAW`.
#[cfg(not(target_os = "linux"))]
#[expect(clippy::disallowed_methods, reason = "this is the real host")]
fn raw() -> Duration {
    use std::{sync::LazyLock, time::Instant};
    static ORIGIN: LazyLock<Instant> = LazyLock::new(Instant::now);
    ORIGIN.elapsed()
}

#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests {
    use super::*;
    use rustix::time::{ClockId, clock_gettime};

    /// The other clocks have moved away from the raw one by every adjustment since the machine started.
    #[test]
    fn readings_are_those_of_the_raw_clock() {
        let system = || Duration::try_from(clock_gettime(ClockId::MonotonicRaw)).unwrap();
        let clock = MonotonicClock::new();
        let (before, read, after) = (system(), clock.origin + clock.now(), system());
        assert!(
            (before..=after).contains(&read),
            "{before:?} {read:?} {after:?}"
        );
    }
}
