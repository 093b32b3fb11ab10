//! What a leader proposes because time passes: calendars for fixed windows, ticks while slots are held or a booking is
//! due, and unwakes for the callers that have not come back after an election.
//!
//! The rules read no clock, so all enter the log as operations. A shard with none of these gets no entry. Its leader
//! looks at its targets once a minute, after a put or a new billing day, and at most once a second while its log grows.
//!
//! Cluster time stands still while a shard is down. So the first calendar of a term says that it ends a downtime, and the
//! windows that are overdue by the voters' clocks reset at once.

use super::Group;
use crate::ProposeError;
use crate::limits::{BOOKING_TICK_PAUSE, CALENDAR_RETRY_AFTER, UNWAKE_AFTER, UNWAKE_PAUSE};
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::{Instant, sleep, sleep_until, timeout_at};
use weir_admission::limits::{CALENDAR_EVERY, TICK_EVERY, WALL_SKEW};
use weir_admission::{
    Calendar, CalendarPeriod, Operation, State, SystemOperation, WallTime, ZoneName,
};
use weir_proto::zones;

impl Group {
    /// Keeps the shard's time whenever this node leads. Each term starts afresh, and so begins with a calendar. Never
    /// returns.
    pub(crate) async fn keep_time(&self) {
        let mut leadership = self.leadership();
        // The term of the last calendar that this node has proposed.
        let mut told_in = None;
        loop {
            let leads = leadership.borrow_and_update().leader == Some(self.consensus().node());
            tokio::select! {
                biased;
                changed = leadership.changed() => if changed.is_err() {
                    return std::future::pending().await;
                },
                () = self.keep_calendar(&mut told_in), if leads => {}
                () = self.keep_ticking(), if leads => {}
                () = self.keep_booking(), if leads => {}
                () = self.take_over_queues(), if leads => {}
            }
        }
    }

    async fn keep_calendar(&self, told_in: &mut Option<u64>) {
        loop {
            // Errors are normal around an election.
            while self.renew_calendar(told_in).await.is_err() {
                sleep(CALENDAR_RETRY_AFTER).await;
            }
            let due = Instant::now() + Duration::from_micros(CALENDAR_EVERY);
            // Only a new period is a reason to look sooner: a window in an unknown zone lacks its calendar for good.
            while timeout_at(due, self.replica().periods_changed())
                .await
                .is_ok()
            {
                if self.peek(State::lacks_calendar) {
                    break;
                }
            }
        }
    }

    /// Proposes a calendar if the shard needs one, and waits until it is applied. `told_in` is the term of the last one.
    async fn renew_calendar(&self, told_in: &mut Option<u64>) -> Result<(), ProposeError> {
        // From here on the replica has all that earlier leaders committed.
        let leader_term = self.leader_term().await?;
        let Some(periods) = self.peek(State::calendar_periods) else {
            return Ok(());
        };
        let median = self.wall_time().await.ok_or(ProposeError::NoQuorum)?;
        if median.uncertainty > Duration::from_micros(WALL_SKEW) {
            tracing::warn!(
                shard = self.shard().0,
                apart = ?median.uncertainty,
                "the wall clocks of the shard's voters disagree, and no majority of them settles it; set them right, or \
                 fixed windows may reset at the wrong time"
            );
        }
        let order = self.inner.order.lock().await;
        // Under the lock, so that the wall time is that of the entry's stamp.
        let stamp = self.now();
        let known = self.peek(|state| state.wall_time(stamp));
        let wall = median.at(self.replica().host().clock.now(), known);
        let term = leader_term.anchor.term;
        let calendar = Calendar {
            // There is a median only if a majority has answered. Older rules cannot store the field.
            ends_downtime: *told_in != Some(term) && self.peek(State::rules).sells_credit(),
            ..self.calendar(wall, periods)
        };
        let pending = self.write(&leader_term, vec![calendar.into()]).await?;
        // Also if its outcome stays unknown: an entry is lost only together with its leader's term.
        *told_in = Some(term);
        drop(order);
        pending.await.map(drop)
    }

    fn calendar(&self, wall: WallTime, periods: BTreeSet<CalendarPeriod>) -> Calendar {
        let mut calendar = Calendar {
            wall,
            ..Calendar::default()
        };
        for period in periods {
            let Some(ends) = zones::ends(&period, wall) else {
                tracing::warn!(
                    shard = self.shard().0,
                    zone = period.zone.as_ref().map_or("UTC", ZoneName::as_str),
                    "this program cannot tell when days begin in a time zone, so its fixed windows will stop \
                     resetting; upgrade this node, or give the limit another zone"
                );
                continue;
            };
            calendar.ends.insert(period, ends);
        }
        calendar
    }

    /// Ticks whenever an expired grant is to be booked or a booking to be closed, whether the shard is busy or at rest.
    async fn keep_booking(&self) {
        // When that is next the case, as of an entry. Only a later one can change it.
        let (mut seen, mut due) = (None, None);
        loop {
            self.replica().peek_at(|applied, state| {
                if seen.replace(applied) != Some(applied) {
                    due = state.next_booking_at();
                }
            });
            if due.is_some_and(|at| at <= self.now()) && self.tick().await.is_ok() {
                // One tick does a bounded amount of work, so more may be due.
                sleep(BOOKING_TICK_PAUSE).await;
            } else {
                sleep_until(self.consensus().next_check()).await;
            }
        }
    }

    /// Stops keeping room for the callers of earlier terms that have not asked this leader in time. Never returns.
    async fn take_over_queues(&self) {
        loop {
            sleep(UNWAKE_AFTER).await;
            // Errors are normal around an election.
            if self.unwake_inherited().await.is_ok() {
                return std::future::pending().await;
            }
        }
    }

    async fn unwake_inherited(&self) -> Result<(), ProposeError> {
        let until = self.leader_term().await?.anchor.stamp;
        let mut from = None;
        while let Some(unwake) = self.peek(|state| state.next_unwake(until, from.as_ref())) {
            if from.replace(unwake.target.clone()).as_ref() == Some(&unwake.target) {
                sleep(UNWAKE_PAUSE).await;
            }
            self.submit(vec![unwake.into()]).await?.await?;
        }
        Ok(())
    }

    /// Proposes a tick, and waits until it is applied.
    async fn tick(&self) -> Result<(), ProposeError> {
        let tick = vec![Operation::System(SystemOperation::Tick)];
        self.submit(tick).await?.await.map(drop)
    }

    async fn keep_ticking(&self) {
        let every = Duration::from_micros(TICK_EVERY);
        // An entry after which no slot was held. Only a later one can change that.
        let mut idle_at = None;
        loop {
            let (applied, stamp) = self.replica().peek_at(|at, state| (at, state.now()));
            let silent = self.now().as_micros().saturating_sub(stamp.as_micros());
            if silent < TICK_EVERY {
                sleep(Duration::from_micros(TICK_EVERY - silent)).await;
                continue;
            }
            if idle_at != Some(applied) && self.peek(State::holds_slots) {
                let pause = sleep(every);
                // The next tick makes up for one that fails.
                let tick = vec![Operation::System(SystemOperation::Tick)];
                drop(self.submit(tick).await);
                pause.await;
            } else {
                idle_at = Some(applied);
                sleep_until(self.consensus().next_check().min(Instant::now() + every)).await;
            }
        }
    }
}
