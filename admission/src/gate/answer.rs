//! What callers are told.

use super::Target;
use super::turn::Wait;
use crate::estimate::Charge;
use crate::limits::{RETRY_IN_MAX, RETRY_IN_MIN, WAKE_GRACE, WAKE_MARGIN};
use crate::ticket::Place;
use crate::time::Time;
use crate::{Admitted, Deferred, GrantId, Micros};

impl Target {
    pub(super) fn admitted(
        &self,
        now: Time,
        start: Time,
        grant: Option<GrantId>,
        charge: &Charge,
    ) -> Admitted {
        Admitted {
            grant,
            start_in: start.since(now),
            // If the start has passed, a part of the window has too.
            reply_window: self.meters.reply_window().saturating_sub(now.since(start)),
            confirm_after: 0,
            charged: self.meters.amounts(&charge.units),
            policy_version: self.policies.version(),
        }
    }

    pub(super) fn deferred(&self, wait: &Wait, retry_in: Micros, place: Option<Place>) -> Deferred {
        let binding = self.meters.binding(wait.earliest);
        Deferred {
            retry_in,
            earliest_in: wait.longest,
            place: wait.ahead,
            limit: binding.map(|(limit, _)| limit.name.clone()),
            place_until: retry_in
                .saturating_add(self.lapse())
                .saturating_add(self.kept_for()),
            ticket: place.map(|place| place.serial),
            policy_version: self.policies.version(),
        }
    }

    /// When a caller without wakes should return: a little before its turn, allowing for the usual lateness.
    pub(super) fn sleep(&self, wait: &Wait) -> Micros {
        let sleep = wait.longest.saturating_sub(self.horizon() / 2);
        sleep
            .saturating_sub(self.returns.lateness())
            .clamp(RETRY_IN_MIN, RETRY_IN_MAX)
    }

    /// When a caller with wakes should return if it gets none.
    pub(super) fn patience(&self, wait: &Wait) -> Micros {
        if wait.longest <= self.horizon().saturating_add(WAKE_MARGIN) {
            return self.sleep(wait);
        }
        wait.longest
            .saturating_mul(2)
            .saturating_add(WAKE_GRACE)
            .min(RETRY_IN_MAX)
    }
}
