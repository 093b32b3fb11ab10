//! Builds the answers to asks.

use super::Slot;
use crate::limits::{
    EXPIRE_MAX, EXPIRE_MIN, LAPSE_HORIZONS, RETRY_IN_MAX, RETRY_IN_MIN, WAKE_GRACE, WAKE_MARGIN,
};
use crate::meter::Meter;
use crate::order::Sums;
use crate::target::{Target, Units, at};
use crate::{Admitted, Amounts, Deferred, EnforcedBy, GrantId, Micros};

/// When a deferred caller returns.
#[derive(Clone, Copy)]
pub(super) enum ReturnBy {
    /// By timer, a little before its slot.
    Timer,
    /// When it is woken, or after a long time if it is not.
    Wake,
    /// At this time, as a previous answer said.
    At(u64),
}

impl Target {
    pub(super) fn admitted(
        &self,
        now: u64,
        start: u64,
        grant: Option<GrantId>,
        units: &Units,
    ) -> Admitted {
        Admitted {
            grant,
            start_in: start.saturating_sub(now),
            // If the start has passed, a part of the window has too.
            reply_window: self
                .reply_window()
                .saturating_sub(now.saturating_sub(start)),
            charged: self.amounts(units),
            policy_version: self.version,
            confirm_after: 0,
        }
    }

    pub(super) fn deferred(
        &self,
        now: u64,
        own: Slot,
        ahead: &Sums,
        return_by: ReturnBy,
        ticket: Option<u64>,
    ) -> Deferred {
        let wait = own.start.saturating_sub(now);
        let retry_in = self.retry_in(now, wait, return_by);
        Deferred {
            retry_in,
            earliest_in: wait,
            place: ahead.count,
            limit: own
                .limit
                .and_then(|index| self.meters.get(index))
                .map(|meter| meter.limit.name.clone()),
            place_until: retry_in
                .saturating_add(self.lapse())
                .saturating_add(self.expire()),
            ticket,
            policy_version: self.version,
        }
    }

    fn retry_in(&self, now: u64, wait: Micros, return_by: ReturnBy) -> Micros {
        let horizon = self.horizon();
        let near = wait <= horizon.saturating_add(WAKE_MARGIN);
        match return_by {
            ReturnBy::At(due) => due.saturating_sub(now).max(RETRY_IN_MIN),
            ReturnBy::Wake if !near => wait
                .saturating_mul(2)
                .saturating_add(WAKE_GRACE)
                .min(RETRY_IN_MAX),
            ReturnBy::Wake | ReturnBy::Timer => self.due_by_timer(wait),
        }
    }

    /// When a caller without wakes should return: a little before its slot, allowing for the usual lateness.
    pub(crate) fn due_by_timer(&self, wait: Micros) -> Micros {
        let half = self.horizon().checked_div(2).unwrap_or(0);
        wait.saturating_sub(half.saturating_add(self.lateness))
            .clamp(RETRY_IN_MIN, RETRY_IN_MAX)
    }

    /// Lateness after which a ticket lapses.
    pub(crate) fn lapse(&self) -> Micros {
        self.horizon().saturating_mul(LAPSE_HORIZONS)
    }

    /// How long a lapsed ticket keeps its place.
    pub(crate) fn expire(&self) -> Micros {
        self.longest_period().clamp(EXPIRE_MIN, EXPIRE_MAX)
    }

    /// The shortest reply window of all limits that a provider enforces, because a grant must be valid under each
    /// of them. If there are none, we count starts ourselves, and any window would do.
    pub(super) fn reply_window(&self) -> Micros {
        let provider = |meter: &&Meter| meter.limit.enforced_by == EnforcedBy::Provider;
        let window = |meter: &Meter| meter.guard.reply_window;
        let strict = self.meters.iter().filter(provider).map(window).min();
        strict.unwrap_or_else(|| self.meters.iter().map(window).max().unwrap_or(0))
    }

    fn amounts(&self, units: &Units) -> Amounts {
        let charged = units.iter().filter(|units| **units > 0).count();
        let mut list = Vec::with_capacity(charged);
        for (slot, name) in self.slots.iter().enumerate() {
            let units = at(units, slot);
            if let Some(name) = name.as_ref().filter(|_| units > 0) {
                list.push((name.clone(), units));
            }
        }
        Amounts::new(list).unwrap_or_default()
    }
}
