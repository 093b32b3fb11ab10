//! The clock of the client rule.
//!
//! Timers run on `CLOCK_MONOTONIC`, which stands still while the machine is suspended, and which NTP may run 8 %
//! fast or slow. That is good enough for a timeout, but the cap depends on how old a grant really is.

use crate::limits::CLOCK_READINGS_MAX;
#[cfg(any(target_os = "linux", target_os = "macos"))]
use rustix::time;
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use tokio::time::Instant;

/// A time in whole microseconds; the largest number if it has more.
#[inline]
pub(crate) fn micros(time: Duration) -> u64 {
    u64::try_from(time.as_micros()).unwrap_or(u64::MAX)
}

/// The time since 1970, by the wall clock.
pub(crate) fn since_epoch() -> Duration {
    let now = SystemTime::now();
    now.duration_since(UNIX_EPOCH).unwrap_or_default()
}

/// True if a warning that was last given at `warned_at` may be given again. It then counts as given.
pub(crate) fn is_due(warned_at: &mut Option<Instant>, every: Duration, now: Instant) -> bool {
    let due = warned_at.is_none_or(|at| now.saturating_duration_since(at) >= every);
    if due {
        *warned_at = Some(now);
    }
    due
}

/// True if the runtime's time is paused, as in a simulation.
pub(crate) fn is_simulated() -> bool {
    !moves_on_from(Instant::now())
}

/// True if the timer's clock runs by itself. tokio does not say whether it is paused, but a paused clock moves only
/// between polls. A coarse clock stands still for a while too, but then together with the system's.
fn moves_on_from(reading: Instant) -> bool {
    let has_moved = || Instant::now() != reading;
    let is_coarse =
        || (0..CLOCK_READINGS_MAX).all(|_| std::time::Instant::now() == reading.into_std());
    has_moved() || is_coarse() || (0..CLOCK_READINGS_MAX).any(|_| has_moved())
}

/// A point in time, read from all clocks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Moment {
    timer: Instant,
    /// The readings of the machine's clocks; `None` if the timer's clock is the only one: in simulated time, and on
    /// systems without others.
    machine: Option<MachineClocks>,
}

/// Times since arbitrary origins.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct MachineClocks {
    /// A clock that is never adjusted; `None` where the timer's clock is one already.
    raw: Option<Duration>,
    /// A clock that is like the timer's, but goes on during suspension.
    boot: Duration,
}

impl Moment {
    pub(crate) fn now() -> Moment {
        let timer = Instant::now();
        let machine = moves_on_from(timer).then(MachineClocks::read).flatten();
        Moment { timer, machine }
    }

    /// This moment on the clock of timers.
    pub(crate) fn instant(self) -> Instant {
        self.timer
    }

    /// The longest time that may have passed since `earlier`.
    pub(crate) fn at_most_since(self, earlier: Moment) -> Duration {
        let timer = self.timer.duration_since(earlier.timer);
        let both = self.machine.zip(earlier.machine);
        let boot = both.map_or(timer, |(now, then)| now.boot.saturating_sub(then.boot));
        let suspended = boot.saturating_sub(timer);
        self.at_least_since(earlier).max(timer) + suspended
    }

    /// The time that has certainly passed since `earlier`.
    fn at_least_since(self, earlier: Moment) -> Duration {
        let raw = |moment: Moment| moment.machine?.raw;
        match raw(self).zip(raw(earlier)) {
            Some((now, then)) => now.saturating_sub(then),
            None => self.timer.duration_since(earlier.timer),
        }
    }

    /// Sleeps until `duration` has certainly passed since this moment, even if timers run fast.
    pub(crate) async fn sleep_for(self, duration: Duration) {
        loop {
            let left = duration.saturating_sub(Moment::now().at_least_since(self));
            if left.is_zero() {
                return;
            }
            tokio::time::sleep(left).await;
        }
    }
}

