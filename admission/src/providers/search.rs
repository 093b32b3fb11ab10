//! Searches by trial for a cap that the provider does not report, or reports too high.
//!
//! It works like congestion control in TCP. *Slow start* raises the cap fast until the first 429. That *cuts* the cap
//! to a little below what the provider has served in the last period. From there it rises in steps that begin tiny and
//! grow, as in CUBIC. So it stays for a long time near the cap that it has found, and yet finds a much higher one
//! within minutes.

use super::scaled;
use crate::encoding::codec::canonical;
use crate::limits::UNITS_MAX;
use crate::types::time::Time;

/// How many steps the search for a limit's cap takes in one period of that limit. Each step may raise the cap.
pub(super) const STEPS_PER_PERIOD: u64 = 8;
/// The denominator of the steps by which a cap is raised by trial: a step of size n raises it by `n / STEP_PARTS` of
/// itself.
const STEP_PARTS: u64 = 256;
/// The largest step by which a cap is raised by trial, in parts of [`STEP_PARTS`]: it adds half of the cap. A search
/// begins with this size (slow start).
const STEP_MAX: u64 = STEP_PARTS / 2;
/// After a 429, a cap is cut to what the provider served in the last period, less that amount divided by this number. A
/// smaller cut would draw the next 429 sooner, and a larger one would leave more of the limit unused.
const CUT_PART: u64 = 16;

/// The search by trial for the cap of one provider limit, which rises until a 429 cuts it: the cap so far, the size of
/// its last step up, and when it was last lowered.
#[derive(Clone, Copy, Debug)]
pub(super) struct Search {
    /// The cap that the search has reached, in units per period. It is [`UNITS_MAX`] while the limit has no cap.
    pub(super) found: u64,
    /// The size of the last step up, which raises the cap by `step / STEP_PARTS` of itself. It begins at [`STEP_MAX`],
    /// is 0 after a cut for a 429, and then grows by 1 with each step.
    step: u64,
    cut_at: Option<Time>,
}

canonical!(Search {
    found,
    step,
    cut_at
});

impl Search {
    /// Begins the search by trial for a limit's cap at the cap `found`, with the largest steps up (slow start).
    pub(super) fn from(found: u64) -> Search {
        Search {
            found,
            step: STEP_MAX,
            cut_at: None,
        }
    }

    /// True while the cap rises in the largest steps: before a 429 first cuts it, and again once the steps have grown
    /// back to that size.
    pub(super) fn is_in_slow_start(&self) -> bool {
        self.step >= STEP_MAX
    }

    pub(super) fn was_cut(&self) -> bool {
        self.cut_at.is_some()
    }

    pub(super) fn was_cut_since(&self, time: Time) -> bool {
        self.cut_at.is_some_and(|cut_at| cut_at >= time)
    }

    /// True if a call that started at `start` has tested the present cap: it started after the cap was last lowered, or
    /// that has never happened. The 429 of an earlier call says nothing about the present cap.
    pub(super) fn has_tested(&self, start: Time) -> bool {
        self.cut_at.is_none_or(|cut_at| start > cut_at)
    }

    /// After a 429, cuts the cap to a little below what the provider has `served` in the last period, and restarts its
    /// rise with the smallest steps. It never raises the cap.
    ///
    /// If there were hardly any calls, what was served says little. So the cap does not fall below half its value or
    /// below the `cautious` cap, whichever is lower.
    pub(super) fn cut(&mut self, now: Time, served: u64, cautious: u64) {
        let least = (self.found / 2).min(cautious);
        let below = scaled(served, CUT_PART - 1, CUT_PART);
        *self = Search {
            found: self.found.min(below.max(least)),
            step: 0,
            cut_at: Some(now),
        };
    }

    /// Halves the cap after a 429 that is probably not about this limit, lets it go on rising as fast as before, and
    /// returns true. If the cap was already lowered at or after `since`, the 429 is no accident: then it changes
    /// nothing and returns false.
    pub(super) fn stumble(&mut self, now: Time, since: Time) -> bool {
        let is_first = !self.was_cut_since(since);
        if is_first {
            (self.found, self.cut_at) = (self.found / 2, Some(now));
        }
        is_first
    }

    /// Raises the cap in this many `steps`, each a little larger than the last, but in at most [`STEPS_PER_PERIOD`] at
    /// once. The cap rises only if it `binds`, which means that calls wait for it and would test a higher one.
    /// Otherwise only the size of the next step grows.
    pub(super) fn step(&mut self, steps: u64, binds: bool) {
        // Rise by at most one period's steps at once. Waiting callers come back within a period, and the cap must not
        // run ahead of the calls that test it.
        let rises = if binds {
            steps.min(STEPS_PER_PERIOD)
        } else {
            0
        };
        self.step = self.step.saturating_add(steps.saturating_sub(rises));
        for _ in 0..rises {
            self.step = self.step.saturating_add(1).min(STEP_MAX);
            let rise = scaled(self.found, self.step, STEP_PARTS).max(1);
            self.found = self.found.saturating_add(rise).min(UNITS_MAX);
        }
        self.step = self.step.min(STEP_MAX);
    }

    /// Doubles the cap this many `times`, up to [`UNITS_MAX`].
    pub(super) fn double(&mut self, times: u64) {
        let factor = 2u64.saturating_pow(u32::try_from(times).unwrap_or(u32::MAX));
        self.found = self.found.saturating_mul(factor).min(UNITS_MAX);
    }
}
