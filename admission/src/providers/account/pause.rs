//! Keeps the pause after a large call to its own tenant.
//!
//! A pacer lets a call start at once, and then pauses for as long as the limit takes to allow it. That may be most of a minute.
//! Meanwhile the small calls of other tenants may start at the same pace, as far as the window has room. They lengthen the pause,
//! so that its tenant gets only what they leave. A large call leaves them that room.

use super::{Obstacle, ProviderAccountState};
use crate::encoding::codec::canonical;
use crate::estimate::Charge;
use crate::limits::{LARGE_CALL_TAKES, PACED_PERIOD_MAX, PASSING_CALL_PART};
use crate::planted::Bug;
use crate::queue::order::Sums;
use crate::types::time::Time;
use crate::types::units::{Share, Units, at};
use crate::{Micros, Policy};

/// The pause that one large call has caused in a provider account.
#[derive(Clone, Copy, Debug)]
pub(super) struct Pause {
    /// The digest of the call's tenant.
    tenant: u128,
    /// The time that the limits take to allow the call.
    length: Micros,
    until: Time,
    /// When the next call may pass.
    passes_at: Time,
}

canonical!(Pause {
    tenant,
    length,
    until,
    passes_at
});

impl Pause {
    /// True if a `tenant` may pass with a call that `takes` so long.
    fn lets_pass(&self, tenant: u128, takes: Micros) -> bool {
        tenant != self.tenant
            && takes <= self.length / PASSING_CALL_PART
            && !Bug::PauseShared.is_planted()
    }
}

impl ProviderAccountState {
    /// The longest time that a paced limit takes to allow these units, but at most its period.
    fn time_for(&self, units: &Units) -> Micros {
        let paced = self.bounded().filter(|it| it.known.per <= PACED_PERIOD_MAX);
        let times = paced.map(|limit| {
            let (per, (_, pace)) = (limit.known.per, limit.meter.rates());
            let time = u128::from(at(units, limit.index).min(pace)).saturating_mul(per.into());
            Micros::try_from(time.checked_div(pace.into()).unwrap_or(0)).unwrap_or(per)
        });
        times.max().unwrap_or(0)
    }

    fn longest_period(&self) -> Micros {
        let periods = self.bounded().map(|it| it.known.per);
        periods
            .filter(|it| *it <= PACED_PERIOD_MAX)
            .max()
            .unwrap_or(0)
    }

    fn pause_at(&self, now: Time) -> Option<Pause> {
        self.pause.filter(|it| now < it.until)
    }

    /// Like [`ProviderAccountState::earliest`], with the room that a large call has to leave.
    pub(crate) fn earliest_for_all(
        &self,
        now: Time,
        policy: &Policy,
        charge: &Charge,
        ahead: &Sums,
    ) -> (Time, Option<Obstacle>) {
        let (paced, obstacle) = self.earliest(now, policy, charge, ahead);
        match self.leaves_room_at(now, policy, charge, ahead) {
            Some((time, limit)) if time > paced => (time, Some(limit)),
            Some(_) | None => (paced, obstacle),
        }
    }

    /// The same for the call of a `tenant` that may pass a pause.
    pub(crate) fn earliest_for(
        &self,
        now: Time,
        policy: &Policy,
        (tenant, charge): (u128, &Charge),
        ahead: &Sums,
    ) -> (Time, Option<Obstacle>) {
        let (paced, obstacle) = self.earliest_for_all(now, policy, charge, ahead);
        let pause = self.pause_at(now).filter(|_| paced > now);
        let Some(pause) = pause.filter(|it| it.lets_pass(tenant, self.time_for(&charge.units)))
        else {
            return (paced, obstacle);
        };
        let rooms = (self.bounded()).map(|it| it.meter.room_at(now, policy, charge, &ahead.units));
        let turn = pause.passes_at.after(self.time_for(&ahead.units));
        let passing = rooms.fold(self.hold.earliest(now, ahead.count).max(turn), Time::max);
        (passing.min(paced), obstacle.filter(|_| passing > now))
    }

    /// When a large call would leave room in each window for the calls that may pass its pause, and the limit that decides.
    /// `None` for a small call, and unless several tenants use the account and small calls have lately come.
    fn leaves_room_at(
        &self,
        now: Time,
        policy: &Policy,
        charge: &Charge,
        ahead: &Sums,
    ) -> Option<(Time, Obstacle)> {
        let takes = self.time_for(&charge.units);
        let small_at = self
            .small_at
            .filter(|_| self.sole_user.is_none() && takes > LARGE_CALL_TAKES)?;
        let paced = self
            .bounded()
            .filter(|it| it.known.per <= PACED_PERIOD_MAX && now.since(small_at) < it.known.per);
        let each = paced.filter_map(|limit| {
            let (cost, mut units) = (at(&charge.units, limit.index), ahead.units);
            // A full window gets no room back for as long as its largest call took.
            let (_, longest) = self
                .longest
                .filter(|it| now.since(it.0) < limit.known.per)
                .unwrap_or((now, takes));
            let largest = cost.saturating_mul(longest.max(takes)).checked_div(takes)?;
            let room =
                (largest / PASSING_CALL_PART).min(limit.largest_fitting().saturating_sub(cost) / 2);
            let others = units.get_mut(limit.index)?;
            *others = others.saturating_add(room);
            Some((
                limit.meter.room_at(now, policy, charge, &units),
                Obstacle::Limit(limit.id),
            ))
        });
        each.max_by_key(|(time, _)| *time)
    }

    /// How far behind the front of the queue a tenant's call with these `units` begins: by the rest of the tenant's pause, and
    /// by its own size if it is large. Either would otherwise wait at the front, and keep all others behind it.
    pub(crate) fn handicap(&self, now: Time, tenant: u128, units: &Units) -> Share {
        let own = self.pause_at(now).filter(|it| it.tenant == tenant);
        let size = Some(self.time_for(units)).filter(|it| *it > LARGE_CALL_TAKES);
        let time = own
            .map_or(0, |it| it.until.since(now))
            .saturating_add(size.unwrap_or(0));
        Share::from_nanos(time.saturating_mul(1_000))
    }

    /// Notes that a tenant's call with these `units` begins at `start`.
    pub(crate) fn note_start(&mut self, start: Time, tenant: u128, units: &Units) {
        let (length, pause) = (self.time_for(units), self.pause_at(start));
        if length <= LARGE_CALL_TAKES {
            self.small_at = Some(start);
        } else if self.longest.is_none_or(|(at, longest)| {
            length >= longest || start.since(at) >= self.longest_period()
        }) {
            self.longest = Some((start, length));
        }
        let until = pause.map_or(start, |it| it.until).after(length);
        self.pause = match pause {
            Some(pause) if pause.lets_pass(tenant, length) => Some(Pause {
                until,
                passes_at: pause.passes_at.max(start).after(length),
                ..pause
            }),
            _ if length > LARGE_CALL_TAKES => Some(Pause {
                tenant,
                length,
                until: start.after(length),
                passes_at: start,
            }),
            _ => pause,
        };
    }
}
