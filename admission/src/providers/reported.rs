//! Tracks the size of a limit as the provider reports it, and its *outside use*: the part that calls from outside this
//! target take.

use super::history::History;
use super::search::STEPS_PER_PERIOD;
use crate::encoding::codec::canonical;
use crate::types::time::Time;
use crate::{Micros, ProviderWindow, Reading};

/// The number of periods for which a reported limit is kept without a new reading. Some providers name a limit only in
/// their 429s.
const KEPT_PERIODS: u64 = 10;
/// The longest time for which a reported limit is kept without a new reading. A quota that is used up lets no call
/// through whose response could show that it was raised.
const KEPT_MAX: Micros = 600_000_000;
/// Outside use of up to the limit divided by this number is ignored as noise. That is one bin of the history.
const NOISE_PART: u64 = 256;
/// A provider's bucket may lack the limit divided by this number before anything counts as outside use. Our own paced
/// calls keep it nearly full.
const BUCKET_SLACK_PART: u64 = 8;
/// Providers round the time until a reset to whole seconds, so it may be too long by this much.
const RESET_ROUNDING: Micros = 1_000_000;
/// However large the outside use is, this target keeps the limit divided by this number. Otherwise the others could
/// keep the whole limit for good.
const LEAST_PART: u64 = 16;
/// Our knowledge of outside use is one call's duration old, so a safety margin stays free. It is the outside use
/// divided by this number, plus the limit divided by [`LIMIT_MARGIN_PART`].
const OUTSIDE_MARGIN_PART: u64 = 16;
const LIMIT_MARGIN_PART: u64 = 64;
/// The number of search steps for which the peak of outside use is remembered. They span a little more than one period.
const PEAKS: usize = STEPS_PER_PERIOD as usize + 1;

/// The size of a limit and its outside use, as the medians of what the reporters have read.
#[derive(Clone, Copy, Debug)]
pub(super) struct Vote {
    pub(super) limit: u64,
    pub(super) outside: u64,
    /// True if only one reporter has a reading of the limit.
    pub(super) is_alone: bool,
}

/// What is currently believed about one limit from the responses: its size and its outside use.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Reported {
    pub(super) limit: Option<u64>,
    pub(super) outside: u64,
    kept_until: Time,
    is_alone: bool,
    /// The highest outside use during each of the last steps of the search, newest first. Only fixed windows use it.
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
    /// Adopts the reporters' `vote` on the limit. Without a vote the last size is kept for a while. It is dropped at
    /// once if only one reporter had named it, and there are `several` reporters now.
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
            // A fixed window's count restarts at 0 with each reset, and only its end shows how much others take. So use
            // the peak of the last period.
            *newest = self.outside.max(*newest);
            self.outside = self.peaks.into_iter().fold(0, u64::max);
        }
    }

    /// Moves the peaks of outside use back by this many steps of the search, and forgets the oldest.
    pub(super) fn age(&mut self, steps: u64) {
        let steps = usize::try_from(steps).unwrap_or(PEAKS).min(PEAKS);
        self.peaks.rotate_right(steps);
        self.peaks.iter_mut().take(steps).for_each(|it| *it = 0);
    }

    /// The units per period that this target may use after outside use and a safety margin are taken off the limit.
    /// `None` if there is no outside use, or no reported limit.
    pub(super) fn room(&self, window: ProviderWindow) -> Option<u64> {
        let limit = self.limit.filter(|_| self.outside > 0)?;
        let left = limit.saturating_sub(self.outside);
        let margin = match window {
            // A bucket needs no margin: the units that it still holds serve as one.
            ProviderWindow::Bucket => 0,
            ProviderWindow::Sliding | ProviderWindow::Fixed => {
                let of_outside = self.outside.min(left) / OUTSIDE_MARGIN_PART;
                of_outside.saturating_add(limit / LIMIT_MARGIN_PART)
            }
        };
        Some(left.saturating_sub(margin).max(limit / LEAST_PART))
    }
}

/// Estimates the units that others had used when the call with this reading reached the provider: the provider's count
/// less our own use. Our use is taken as of the call's own `start`, so neither the order nor the delay of responses
/// matters. The result is 0 if it is within the noise.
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
