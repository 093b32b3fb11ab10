//! What callers are told.

use super::earliest_start::Wait;
use crate::estimate::Charge;
use crate::gate::Target;
use crate::limits::{RETRY_IN_MAX, RETRY_IN_MIN, WAKE_GRACE, WAKE_MARGIN};
use crate::meters::Start;
use crate::queue::ticket::Place;
use crate::types::time::Time;
use crate::{Admitted, Deferred, EnforcedBy, Extent, GrantId, Micros};

impl Target {
    /// The reply window for a caller that wants this one; `None` for the policy's.
    pub(crate) fn own_window(&self, wanted: Micros) -> Option<Micros> {
        (wanted > 0 && self.rules.has_own_reply_windows())
            .then(|| wanted.min(self.meters.reply_window_max()))
    }

    pub(in crate::gate) fn admitted(
        &self,
        now: Time,
        start: Start,
        grant: Option<GrantId>,
        charge: &Charge,
    ) -> Admitted {
        Admitted {
            grant,
            start_in: start.at.since(now),
            // If the start has passed, a part of the window has too.
            reply_window: self
                .meters
                .window_of(start)
                .saturating_sub(now.since(start.at)),
            confirm_after: self.meters.confirm_after(start).unwrap_or(0),
            extend_every: 0,
            would_hold: None,
            charged: self.dimensions.amounts(&charge.units),
            policy_version: self.policies.version(),
        }
    }

    pub(in crate::gate) fn deferred(
        &self,
        wait: &Wait,
        retry_in: Micros,
        place: Option<Place>,
    ) -> Deferred {
        let binding = self.meters.binding(wait.earliest);
        Deferred {
            retry_in,
            earliest_in: wait.longest,
            place: wait.ahead,
            limit: binding.map(|(limit, _)| limit.name.clone()),
            own_limit: binding
                .and_then(|(limit, _)| (limit.enforced_by == EnforcedBy::Us).then(Extent::default)),
            place_until: retry_in
                .saturating_add(self.lapse())
                .saturating_add(self.kept_for()),
            ticket: place.map(|place| place.serial),
            policy_version: self.policies.version(),
        }
    }

    /// When a caller without wakes should return: for its earliest start, allowing for the usual lateness.
    pub(in crate::gate) fn sleep(&self, wait: &Wait) -> Micros {
        let sleep = if self.rules.learns_from_returns() {
            wait.expected
        } else {
            wait.longest.saturating_sub(self.horizon() / 2)
        };
        sleep
            .saturating_sub(self.fair_queue.returns().lateness())
            .clamp(RETRY_IN_MIN, RETRY_IN_MAX)
    }

    /// When a caller with wakes should return if it gets none.
    pub(in crate::gate) fn patience(&self, wait: &Wait) -> Micros {
        if wait.longest <= wait.reach.saturating_add(WAKE_MARGIN) {
            return self.sleep(wait);
        }
        wait.longest
            .saturating_mul(2)
            .saturating_add(WAKE_GRACE)
            .min(RETRY_IN_MAX)
    }
}
