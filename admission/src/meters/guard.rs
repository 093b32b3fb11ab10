//! The guard: how much longer than its period a limit counts a start.

use crate::codec::canonical;
use crate::{EnforcedBy, Limit, Micros, Policy};

/// Difference between clock rates that the guard covers, in parts per million.
const CLOCK_RATE_PPM: u64 = 200;

/// The time added to a limit's period, G = R + J + drift: calls that start a guarded period apart arrive at
/// the provider at least a period apart.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Guard {
    /// R: longest time from ask to answer after which a grant may still be used.
    pub(super) reply_window: Micros,
    /// J: spread of the send-to-provider latency over all clients.
    pub(super) spread: Micros,
    /// Allowance for differing clock rates.
    pub(super) drift: Micros,
}

canonical!(Guard {
    reply_window,
    spread,
    drift
});

impl Guard {
    /// The guard of a limit under a policy.
    pub(super) fn of(policy: &Policy, limit: &Limit) -> Guard {
        let share = limit.per.checked_div(600).unwrap_or(0);
        let reply_window = policy.reply_window.unwrap_or(share.clamp(12_000, 250_000));
        match limit.enforced_by {
            EnforcedBy::Us => Guard {
                reply_window,
                spread: 0,
                drift: 0,
            },
            EnforcedBy::Provider => Guard {
                reply_window,
                spread: policy.send_spread.unwrap_or(share.clamp(10_000, 100_000)),
                drift: limit.per.saturating_mul(CLOCK_RATE_PPM).div_ceil(1_000_000),
            },
        }
    }

    /// The sum, or 0 if we count starts ourselves.
    pub(super) fn total(self, enforced_by: EnforcedBy) -> Micros {
        match enforced_by {
            EnforcedBy::Us => 0,
            EnforcedBy::Provider => self
                .reply_window
                .saturating_add(self.spread)
                .saturating_add(self.drift),
        }
    }
}
