//! A circuit breaker: while the provider would refuse all calls, none starts but an occasional *probe*.
//!
//! A wait that a provider names is often far too long, and billing errors name none, since somebody has to pay first.
//! So one call a minute tries, and its success ends the hold.

use crate::encoding::codec::canonical;
use crate::limits::PROBE_EVERY;
use crate::types::time::Time;
use crate::{HoldCause, Micros};

/// The hold of one account.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Hold {
    until: Time,
    cause: Option<HoldCause>,
    /// When it was last extended. Only a call that started later can prove it needless.
    since: Time,
    probe_at: Time,
}

canonical!(Hold {
    until,
    cause,
    since,
    probe_at
});

impl Hold {
    /// Why calls are held now, if they are.
    pub(super) fn cause(&self, now: Time) -> Option<HoldCause> {
        self.cause.filter(|_| now < self.until)
    }

    pub(super) fn is_unpaid(&self, now: Time) -> bool {
        self.cause(now) == Some(HoldCause::Unpaid)
    }

    pub(super) fn left(&self, now: Time) -> Micros {
        self.until.since(now)
    }

    /// The first start of a call behind this number of others, each of which would be a probe.
    pub(super) fn earliest(&self, now: Time, ahead: u64) -> Time {
        let probe = self.probe_at.max(now);
        let turn = probe.after(ahead.saturating_mul(PROBE_EVERY));
        turn.min(self.until).max(now)
    }

    /// True if a call with this start is a probe, whose success ends it.
    pub(super) fn is_tested_by(&self, now: Time, start: Time) -> bool {
        now < self.until && start > self.since
    }

    /// Counts a start, which is a probe if it comes before the end.
    pub(super) fn started(&mut self, start: Time) {
        if start < self.until {
            self.probe_at = start.after(PROBE_EVERY);
        }
    }

    /// Lets it last at least `until` then.
    pub(super) fn extend(&mut self, now: Time, (until, cause): (Time, HoldCause)) {
        if until <= self.until.max(now) {
            return;
        }
        if now >= self.until {
            self.probe_at = now.after(PROBE_EVERY);
        }
        (self.until, self.cause, self.since) = (until, Some(cause), now);
    }
}
