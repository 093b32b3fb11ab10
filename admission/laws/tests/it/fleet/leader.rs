//! What a leader does by itself: it wakes callers, tells the time, keeps the log ticking and delivers notices.

use super::workers::Wakeable;
use super::{Fleet, Task};
use crate::units::{DAY, MINUTE, MS, SECOND, Tariff, Units, target, units_or};
use weir_admission::{
    Calendar, CalendarPeriod, CalendarUnit, Delivered, Labels, Micros, Operation, Policy, Report,
    Stamp, State, SystemOperation, WallTime,
};

/// How often the leader looks for callers to wake.
const WAKE_EVERY: Micros = 20 * MS;
const WAKE_DOUBLINGS_MAX: u32 = 4;

#[derive(Default)]
pub(super) struct Leader {
    pub(super) clock: WallClock,
    last_calendar_at: Option<Micros>,
    is_watching: bool,
}

/// The wall clock, which reads 100 s before the end of a year when a scenario begins.
#[derive(Clone, Copy, Default)]
pub(crate) struct WallClock {
    /// The sum of its jumps.
    pub(crate) skew: i64,
}

impl WallClock {
    pub(crate) fn at(self, now: Micros) -> WallTime {
        // Every period divides seven years of 360 days.
        const START: WallTime = 8 * 7 * 360 * DAY - 100 * SECOND;
        (START + now).saturating_add_signed(self.skew)
    }
}

/// The first boundary of a period after `wall`. Months have 30 days, and another zone or first day shifts them by seconds,
/// so that every window of a scenario can reset.
pub(crate) fn window_end(period: &CalendarPeriod, wall: WallTime) -> WallTime {
    let days = match period.unit {
        CalendarUnit::Day => 1,
        CalendarUnit::Week => 7,
        CalendarUnit::Month => 30,
        CalendarUnit::Quarter => 90,
        CalendarUnit::Year => 360,
        CalendarUnit::Never => return WallTime::MAX,
    };
    let seconds = 20 * u64::from(period.zone.is_some()) + u64::from(period.starts.unwrap_or(0));
    let (length, shift) = (days * DAY, seconds * SECOND);
    ((wall - shift) / length + 1) * length + shift
}

/// The calendar that a leader proposes at the time `wall`; `None` if the shard needs none.
fn calendar(state: &State, wall: WallTime) -> Option<Calendar> {
    let ends = state.calendar_periods()?.into_iter().map(|period| {
        let mut end = wall;
        let ends = std::array::from_fn(|_| {
            end = window_end(&period, end);
            end
        });
        (period, ends)
    });
    Some(Calendar {
        wall,
        ends: ends.collect(),
        ends_downtime: false,
    })
}

/// The price of a call if the leader names one. It has to where prices have details, and it may if that `is_wanted`.
pub(super) fn leaders_price(
    policy: &Policy,
    labels: &Labels,
    used: Units,
    is_wanted: bool,
) -> Option<u64> {
    let mut details = policy.upstreams.iter().map(|it| &it.price_details);
    let has_details = !policy.price_details.is_empty() || details.any(|it| !it.is_empty());
    let price = Tariff::of(policy, labels)?.price(used);
    (is_wanted || has_details || policy.use_stated_cost).then_some(price)
}

impl Fleet<'_> {
    /// Prices a report that tells its call's use, by the policy of that call.
    pub(super) fn price(&self, report: &mut Report) {
        if let Some(policy) = self
            .state
            .policy_of_report(report)
            .filter(|_| !report.actual.is_empty())
        {
            let used = units_or(&report.actual, Units::default());
            report.billing.price = leaders_price(policy, &report.labels, used, false);
        }
    }

    pub(super) fn note_new_policy(&mut self) {
        if self.policies.len() == 1 {
            self.plan(SECOND, Task::Chores);
        }
        if self.state.lacks_calendar()
            && let Some(calendar) = self.calendar(self.now)
        {
            self.send(calendar);
        }
    }

    fn calendar(&mut self, at: Micros) -> Option<Calendar> {
        self.leader.last_calendar_at = Some(at);
        calendar(&self.state, self.leader.clock.at(at))
    }

    pub(super) fn do_chores(&mut self) {
        let is_due = (self.leader.last_calendar_at).is_none_or(|at| at + MINUTE <= self.now);
        if (is_due || self.state.lacks_calendar())
            && let Some(calendar) = self.calendar(self.now)
        {
            self.send(calendar);
        }
        if self.state.holds_slots() || self.state.is_booking_due(self.stamp()) {
            self.send(Operation::System(SystemOperation::Tick));
        }
        let due = self.state.notices(&target(), (0, 100), self.stamp());
        let notices = Vec::from_iter(due.into_iter().flat_map(|it| it.items).map(|it| it.key));
        if !notices.is_empty() {
            let target = target();
            self.send(Delivered { target, notices });
        }
    }

    /// Makes the entries with which a shard goes on after a long silence.
    pub(super) fn return_from_downtime(&mut self) {
        if let Some(mut calendar) = self.calendar(self.now) {
            calendar.ends_downtime = true;
            self.send(calendar);
        }
        self.send(Operation::System(SystemOperation::Tick));
        self.commit();
    }

    pub(super) fn elect(&mut self) {
        self.workers.iter_mut().for_each(|it| it.wakeable = None);
        let until = Stamp::from_micros(self.now - 1);
        if let Some(unwake) = self.state.next_unwake(until, None) {
            self.send(unwake);
        }
    }

    pub(super) fn watch_for_wakes(&mut self) {
        if !std::mem::replace(&mut self.leader.is_watching, true) {
            self.plan(WAKE_EVERY, Task::Wake);
        }
    }

    pub(super) fn wake_callers(&mut self) {
        let near = self.state.near(&target(), self.stamp(), 64);
        for worker in 0..self.workers.len() {
            let progress = &mut self.workers[worker];
            // Like a node, it waits longer each time that it has woken a caller in vain.
            let delay = WAKE_EVERY << progress.wakes.min(WAKE_DOUBLINGS_MAX);
            let is_due =
                |it: &mut Wakeable| near.contains(&it.ticket) && it.deferred_at + delay <= self.now;
            if let Some(Wakeable { timer, .. }) = progress.wakeable.take_if(is_due) {
                progress.wakes += 1;
                self.agenda.remove(&timer);
                self.plan(MS, Task::Ask(worker));
            }
        }
        self.leader.is_watching = false;
        if self.workers.iter().any(|it| it.wakeable.is_some()) {
            self.watch_for_wakes();
        }
    }
}
