//! What callers are told.

use super::earliest_start::Wait;
use crate::estimate::Charge;
use crate::gate::{Planner, Timing};
use crate::grants::Grant;
use crate::limits::{CONFIRM_PART, RETRY_IN_MIN, UNRELEASED_MEMORY_MIN, WAKE_GRACE, WAKE_MARGIN};
use crate::meters::Start;
use crate::queue::ticket::QueuePlace;
use crate::types::time::Time;
use crate::{Admitted, Deferred, EnforcedBy, Extent, GrantId, Micros};

impl Timing<'_> {
    /// The reply window for a caller that wants this one; `None` for the policy's.
    #[inline]
    pub(crate) fn own_window(&self, wanted: Micros) -> Option<Micros> {
        (wanted > 0 && self.rules.has_own_reply_windows())
            .then(|| wanted.min(self.reply_window_max()))
    }

    /// The reply window of callers that name none.
    pub(in crate::gate) fn reply_window(&self) -> Micros {
        self.accounts
            .reply_windows()
            .map_or_else(|| self.meters.reply_window(), |all| all.usual)
    }

    /// The longest that a caller can get.
    pub(in crate::gate) fn reply_window_max(&self) -> Micros {
        self.accounts
            .reply_windows()
            .map_or_else(|| self.meters.reply_window_max(), |all| all.longest)
    }

    /// The reply window of a start.
    pub(in crate::gate) fn window_of(&self, start: Start) -> Micros {
        start.within.unwrap_or_else(|| self.reply_window())
    }

    /// When a call that still runs should say how late it was sent, if that frees enough of a cap: well before its
    /// start could leave any log.
    fn confirm_after(&self, start: Start) -> Option<Micros> {
        let window = start.within?;
        let all = self.accounts.reply_windows();
        let shortest = all.map_or_else(
            || self.meters.shortest_of_provider(),
            |all| all.shortest_period,
        )?;
        (window.saturating_mul(CONFIRM_PART) > shortest).then_some(shortest / 2)
    }

    pub(in crate::gate) fn deferred(
        &self,
        wait: &Wait,
        retry_in: Micros,
        place: Option<QueuePlace>,
    ) -> Deferred {
        let binding = self.meters.binding(wait.earliest);
        Deferred {
            retry_in,
            earliest_in: wait.longest,
            place: wait.ahead,
            limit: binding.map(|(limit, _)| limit.name.clone()),
            own_limit: binding
                .and_then(|(limit, _)| (limit.enforced_by == EnforcedBy::Us).then(Extent::default)),
            place_until: self.place_until(retry_in),
            ticket: place.map(|place| place.serial),
            policy_version: self.version,
        }
    }

    /// How long the place of a caller is kept that is told to return after this time.
    pub(in crate::gate) fn place_until(&self, retry_in: Micros) -> Micros {
        retry_in
            .saturating_add(self.lapse())
            .saturating_add(self.kept_for())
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
            .min(wait.return_within)
            .max(RETRY_IN_MIN)
    }

    /// When a deferred caller should return. One that can be woken (`wake`) does so only if it is not.
    pub(in crate::gate) fn retry_in(&self, wait: &Wait, wake: bool) -> Micros {
        if !wake || wait.longest <= wait.reach.saturating_add(WAKE_MARGIN) {
            return self.sleep(wait);
        }
        wait.longest
            .saturating_mul(2)
            .saturating_add(WAKE_GRACE)
            .min(wait.return_within)
    }

    /// When a grant that is given or extended now ends, unless it is released.
    pub(in crate::gate) fn grant_expiry(&self, now: Time) -> Time {
        now.after(self.meters.longest_period().max(UNRELEASED_MEMORY_MIN))
    }
}

impl Planner<'_> {
    /// The answer that gives a grant.
    pub(in crate::gate) fn granted(&self, now: Time, id: GrantId, grant: &Grant) -> Admitted {
        let mut admitted = self.admitted(now, grant.start, Some(id), &grant.charge);
        if let Some(debits) = &grant.debits {
            debits.tell(&mut admitted);
            if debits.bill.is_some() && debits.basis.is_some() {
                admitted.expires_in = grant.expires.since(now);
            }
        }
        if let Some(prepaid) = &grant.prepaid {
            admitted.validity = prepaid.validity;
        }
        admitted
    }

    pub(in crate::gate) fn admitted(
        &self,
        now: Time,
        start: Start,
        grant: Option<GrantId>,
        charge: &Charge,
    ) -> Admitted {
        let timing = self.timing();
        Admitted {
            grant,
            start_in: start.at.since(now),
            // If the start has passed, a part of the window has too.
            reply_window: timing.window_of(start).saturating_sub(now.since(start.at)),
            confirm_after: timing.confirm_after(start).unwrap_or(0),
            extend_every: 0,
            would_hold: None,
            charged: self.dimensions.amounts(&charge.units),
            policy_version: self.version,
            calls: charge.calls,
            validity: 0,
            expires_in: 0,
            upstream: None,
        }
    }
}
