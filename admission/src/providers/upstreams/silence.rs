//! Notices an upstream that hangs, long before its calls time out.
//!
//! A call is *overdue* if it has run far longer than the upstream's calls usually do, and no call that started with it or later
//! has been answered. A few slow calls among others that succeed are therefore never overdue. The [breaker](super::breaker)
//! counts overdue calls by the same rule as failures.

use super::party::{Party, mark_down};
use crate::Micros;
use crate::encoding::codec::canonical;
use crate::limits::{
    FAILURES_UNTIL_DOWN, OVERDUE_FACTOR, OVERDUE_MIN, OVERDUE_SAMPLES, REPORTER_MEMORY,
    UNANSWERED_CALLS_MAX, UNANSWERED_CALLS_PER_KEY_MAX,
};
use crate::types::time::Time;

/// The unanswered calls of an account, and how long its calls usually take.
#[derive(Debug, Default)]
pub(super) struct Silence {
    /// Some of the calls that have started after every answered one. Each tenant has at most [`FAILURES_UNTIL_DOWN`].
    calls: Vec<Unanswered>,
    /// The moving average of the time from a successful call's start to its release.
    usual: Micros,
    /// The number of calls in that average. No call is watched before it has reached [`OVERDUE_SAMPLES`].
    samples: u64,
}

#[derive(Debug)]
struct Unanswered {
    party: Party,
    start: Time,
    is_overdue: bool,
}

canonical!(Silence {
    calls,
    usual,
    samples
});
canonical!(Unanswered {
    party,
    start,
    is_overdue
});

/// Methods that read the unanswered calls.
impl Silence {
    /// The party of each call that is overdue.
    pub(super) fn overdue(&self) -> impl Iterator<Item = Party> {
        let overdue = self.calls.iter().filter(|it| it.is_overdue);
        overdue.map(|it| it.party)
    }

    /// True if enough calls are overdue to mark the account down for this party, or with `None` for one that has none there.
    pub(super) fn is_down_for(&self, party: Option<Party>) -> bool {
        mark_down(self.overdue().map(Some), party)
    }

    /// True if that holds for some party.
    pub(super) fn is_down(&self) -> bool {
        self.overdue().any(|it| self.is_down_for(Some(it)))
    }

    pub(super) fn is_bounded(&self) -> bool {
        self.calls.len() <= UNANSWERED_CALLS_MAX
    }
}

/// Methods that change them.
impl Silence {
    /// Watches a call that was granted, if there is room for it.
    #[inline]
    pub(super) fn watch(&mut self, party: Party, start: Time) {
        if self.samples < OVERDUE_SAMPLES || self.calls.len() >= UNANSWERED_CALLS_MAX {
            return;
        }
        let of_tenant = self.calls.iter().filter(|it| it.party.has_tenant_of(party));
        let of_key = self.calls.iter().filter(|it| it.party.has_key_of(party));
        if of_tenant.count() < FAILURES_UNTIL_DOWN as usize
            && of_key.count() < UNANSWERED_CALLS_PER_KEY_MAX
        {
            self.calls.push(Unanswered {
                party,
                start,
                is_overdue: false,
            });
        }
    }

    /// Records that the upstream has answered a call with this `start`, so it did not hang then.
    pub(super) fn answered(&mut self, start: Time) {
        self.calls.retain(|it| it.start > start);
    }

    /// Stops watching a call that has ended without an answer. One that is overdue already stays so.
    pub(super) fn withdraw(&mut self, party: Party, start: Time) {
        let is_meant = |it: &Unanswered| it.party == party && it.start == start && !it.is_overdue;
        if let Some(position) = self.calls.iter().position(is_meant) {
            self.calls.remove(position);
        }
    }

    /// Adds the time that a successful call has taken to the average.
    pub(super) fn learn(&mut self, took: Micros) {
        self.samples = self.samples.saturating_add(1).min(OVERDUE_SAMPLES);
        let earlier = self.usual.saturating_mul(self.samples.saturating_sub(1));
        let mean = earlier.saturating_add(took).checked_div(self.samples);
        self.usual = mean.unwrap_or(took);
    }

    /// Marks the calls that are overdue by `now`, and forgets those older than [`REPORTER_MEMORY`].
    pub(super) fn advance(&mut self, now: Time) {
        let is_old = |it: &Unanswered| now.since(it.start) >= REPORTER_MEMORY;
        if self.calls.iter().any(is_old) && self.is_down() {
            // Either timeouts have told the breaker by now, or the callers no longer release their calls.
            *self = Silence::default();
        }
        self.calls.retain(|it| !is_old(it));
        let patience = self.usual.saturating_mul(OVERDUE_FACTOR).max(OVERDUE_MIN);
        for call in &mut self.calls {
            call.is_overdue |= now.since(call.start) >= patience;
        }
    }

    /// Forgets all unanswered calls.
    pub(super) fn clear(&mut self) {
        self.calls.clear();
    }
}
