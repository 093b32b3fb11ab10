//! Searches for a cap that the provider does not report, or reports too high.
//!
//! It works like congestion control in TCP. *Slow start* raises the cap fast until the first 429. That *cuts* it to a
//! little below what the provider has served in the last period. From there it rises in steps that begin tiny and grow,
//! as in CUBIC: it stays near the cap that it has found for long, and yet finds a much higher one within minutes.

use super::scaled;
use crate::encoding::codec::canonical;
use crate::limits::UNITS_MAX;
use crate::types::time::Time;

/// Steps in one period.
pub(super) const STEPS_PER_PERIOD: u64 = 8;
/// A step raises the cap by a number of these parts.
const STEP_PARTS: u64 = 256;
/// The steepest step, which is that of slow start: by half.
const STEP_MAX: u64 = STEP_PARTS / 2;
/// A cut goes this part below what was served. Less would draw 429s sooner again, more would leave the cap unused.
const CUT_PART: u64 = 16;

/// The search for one limit.
#[derive(Clone, Copy, Debug)]
pub(super) struct Search {
    /// The cap so far; [`UNITS_MAX`] while nothing has bounded it.
    pub(super) found: u64,
    /// The last step, in [`STEP_PARTS`].
    step: u64,
    cut_at: Option<Time>,
}

canonical!(Search {
    found,
    step,
    cut_at
});

impl Search {
    /// In slow start.
    pub(super) fn from(found: u64) -> Search {
        Search {
            found,
            step: STEP_MAX,
            cut_at: None,
        }
    }

    /// True before the first cut, and once the steps are as steep again.
    pub(super) fn is_in_slow_start(&self) -> bool {
        self.step >= STEP_MAX
    }

    pub(super) fn was_cut(&self) -> bool {
        self.cut_at.is_some()
    }

    pub(super) fn was_cut_since(&self, time: Time) -> bool {
        self.cut_at.is_some_and(|cut_at| cut_at >= time)
    }

    /// True if a call started after the last cut. The 429s of earlier ones say nothing about the present cap.
    pub(super) fn has_tested(&self, start: Time) -> bool {
        self.cut_at.is_none_or(|cut_at| start > cut_at)
    }

    /// Cuts the cap to a little below what the provider has `served` in the last period.
    ///
    /// That says little if there were hardly any calls. So a `cautious` cap, or a lower one, is only halved.
    pub(super) fn cut(&mut self, now: Time, served: u64, cautious: u64) {
        let least = (self.found / 2).min(cautious);
        let below = scaled(served, CUT_PART - 1, CUT_PART);
        *self = Search {
            found: self.found.min(below.max(least)),
            step: 0,
            cut_at: Some(now),
        };
    }

    /// Halves the cap but stays in slow start, for a 429 that is probably not about this limit. False if there has been
    /// another `since` then, which makes it no accident.
    pub(super) fn stumble(&mut self, now: Time, since: Time) -> bool {
        let is_first = !self.was_cut_since(since);
        if is_first {
            (self.found, self.cut_at) = (self.found / 2, Some(now));
        }
        is_first
    }

    /// Lets the time of some `steps` pass. The cap rises only if it `binds`, since nothing would test it otherwise.
    pub(super) fn step(&mut self, steps: u64, binds: bool) {
        // Callers return within a period, and the cap must not outrun them.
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

    /// Doubles the cap some `times`.
    pub(super) fn double(&mut self, times: u64) {
        let factor = 2u64.saturating_pow(u32::try_from(times).unwrap_or(u32::MAX));
        self.found = self.found.saturating_mul(factor).min(UNITS_MAX);
    }
}
