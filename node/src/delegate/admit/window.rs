//! The reply window that an ask names, and whether enough of a granted one is left for the call.

use crate::delegate::micros;
use crate::limits::SEND_WITHIN_MIN;
use std::time::Duration;

/// The parts of the reply window that an ask names.
#[derive(Clone, Copy, Debug)]
pub(super) struct WantedWindow {
    /// The node's time from the ask to the permit.
    pub(super) own_delay: Duration,
    /// The caller's time from the permit until the call is sent.
    pub(super) send_within: Duration,
    /// What a node that lags allows a proxy on top of that.
    pub(super) for_lag: Duration,
}

impl WantedWindow {
    pub(super) fn total(self) -> Duration {
        self.own_delay + self.send_within + self.for_lag
    }

    /// True if the target allows no window as long as this one, so that asking again brings no longer one.
    pub(super) fn exceeds(self, granted: Duration) -> bool {
        micros(granted) < micros(self.total())
    }

    /// The time to send that a grant leaves `late` after its start, up to what is `needed`. `None` if that is too little.
    pub(super) fn left_of(
        self,
        granted: Duration,
        late: Duration,
        needed: Duration,
    ) -> Option<Duration> {
        let without_lag = Self {
            for_lag: Duration::ZERO,
            ..self
        };
        // A window that cannot grow has to do. The allowance for lag gives way first, and only then the caller's own time.
        let least = if without_lag.exceeds(granted) {
            SEND_WITHIN_MIN
        } else if self.exceeds(granted) {
            self.send_within
        } else {
            needed
        };
        let left = granted.saturating_sub(late).min(needed);
        (left >= least.min(needed)).then_some(left)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_short_window_loses_the_allowance_for_lag_before_the_time_of_the_caller() {
        let ms = Duration::from_millis;
        // In milliseconds, for a caller that needs 50: own delay, allowance for lag, granted window, lateness, time to send.
        let cases = [
            (10, 0, 60, 10, Some(50)),
            (10, 0, 60, 11, None),
            (10, 350, 410, 10, Some(400)),
            (10, 350, 410, 11, None),
            // Only the allowance does not fit.
            (10, 350, 200, 10, Some(190)),
            (10, 350, 200, 150, Some(50)),
            (10, 350, 200, 151, None),
            // The window is too short in any case, so lag must not turn the call away.
            (140, 0, 100, 70, Some(30)),
            (140, 10, 100, 70, Some(30)),
            (140, 10, 100, 100, None),
            // A repeated answer has only the rest of its window.
            (10, 350, 0, 5, None),
        ];
        for case @ (own_delay, for_lag, granted, late, expected) in cases {
            let wanted = WantedWindow {
                own_delay: ms(own_delay),
                send_within: ms(50),
                for_lag: ms(for_lag),
            };
            let left = wanted.left_of(ms(granted), ms(late), ms(50 + for_lag));
            assert_eq!(left, expected.map(ms), "{case:?}");
        }
    }
}
