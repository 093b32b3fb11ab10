//! Keeps fixed windows in step with the wall clock.

use crate::accounts::Accounts;
use crate::accounts::records::{Cycle, Rhythm, Shape, Tracked, shared_account};
use crate::limits::WALL_SKEW;
use crate::types::time::Time;
use crate::{Calendar, CalendarPeriod, Policy, ScopedKind};

impl Tracked {
    fn has_resets(&self) -> bool {
        self.shape.kind == ScopedKind::Fixed && !self.shape.is_credit()
    }

    /// Sets the wall clock of this limit's window, and of that of each billing day, if it resets at all.
    pub(super) fn set_clocks(
        &mut self,
        now: Time,
        calendar: (Time, &Calendar),
        ends_downtime: bool,
    ) {
        if !self.has_resets() {
            return;
        }
        let (mut window, mut by_day) = (self.window, std::mem::take(&mut self.by_day));
        window.set_clock(now, calendar, ends_downtime, self.rhythm());
        for (day, window) in &mut by_day {
            let period = self.shape.period_from(*day);
            let rhythm = Rhythm {
                calendar: period.as_ref(),
                ..self.rhythm()
            };
            window.set_clock(now, calendar, ends_downtime, rhythm);
        }
        (self.window, self.by_day) = (window, by_day);
    }
}

impl Accounts {
    /// True if any limit is a fixed window that resets, and so needs the wall time.
    pub(crate) fn needs_calendar(&self) -> bool {
        self.setup.limits.iter().any(Tracked::has_resets)
    }

    /// True if a rollback could still bring such a window back, which then has to know the wall time at once.
    pub(crate) fn may_need_calendar(&self, now: Time) -> bool {
        (self.setup.retired.iter()).any(|(until, it)| *until > now && it.has_resets())
    }

    /// The periods whose boundaries the leader must supply under a `policy`, once some tenant has a `new_day` as its billing
    /// day. They may repeat.
    pub(crate) fn calendar_periods(
        &self,
        policy: &Policy,
        new_day: Option<u8>,
    ) -> Vec<CalendarPeriod> {
        let mut periods = Vec::new();
        let limits = policy.scoped_limits.iter();
        for shape in limits
            .filter(|it| it.calendar.is_some() && !it.is_credit())
            .map(Shape::of)
        {
            let days = self.setup.billing_days.iter().copied().chain(new_day);
            let days = days.filter(|day| shape.follows_billing_day && *day > 1);
            periods.extend(days.filter_map(|day| shape.period_from(day)));
            periods.extend(shape.calendar);
        }
        periods
    }

    /// True if some fixed-window limit does not know when its window ends, and so needs the leader to send the wall
    /// time and the coming ends of its periods.
    pub(crate) fn lacks_calendar(&self, now: Time) -> bool {
        let mut limits = self.setup.limits.iter().filter(|it| it.has_resets());
        limits.any(|it| {
            let mut days = it.by_day.keys().copied().map(Some).chain([None]);
            days.any(|day| it.gauge_in(now, 0, Cycle::of(day)).end.is_none())
        })
    }

    /// Gives every fixed-window limit the wall time and the coming ends of its periods, from a `calendar` that the
    /// leader read at the cluster time `at`. A limit that counts as used up after a restore then opens at its next
    /// reset, unless that is overdue.
    pub(crate) fn set_calendar(&mut self, now: Time, at: Time, calendar: &Calendar) {
        let (mut has_reset, mut has_stepped) = (false, false);
        for tracked in self.setup.limits.iter_mut().filter(|it| it.has_resets()) {
            let ends_downtime = calendar.ends_downtime && !tracked.is_provided;
            has_reset |= ends_downtime;
            let due = |it: &Tracked| it.gauge_in(now, 0, Cycle::of(None)).due;
            let was_due = due(tracked);
            tracked.set_clocks(now, (at, calendar), ends_downtime);
            has_stepped |=
                (was_due.zip(due(tracked))).is_some_and(|(old, new)| new.after(WALL_SKEW) < old);
            // Use that a restore has lost lies in this window or an earlier one, so the limit can open at the next
            // reset. That does not hold if the reset is overdue.
            for day in Vec::from_iter(tracked.by_day.keys().copied().map(Some).chain([None])) {
                let gauge = tracked.gauge_in(now, 0, Cycle::of(day));
                let end = gauge.end.zip(gauge.due).filter(|(_, due)| *due > now);
                match end.filter(|(end, _)| *end < tracked.closed_until(day)) {
                    Some((end, _)) if tracked.by_day.is_empty() => tracked.close_until(end),
                    Some((end, _)) => _ = tracked.opens_by_day.insert(day.unwrap_or(1), end),
                    None => {}
                }
            }
            self.queues
                .account_changed(now, shared_account(tracked.scope));
        }
        if has_reset || (has_stepped && self.rules.follows_clock_steps()) {
            self.queues.check_all(now);
        }
    }
}
