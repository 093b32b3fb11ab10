//! What a provider's limit counts when its period turns out to be longer than it was read.
//!
//! A fixed window that resets in 20 s looks like a limit for 20 s, so its whole cap is rightly spent in that time. Only the
//! next window shows the real period. The sliding log of that period would still count the earlier calls, which the
//! provider has just forgotten, and most of the new window would go unused. So the log drops them, once.
//!
//! The provider's own count decides how much is dropped, so the log of a sliding window that was misread keeps all that the
//! provider has counted. Of the reporters who vote for the longer period, the one with the highest count decides. So a worker
//! with a wrong key cannot make the log forget what another worker's response still counts.

use super::account::ProviderAccountState;
use super::limit::Followed;
use super::reporters::{Report, Seen};
use crate::types::time::Time;
use crate::{Reading, Response};

/// Methods that correct a limit's use when its period gets longer.
impl ProviderAccountState {
    /// The readings of a report that give a known limit a longer period, which is not believed yet. A limit with a typed
    /// cap is left out, since that cap holds in every window of its period.
    pub(super) fn lengthenings(&self, report: &Report) -> Vec<Seen> {
        let is_read = |id| report.readings.iter().any(|seen| seen.id == id);
        let lengthens = |seen: &&Seen| {
            let limit = self.limits.iter().find(|it| it.id == seen.id);
            let new = limit.filter(|it| it.reported.limit.is_none() && it.known.cap.is_none());
            new.is_some_and(|new| {
                self.limits.iter().any(|old| {
                    (old.index, old.reported.limit) == (new.index, Some(seen.limit))
                        && old.known.per < new.known.per
                        && !is_read(old.id)
                })
            })
        };
        report.readings.iter().filter(lengthens).copied().collect()
    }

    /// Drops from a limit's log the use that the provider no longer counts, by `response` and by those of the other reporters.
    /// `seen` is one of that response's [lengthenings](Self::lengthenings), and `start` is when its call started.
    ///
    /// Returns `None`, and drops nothing, if the reporters' vote has not confirmed the longer period, if the response does
    /// not say when the limit resets, or if a reporter's call started too long ago to tell what came after it.
    pub(super) fn forget_reset_use(
        &mut self,
        now: Time,
        start: Time,
        response: &Response,
        seen: Seen,
    ) -> Option<()> {
        let is_believed = |it: &Followed| it.id == seen.id && it.reported.limit == Some(seen.limit);
        let position = self.limits.iter().position(is_believed)?;
        let limit = self.limits.get(position)?;
        let is_its =
            |it: &&Reading| it.dimension == limit.known.dimension && it.limit == seen.limit;
        let readings = response.readings.iter().filter(is_its);
        let reading = readings.min_by_key(|it| it.remaining)?;
        let window_began = start.after(reading.reset?).before(limit.known.per);
        let voters = self.reporters.reports().filter_map(|report| {
            let theirs = report.readings.iter().find(|it| it.id == seen.id)?;
            Some((report.start, theirs.counted))
        });
        let mut kept = 0;
        for (start, counted) in voters.chain([(start, seen.counted)]) {
            // A call that started a little before this one may have arrived after it, and is then missing from the count.
            let from = start.before(limit.meter.arrival_margin());
            let later = self.served_since(now, limit.index, from)?;
            kept = counted.saturating_add(later).max(kept);
        }
        let meter = &mut self.limits.get_mut(position)?.meter;
        meter.forget_oldest(now, window_began.min(start), kept);
        Some(())
    }

    /// The units of a dimension that have started `from` then on, or are granted to start. They come from the finest history
    /// that reaches back so far; `None` if none does.
    fn served_since(&self, now: Time, index: usize, from: Time) -> Option<u64> {
        let limits = self.limits.iter().filter(|it| it.index == index);
        let reaching = limits.filter(|it| now.since(from) <= it.known.per);
        let finest = reaching.min_by_key(|it| it.known.per)?;
        Some(finest.history.since(finest.known.per, from))
    }
}
