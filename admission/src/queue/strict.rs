//! A strict priority and everything below it: whose turn it is, by counting calls.
//!
//! The priority's own calls go first. With a starvation limit of N, one call of the lower priorities goes after each N
//! of them. If it has had `r` in a row, the two queues thus merge as N - r own calls, a lower one, N own calls, a lower
//! one, and so on, until one of them ends.

use crate::Priority;
use crate::encoding::codec::canonical;

/// The state of a strict priority.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Strict {
    /// The starvation limit.
    limit: Option<u32>,
    /// The priority's grants in a row while lower calls waited, up to the starvation limit.
    run: u32,
}

canonical!(Strict { limit, run });

impl Strict {
    /// The state of a priority under a new policy; `None` if it has a weight.
    pub(super) fn of(priority: &Priority, old: Option<Strict>) -> Option<Strict> {
        let limit = priority.starvation_limit;
        let run = old.map_or(0, |old| old.run).min(limit.unwrap_or(0));
        priority.strict.then_some(Strict { limit, run })
    }

    /// True if a lower call goes next.
    pub(super) fn yields(self) -> bool {
        self.limit == Some(self.run)
    }

    /// Counts one grant of this priority.
    pub(super) fn served(&mut self, lower_calls_wait: bool) {
        let limit = self.limit.filter(|_| lower_calls_wait);
        self.run = self.run.saturating_add(1).min(limit.unwrap_or(0));
    }

    /// Counts a grant of a lower priority.
    pub(super) fn yielded(&mut self) {
        self.run = 0;
    }

    /// The lower calls that go before its own call with this index, if there are enough.
    pub(super) fn lower_before(self, own: u64) -> u64 {
        let turns = |limit| own.saturating_add(self.run.into()).checked_div(limit);
        self.limit.map(u64::from).and_then(turns).unwrap_or(0)
    }

    /// How many calls of this priority, if it has enough, go before the lower call at the index `lower`.
    pub(super) fn own_before(self, lower: u64) -> u64 {
        self.limit.map_or(u64::MAX, |limit| {
            let runs = lower.saturating_add(1).saturating_mul(limit.into());
            runs.saturating_sub(self.run.into())
        })
    }

    /// How many of the first `count` calls are its own, if it has `own` and there are `lower` others.
    pub(super) fn own_among(self, count: u64, own: u64, lower: u64) -> u64 {
        let turns = |limit: u32| {
            let round = u64::from(limit).saturating_add(1);
            count.saturating_add(self.run.into()).checked_div(round)
        };
        let yielded = self.limit.and_then(turns).unwrap_or(0).min(lower);
        count.saturating_sub(yielded).min(own)
    }
}
