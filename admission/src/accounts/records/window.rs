//! Works out when a fixed window resets.
//!
//! The rules know only cluster time. From time to time the leader tells them the current wall time, and when the coming
//! days and months begin ([`Calendar`]). In between, the wall clock is assumed to run like cluster time.
//!
//! A wall clock can be wrong, so it is not trusted fully. If it goes back, the end of the window moves and the use
//! stays. If it jumps forward, two resets still lie at least half a period of cluster time apart. But the clock may
//! have been right, so a call that starts while a reset is overdue counts in the next window too. Cluster
//! time stands still while a shard is down, so after downtime a majority of the clocks is believed once.

use crate::encoding::codec::canonical;
use crate::limits::CALENDAR_ENDS;
use crate::planted::Bug;
use crate::types::time::Time;
use crate::{Calendar, CalendarPeriod, Micros, WallTime};

/// The settings of a fixed-window limit that determine when it resets.
#[derive(Clone, Copy)]
pub(crate) struct Rhythm<'a> {
    /// The length of a window. For a calendar window it is the usual length of a day or a month.
    pub(crate) per: Micros,
    /// The calendar unit and time zone of the windows. `None` if they end at multiples of `per` since the Unix epoch.
    pub(crate) calendar: Option<&'a CalendarPeriod>,
    /// How long after its boundary on the wall clock a fixed window resets. The delay allows for a provider's clock
    /// that is behind ours, and is 0 for a limit that only Weir enforces.
    pub(crate) delay: Micros,
}

/// The current window of one fixed-window limit: its number, and when it began and ends. All accounts of the limit
/// reset together.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Window {
    /// The window's sequence number, which rises by one with each reset.
    pub(crate) number: u64,
    /// The wall time at which the window ends; `None` until the leader has sent a [`Calendar`] from which that follows.
    boundary: Option<WallTime>,
    /// The cluster time of the reset that began this window; `None` for the limit's first window.
    began: Option<Time>,
    clock: Clock,
}

/// Converts cluster time, which is stamped on log entries, to wall time. It holds the leader's last [`Calendar`], by
/// which the wall clock showed `wall` at the cluster time `at`.
#[derive(Clone, Copy, Debug, Default)]
struct Clock {
    at: Time,
    wall: WallTime,
    /// The wall times at which the coming days or months end. All are zero if the limit does not reset by the calendar,
    /// or the leader has not sent the ends for its time zone.
    ends: [WallTime; CALENDAR_ENDS],
}

canonical!(Window {
    number,
    boundary,
    began,
    clock
});
canonical!(Clock { at, wall, ends });

impl Clock {
    fn wall_at(self, at: Time) -> WallTime {
        self.wall.saturating_add(at.since(self.at))
    }

    fn boundary_after(self, wall: WallTime, rhythm: Rhythm<'_>) -> Option<WallTime> {
        match rhythm.calendar {
            Some(_) => self.ends.into_iter().find(|end| *end > wall),
            None => wall
                .checked_div(rhythm.per)?
                .checked_add(1)?
                .checked_mul(rhythm.per),
        }
    }
}

impl Window {
    /// The cluster time at which the window should reset: its boundary on the wall clock, plus `rhythm.delay`. `None`
    /// while that boundary is unknown.
    pub(crate) fn due(&self, rhythm: Rhythm<'_>) -> Option<Time> {
        let wall = self.boundary?.saturating_add(rhythm.delay);
        Some(self.clock.at.after(wall.saturating_sub(self.clock.wall)))
    }

    /// The cluster time at which the window really resets: when the wall clock says that it is [due](Window::due), but
    /// at least half a period after the last reset. `None` while its wall-clock boundary is unknown.
    pub(crate) fn end(&self, rhythm: Rhythm<'_>) -> Option<Time> {
        let soonest = self.began.map(|began| began.after(rhythm.per / 2));
        Some(self.due(rhythm)?.max(soonest.unwrap_or(Time::ZERO)))
    }

    /// True if a call that started at `start` counts in this window: there was no reset yet, or it started after the
    /// last one, or so shortly before it (twice `rhythm.delay`) that the provider's clock may put it after.
    pub(crate) fn has_begun_by(&self, start: Time, rhythm: Rhythm<'_>) -> bool {
        self.began
            .is_none_or(|began| start.after(rhythm.delay.saturating_mul(2)) >= began)
    }

    /// Returns the window that contains `now`, after all resets that have happened by then.
    pub(crate) fn at(mut self, now: Time, rhythm: Rhythm<'_>) -> Window {
        while let Some(end) = self.end(rhythm).filter(|end| *end <= now) {
            let wall_at = |at| self.clock.wall_at(at).saturating_sub(rhythm.delay);
            // Calls that start before a late reset are carried into one further window only, but the provider may see
            // them after its next boundary. So if that boundary is very near, skip it: it gets no reset of its own.
            let is_late = self.due(rhythm) < Some(end);
            let near = rhythm.delay.saturating_mul(if is_late { 3 } else { 0 });
            let passed = self.boundary.unwrap_or(0).max(wall_at(end.after(near)));
            // Windows without a calendar may be short, and very many may have passed. Skip all but the last two.
            let skipped = match rhythm.calendar {
                Some(_) => 0,
                None => wall_at(now).saturating_sub(rhythm.per),
            };
            self.boundary = self.clock.boundary_after(passed.max(skipped), rhythm);
            self.began = Some(end);
            self.number = self.number.saturating_add(1);
        }
        self
    }

    /// Applies the resets up to `now`, and then sets the window's wall clock from a `calendar` that the leader read at
    /// the cluster time `at`, which is `now` or earlier. The window gets a new boundary only if it has no plausible
    /// one. If the calendar `ends_downtime`, a reset that is overdue is made at once.
    pub(crate) fn set_clock(
        &mut self,
        now: Time,
        (at, calendar): (Time, &Calendar),
        ends_downtime: bool,
        rhythm: Rhythm<'_>,
    ) {
        *self = self.at(now, rhythm);
        let ends = rhythm.calendar.and_then(|period| calendar.ends.get(period));
        self.clock = Clock {
            at,
            wall: calendar.wall,
            ends: ends.copied().unwrap_or_default(),
        };
        let next = self.clock.boundary_after(self.clock.wall_at(now), rhythm);
        let second = next.and_then(|next| self.clock.boundary_after(next, rhythm));
        // Keep the known boundary, so that a clock that steps back over an earlier one does not reset there again. But
        // drop a boundary that lies beyond the next two: it came from a clock that was far ahead.
        let is_plausible = |boundary: &WallTime| second.is_none_or(|second| *boundary <= second);
        self.boundary = self.boundary.filter(is_plausible).or(next);
        if ends_downtime && self.due(rhythm).is_some_and(|due| due <= now) {
            self.began = None;
            *self = self.at(now, rhythm);
        }
        if Bug::ResetOnEveryCalendar.is_planted() {
            self.number = self.number.saturating_add(1);
        }
    }
}
