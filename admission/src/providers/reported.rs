//! The limit that a provider reports, and the part of it that calls outside this target use.

use super::history::History;
use super::search::STEPS_PER_PERIOD;
use crate::encoding::codec::canonical;
use crate::types::time::Time;
use crate::{Micros, ProviderWindow, Reading};

/// A reported limit is kept for this many periods without a reading. Some providers name it only in their 429s.
const KEPT_PERIODS: u64 = 10;
/// But for no longer than this. A quota that is used up lets no call through that could show it to have been raised.
const KEPT_MAX: Micros = 600_000_000;
/// Outside use up to this part of the limit is noise: one bin of the history.
const NOISE_PART: u64 = 256;
/// A bucket may lack this part before anything is put down to others. Our own pace alone keeps it nearly full.
const BUCKET_SLACK_PART: u64 = 8;
/// Resets are given in whole seconds.
const RESET_ROUNDING: Micros = 1_000_000;
/// However much others use, this part of the limit is ours, or they would keep it for good.
const LEAST_PART: u64 = 16;
/// Outside use is known only as of a call ago, so a part of it and a part of the limit stay free.
const OUTSIDE_MARGIN_PART: u64 = 16;
const LIMIT_MARGIN_PART: u64 = 64;
/// Steps of the search over which the peak of outside use is kept: a little more than a period.
const PEAKS: usize = STEPS_PER_PERIOD as usize + 1;

/// What the reporters agree on.
#[derive(Clone, Copy, Debug)]
pub(super) struct Vote {
    pub(super) limit: u64,
    pub(super) outside: u64,
    /// True if there is only one reporter.
    pub(super) is_alone: bool,
}

/// What is believed of one limit.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Reported {
    pub(super) limit: Option<u64>,
    pub(super) outside: u64,
    kept_until: Time,
    is_alone: bool,
    /// The highest outside use in each of the last steps, newest first.
    peaks: [u64; PEAKS],
}

canonical!(Reported {
    limit,
    outside,
    kept_until,
    is_alone,
    peaks
});

impl Reported {
    /// Follows a vote. Without one the limit stays for a while, unless only one of `several` reporters has named it.
    pub(super) fn follow(
        &mut self,
        now: Time,
        (per, window): (Micros, ProviderWindow),
        vote: Option<Vote>,
        several: bool,
    ) {
        if let Some(vote) = vote {
            (self.limit, self.is_alone) = (Some(vote.limit), vote.is_alone);
            self.kept_until = now.after(per.saturating_mul(KEPT_PERIODS).min(KEPT_MAX));
        } else if now >= self.kept_until || (self.is_alone && several) {
            self.limit = None;
        }
        self.outside = vote.map_or(0, |vote| vote.outside);
        if let (ProviderWindow::Fixed, [newest, ..]) = (window, &mut self.peaks) {
            // The count begins at 0 in each window, and only its end shows what others take.
            *newest = self.outside.max(*newest);
            self.outside = self.peaks.into_iter().fold(0, u64::max);
        }
    }

    /// Lets the time of some steps pass.
    pub(super) fn age(&mut self, steps: u64) {
        let steps = usize::try_from(steps).unwrap_or(PEAKS).min(PEAKS);
        self.peaks.rotate_right(steps);
        self.peaks.iter_mut().take(steps).for_each(|it| *it = 0);
    }

    /// What outside use leaves of the limit; `None` without any.
    pub(super) fn room(&self, window: ProviderWindow) -> Option<u64> {
        let limit = self.limit.filter(|_| self.outside > 0)?;
        let left = limit.saturating_sub(self.outside);
        let margin = match window {
            // What it still holds is the margin.
            ProviderWindow::Bucket => 0,
            ProviderWindow::Sliding | ProviderWindow::Fixed => {
                let of_outside = self.outside.min(left) / OUTSIDE_MARGIN_PART;
                of_outside.saturating_add(limit / LIMIT_MARGIN_PART)
            }
        };
        Some(left.saturating_sub(margin).max(limit / LEAST_PART))
    }
}

/// What others had used when the call with this reading arrived. It is compared with our use at the call's own `start`,
/// so neither the order nor the delay of responses matters.
pub(super) fn outside_use(
    reading: &Reading,
    (per, window): (Micros, ProviderWindow),
    history: &History,
    start: Time,
) -> u64 {
    let Some(remaining) = reading.remaining else {
        return 0;
    };
    let since = |begin: Time| history.between(per, begin.before(per), start);
    let ours = match (window, reading.reset) {
        (ProviderWindow::Bucket, _) => reading.limit / BUCKET_SLACK_PART,
        (ProviderWindow::Fixed, Some(reset)) => since(start.after(reset).before(RESET_ROUNDING)),
        (ProviderWindow::Fixed, None) | (ProviderWindow::Sliding, _) => since(start),
    };
    let outside = reading.limit.saturating_sub(remaining).saturating_sub(ours);
    let noise = reading.rounding.saturating_add(reading.limit / NOISE_PART);
    if outside > noise { outside } else { 0 }
}
