//! Tracks the size of a limit as the provider reports it, and its *outside use*: the part that calls from outside this
//! target take.

use super::history::History;
use super::scaled;
use super::search::STEPS_PER_PERIOD;
use crate::encoding::codec::canonical;
use crate::types::time::Time;
use crate::{Micros, ProviderWindow, Reading};

/// The number of its periods for which a limit's reported size is kept after the responses have stopped naming it, up
/// to [`KEPT_MAX`]. Some providers name a limit only in their 429s.
const KEPT_PERIODS: u64 = 10;
/// The longest time for which a limit's reported size is kept after the responses have stopped naming it. A quota that
/// is used up lets no call through whose response could show that it was raised.
const KEPT_MAX: Micros = 600_000_000;
/// Use of a provider's limit by callers outside this target is ignored as noise up to the limit divided by this number.
/// That is one time bin of the record of our own use.
const NOISE_PART: u64 = 256;
/// A provider's token bucket may lack its size divided by this number before the rest counts as use by callers outside
/// this target. Our own paced calls keep it nearly full.
const BUCKET_SLACK_PART: u64 = 8;
/// Others draw on a provider's token bucket if, within one period, it loses its size divided by this number more than
/// our calls explain. Less may be an error in the estimates of running calls.
const BUCKET_LOSS_PART: u64 = 16;
/// A token bucket that nobody else draws on is still left to refill to its size divided by this number. That reserve
/// absorbs large calls, and the calls of others until they are noticed.
const BUCKET_RESERVE_PART: u64 = 4;
/// Providers round the time until a reset to whole seconds, so it may be too long by this much.
const RESET_ROUNDING: Micros = 1_000_000;
/// However much others use of a provider's limit, this target may still use the limit divided by this number. Otherwise
/// the others could keep the whole limit for good.
const LEAST_PART: u64 = 16;
/// Sizes the safety margin that stays free while others use a provider's limit too. The margin is their use, or what
/// they leave if that is less, divided by this number, plus the limit divided by [`LIMIT_MARGIN_PART`].
const OUTSIDE_MARGIN_PART: u64 = 16;
const LIMIT_MARGIN_PART: u64 = 64;
/// The number of time steps, each an eighth of a limit's period, for which the peak of its use by others is remembered.
/// They span a little more than one period.
const PEAKS: usize = STEPS_PER_PERIOD as usize + 1;

/// The size of a provider's limit, and the units of it that callers outside this target use. Each is the median over
/// the workers' latest responses.
#[derive(Clone, Copy, Debug)]
pub(super) struct Vote {
    pub(super) limit: u64,
    pub(super) outside: u64,
    /// True if the latest response of only one worker describes the limit, so that no second one confirms it.
    pub(super) is_alone: bool,
}

/// What is currently believed about one provider limit from the responses: its size, if any is reported, and the units
/// of it that callers outside this target use.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Reported {
    pub(super) limit: Option<u64>,
    pub(super) outside: u64,
    kept_until: Time,
    is_alone: bool,
    /// The highest use of the limit by others in each of the last eighths of its period, newest first. It is kept only
    /// if the provider counts in fixed windows.
    peaks: [u64; PEAKS],
}

canonical!(Reported {
    limit,
    outside,
    kept_until,
    is_alone,
    peaks
});

/// Tells whether others draw on a provider's token bucket. Its level alone cannot: a bucket that was drained once stays
/// low for as long as our calls take all of its refill. So the level is compared with an earlier one.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct BucketWatch {
    /// The start of the call with whose reading later ones are compared, and the units that the bucket lacked then.
    baseline: Option<(Time, u64)>,
    /// Until when the bucket counts as shared: one period after others were last seen to draw on it.
    shared_until: Time,
}

canonical!(BucketWatch {
    baseline,
    shared_until
});

impl BucketWatch {
    /// Compares the `reading` of a call that started at `start` with the level that our own `history` would have left
    /// since the baseline. The reading becomes the baseline if it shows use by others, or if the last one is a period
    /// (`per`) old. A reading from before the baseline is ignored.
    pub(super) fn observe(
        &mut self,
        reading: &Reading,
        per: Micros,
        history: &History,
        start: Time,
    ) {
        let Some(remaining) = reading.remaining else {
            return;
        };
        let lack = reading.limit.saturating_sub(remaining);
        let baseline @ (since, _) = *self.baseline.get_or_insert((start, lack));
        if start < since {
            return;
        }
        let ours = history.bucket_lack((reading.limit, per), baseline, start);
        let noise = reading
            .rounding
            .saturating_add(reading.limit / BUCKET_LOSS_PART);
        let is_shared = lack.saturating_sub(ours) > noise;
        if is_shared {
            self.shared_until = start.after(per);
        }
        if is_shared || start.since(since) >= per {
            self.baseline = Some((start, lack));
        }
    }

    /// True if others were not seen to draw on the bucket in the period before `start`.
    pub(super) fn is_unshared(&self, start: Time) -> bool {
        start >= self.shared_until
    }
}

impl Reported {
    /// Adopts the limit's size and its outside use (by other callers) from `vote`, the medians of the workers'
    /// responses. Without a vote that use is 0, and the last size is kept for a while, or dropped at once if only one
    /// worker had named it and `several` report now. For a fixed window, the outside use is the peak of the last
    /// period.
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

    /// Ages the recorded peaks of use by others by this many `steps`, each an eighth of the limit's period, and forgets
    /// the oldest.
    pub(super) fn age(&mut self, steps: u64) {
        let steps = usize::try_from(steps).unwrap_or(PEAKS).min(PEAKS);
        self.peaks.rotate_right(steps);
        self.peaks.iter_mut().take(steps).for_each(|it| *it = 0);
    }

    /// The units per period that are left for this target after the use by others and a safety margin (none for a
    /// bucket), but at least a sixteenth of the limit. `None` if nobody else uses the limit, or its size is not
    /// reported.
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

/// Estimates the units of a limit that callers outside this target had used when a call reached the provider: the count
/// in the call's `reading`, less our own `history` up to its `start`. For a bucket, a fixed allowance stands for our
/// use, and one that `is_unshared` counts only as far as it is below its reserve. The result is 0 if it is within the
/// noise, or if the reading does not say what remains.
pub(super) fn outside_use(
    reading: &Reading,
    (per, window): (Micros, ProviderWindow),
    history: &History,
    start: Time,
    is_unshared: bool,
) -> u64 {
    let Some(remaining) = reading.remaining else {
        return 0;
    };
    let since = |begin: Time| history.between(per, begin.before(per), start);
    let ours = match (window, reading.reset) {
        (ProviderWindow::Bucket, _) if is_unshared => {
            // The allowance shrinks from all that the bucket lacks at its reserve to the usual one when it is empty.
            let slack = reading.limit / BUCKET_SLACK_PART;
            let most = reading.limit.saturating_sub(slack);
            let spared = scaled(
                remaining,
                BUCKET_RESERVE_PART.saturating_mul(most),
                reading.limit,
            );
            slack.saturating_add(spared).saturating_sub(remaining)
        }
        (ProviderWindow::Bucket, _) => reading.limit / BUCKET_SLACK_PART,
        (ProviderWindow::Fixed, Some(reset)) => since(start.after(reset).before(RESET_ROUNDING)),
        (ProviderWindow::Fixed, None) | (ProviderWindow::Sliding, _) => since(start),
    };
    let outside = reading.limit.saturating_sub(remaining).saturating_sub(ours);
    let noise = reading.rounding.saturating_add(reading.limit / NOISE_PART);
    if outside > noise { outside } else { 0 }
}