/// The time since its start, by one reading of a clock that goes on during suspension. NTP may still slow it.
pub(crate) struct Stopwatch {
    timer: Instant,
    /// The start on the clock that counts suspension; `None` if the timer's clock is the only one.
    boot: Option<Duration>,
}

impl Stopwatch {
    pub(crate) fn start() -> Stopwatch {
        let Moment { timer, machine } = Moment::now();
        let boot = machine.map(|it| it.boot);
        Stopwatch { timer, boot }
    }

    pub(crate) fn elapsed_us(&self) -> u64 {
        let boot = self
            .boot
            .and_then(|then| MachineClocks::boot()?.checked_sub(then));
        let elapsed = boot.unwrap_or_else(|| self.timer.elapsed());
        elapsed.as_secs() * 1_000_000 + u64::from(elapsed.subsec_micros())
    }
}

impl MachineClocks {
    fn read() -> Option<MachineClocks> {
        Some(MachineClocks {
            raw: MachineClocks::raw(),
            boot: MachineClocks::boot()?,
        })
    }

    fn raw() -> Option<Duration> {
        cfg_select! {
            target_os = "linux" => time::clock_gettime(time::ClockId::MonotonicRaw).try_into().ok(),
            _ => None,
        }
    }

    fn boot() -> Option<Duration> {
        cfg_select! {
            target_os = "linux" => time::clock_gettime(time::ClockId::Boottime).try_into().ok(),
            // Here timers run on `CLOCK_UPTIME_RAW`, and it is `CLOCK_MONOTONIC` that counts suspension.
            target_os = "macos" => time::clock_gettime(time::ClockId::Monotonic).try_into().ok(),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    impl From<Instant> for Moment {
        fn from(timer: Instant) -> Moment {
            Moment {
                timer,
                machine: None,
            }
        }
    }

    #[test]
    fn neither_suspension_nor_ntp_hides_time() {
        let origin = Instant::now();
        let at = |[timer, raw, boot]: [u32; 3]| Moment {
            timer: origin + MS * timer,
            machine: Some(MachineClocks {
                raw: Some(MS * (raw + 7)),
                boot: MS * (boot + 900),
            }),
        };
        let rows = [
            ("clocks that agree", [100, 100, 100], 100),
            ("slowed down", [92, 100, 92], 100),
            ("sped up", [108, 100, 108], 108),
            ("suspended", [100, 100, 5_100], 5_100),
            ("slowed down and suspended", [92, 100, 5_092], 5_100),
        ];
        for (claim, clocks, at_most) in rows {
            let (then, now) = (at([0; 3]), at(clocks));
            assert_eq!(now.at_most_since(then), MS * at_most, "{claim}");
            assert_eq!(now.at_least_since(then), MS * 100, "{claim}");
        }
    }

    #[cfg(any(target_os = "linux", target_os = "macos"))]
    #[tokio::test]
    async fn real_time_is_read_from_the_machine() {
        let then = Moment::now();
        assert!(then.machine.is_some());
        then.sleep_for(MS * 3).await;
        assert!(Moment::now().at_least_since(then) >= MS * 3);
    }

    #[tokio::test(start_paused = true)]
    async fn paused_time_is_exact() {
        let then = Moment::now();
        assert_eq!(Moment::now().at_most_since(then), Duration::ZERO);
        then.sleep_for(MS * 60_000).await;
        assert_eq!(Moment::now().at_most_since(then), MS * 60_000);
    }

    #[tokio::test(start_paused = true)]
    async fn paused_time_is_not_taken_for_real_when_the_real_clock_passes_it() {
        for _ in 0..100 {
            let soon = Instant::from_std(std::time::Instant::now() + MS / 4);
            tokio::time::advance(soon - Instant::now()).await;
            while std::time::Instant::now() <= soon.into_std() {
                assert_eq!(Moment::now().machine, None);
            }
        }
    }
}
