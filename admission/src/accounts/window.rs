//! When a fixed window resets.
//!
//! The rules know only cluster time. The leader tells them from time to time which wall time that is, and where the
//! coming days and months begin ([`Calendar`]). In between, the wall clock is taken to run like cluster time.
//!
//! A wall clock can be wrong, so it is trusted only so far. If it goes back, the end of the window moves and the use
//! stays. If it jumps forward, two resets still lie half a period of cluster time apart. The clock may have been
//! right, so what starts while a reset is overdue counts in the next window too.

use crate::encoding::codec::canonical;
use crate::limits::CALENDAR_ENDS;
use crate::planted::Bug;
use crate::types::time::Time;
use crate::{Calendar, CalendarPeriod, Micros, WallTime};

/// The lengths that a window goes by.
#[derive(Clone, Copy)]
pub(super) struct Rhythm<'a> {
    /// The period, or the usual length of a day or a month.
    pub(super) per: Micros,
    /// `None` if windows are multiples of `per` since the Unix epoch.
    pub(super) calendar: Option<&'a CalendarPeriod>,
    /// How long after a boundary the reset comes: a provider's clock may be behind ours.
    pub(super) delay: Micros,
}

/// The current window of one limit, which is the same for all its accounts.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Window {
    /// Rises with each reset.
    pub(super) number: u64,
    /// The boundary at which it ends; `None` while that is unknown.
    boundary: Option<WallTime>,
    /// When it began; `None` for the first.
    began: Option<Time>,
    clock: Clock,
}

/// What the last calendar said.
#[derive(Clone, Copy, Debug, Default)]
struct Clock {
    at: Time,
    wall: WallTime,
    /// Of days or months; zeros if it had none.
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
    /// When it ends by the wall clock; `None` while that is unknown.
    pub(super) fn due(&self, rhythm: Rhythm<'_>) -> Option<Time> {
        let wall = self.boundary?.saturating_add(rhythm.delay);
        Some(self.clock.at.after(wall.saturating_sub(self.clock.wall)))
    }

    /// When it resets, which is when it is due or later.
    pub(super) fn end(&self, rhythm: Rhythm<'_>) -> Option<Time> {
        let soonest = self.began.map(|began| began.after(rhythm.per / 2));
        Some(self.due(rhythm)?.max(soonest.unwrap_or(Time::ZERO)))
    }

    /// True if a call that started then belongs to it.
    pub(super) fn has_begun_by(&self, start: Time, rhythm: Rhythm<'_>) -> bool {
        self.began
            .is_none_or(|began| start.after(rhythm.delay.saturating_mul(2)) >= began)
    }

    /// The window that `now` is in.
    pub(super) fn at(mut self, now: Time, rhythm: Rhythm<'_>) -> Window {
        while let Some(end) = self.end(rhythm).filter(|end| *end <= now) {
            let wall_at = |at| self.clock.wall_at(at).saturating_sub(rhythm.delay);
            // Starts before a late reset count only in the window after it, but a provider may see them beyond its next
            // boundary. One that is so near gets no reset of its own.
            let is_late = self.due(rhythm) < Some(end);
            let near = rhythm.delay.saturating_mul(if is_late { 3 } else { 0 });
            let passed = self.boundary.unwrap_or(0).max(wall_at(end.after(near)));
            // Plain windows may be short and many. All but the last two that have passed are skipped.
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

    /// Follows a calendar that was proposed `at` that time, which is `now` or earlier.
    pub(super) fn set_clock(
        &mut self,
        now: Time,
        (at, calendar): (Time, &Calendar),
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
        // A clock that steps back over a boundary must not reset there again, so the end stays. One that lies even
        // further ahead comes from a clock that was far off.
        let is_plausible = |boundary: &WallTime| second.is_none_or(|second| *boundary <= second);
        self.boundary = self.boundary.filter(is_plausible).or(next);
        if Bug::ResetOnEveryCalendar.is_planted() {
            self.number = self.number.saturating_add(1);
        }
    }
}
