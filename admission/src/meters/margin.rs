//! The margin: how much longer than its period a limit counts a start.
//!
//! A call that starts at g with a reply window w is sent by g + w and arrives within J of that, so it has to count
//! until g + w + J + drift + the period. A log has one period for all starts, which covers the policy's window R. A
//! start with another window is therefore dated w - R later.

use crate::encoding::codec::canonical;
use crate::planted::Bug;
use crate::types::time::Time;
use crate::{EnforcedBy, Limit, Micros, Policy};

/// Difference between clock rates that the margin covers, in parts per million.
const CLOCK_RATE_PPM: u64 = 200;

/// When a call may be sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Start {
    /// The earliest time at which the call may be sent.
    pub(crate) at: Time,
    /// How long after `at` the call may still be sent: its caller's own reply window, or how late it really was. `None`
    /// stands for the policy's window.
    pub(crate) within: Option<Micros>,
}

canonical!(Start { at; V2: within });

impl Start {
    /// This start, narrowed by how `late` its caller says it sent the call. Only a caller's own reply window can
    /// shrink.
    pub(crate) fn sent(self, late: Option<Micros>) -> Start {
        let within = self.within.map(|window| window.min(late.unwrap_or(window)));
        Start { within, ..self }
    }
}

/// The time added to a limit's period, G = R + J + drift: calls that start a period plus G apart arrive at the
/// provider at least a period apart.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Margin {
    /// R: longest time from ask to answer after which a grant may still be used.
    pub(super) reply_window: Micros,
    /// J: spread of the send-to-provider latency over all clients.
    pub(super) spread: Micros,
    /// Allowance for differing clock rates.
    pub(super) drift: Micros,
}

canonical!(Margin {
    reply_window,
    spread,
    drift
});

/// The margin of a provider's limit with the period `per`, under a policy with this `reply_window` and `send_spread`: how much
/// closer together calls may arrive than they start. All are in microseconds.
pub fn provider_margin(
    per: Micros,
    reply_window: Option<Micros>,
    send_spread: Option<Micros>,
) -> Micros {
    Margin::of_provider(per, reply_window, send_spread).total(EnforcedBy::Provider)
}

impl Margin {
    /// The margin of a limit under a policy.
    pub(super) fn of(policy: &Policy, limit: &Limit) -> Margin {
        let margin = Margin::of_provider(limit.per, policy.reply_window, policy.send_spread);
        match limit.enforced_by {
            EnforcedBy::Us => Margin {
                spread: 0,
                drift: 0,
                ..margin
            },
            EnforcedBy::Provider => margin,
        }
    }

    fn of_provider(per: Micros, reply_window: Option<Micros>, spread: Option<Micros>) -> Margin {
        let share = per.checked_div(600).unwrap_or(0);
        Margin {
            reply_window: reply_window.unwrap_or(share.clamp(12_000, 250_000)),
            spread: spread.unwrap_or(share.clamp(10_000, 100_000)),
            drift: per.saturating_mul(CLOCK_RATE_PPM).div_ceil(1_000_000),
        }
    }

    /// The time from which a start counts for the period and the margin.
    pub(super) fn date(self, start: Start, enforced_by: EnforcedBy) -> Time {
        match (enforced_by, start.within) {
            (EnforcedBy::Provider, Some(within)) => {
                start.at.after(within).before(self.reply_window)
            }
            (EnforcedBy::Provider, None) | (EnforcedBy::Us, _) => start.at,
        }
    }

    /// How much later the starts that were counted with `old` have to be dated, for this margin to cover them as long.
    /// A longer part does not make up for a shorter one: no start may lie before the date that this margin gives it.
    pub(super) fn shortfall(self, old: Margin) -> Micros {
        let window = old.reply_window.saturating_sub(self.reply_window);
        window.saturating_add(old.spread.saturating_sub(self.spread))
    }

    /// The sum, or 0 if we count starts ourselves.
    pub(super) fn total(self, enforced_by: EnforcedBy) -> Micros {
        match enforced_by {
            EnforcedBy::Us => 0,
            EnforcedBy::Provider if Bug::GuardTooSmall.is_planted() => self.drift,
            EnforcedBy::Provider => self
                .reply_window
                .saturating_add(self.spread)
                .saturating_add(self.drift),
        }
    }
}
