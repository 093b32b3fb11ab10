//! Lets small calls pass the pause after a large one.
//!
//! A pacer lets a call start at once, and then pauses for as long as the limit takes to allow it. That may be most of a period,
//! in which one tenant would stop all others. So small calls may start meanwhile, at the pace at which the rest of the cap lasts
//! for a period. They lengthen the pause, and the log still keeps the cap. Larger calls also leave them some room in the log.

use super::{Need, Spec};
use crate::encoding::codec::canonical;
use crate::limits::{LARGE_CALL_TAKES, PACED_PERIOD_MAX, PASSING_CALL_PART};
use crate::planted::Bug;
use crate::types::time::{Time, nanos};
use crate::{Policy, Rules};

/// What a limit does for small calls beside large ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Passing {
    /// Nothing: they wait for each pause.
    Never,
    /// They pass pauses.
    Pauses,
    /// Larger calls also leave them room. That costs some of the cap, so it is only for limits that several tenants use.
    PausesWithRoom,
}

impl Passing {
    /// Only the calls of a provider's models differ so much in size that they need this.
    pub(crate) fn of(rules: Rules, policy: &Policy, has_several_tenants: bool) -> Passing {
        match policy.provider.is_some() && rules.confines_pauses() {
            false => Passing::Never,
            true if has_several_tenants => Passing::PausesWithRoom,
            true => Passing::Pauses,
        }
    }
}

/// What a sliding limit remembers of its recent large calls.
#[derive(Clone, Copy, Debug)]
pub(super) struct Pause {
    /// The units of the last large call.
    units: u64,
    /// When the next small call may pass a pause. A pause may also begin late, when a call turns out larger than its estimate.
    passes_at: Time,
    /// The start and the units of the largest call that may still be in the log.
    largest: (Time, u64),
    /// The last start of a small call for which large ones leave room.
    small_at: Option<Time>,
}

canonical!(Pause {
    units,
    passes_at,
    largest,
    small_at
});

impl Pause {
    /// What a limit remembers after a call of these `units` has started. `is_paused` says that its pacer was in debt then.
    pub(super) fn after_start(
        last: Option<Pause>,
        spec: &Spec,
        (start, units): (Time, u64),
        (passing, is_paused): (Passing, bool),
    ) -> Option<Pause> {
        let is_recent = |at: Time| start.since(at) < spec.period;
        let mut pause = last.filter(|it| is_paused || is_recent(it.largest.0.after(spec.period)));
        if let Some(pause) = &mut pause {
            if passing == Passing::PausesWithRoom && units <= pause.largest.1 / PASSING_CALL_PART {
                pause.small_at = Some(start);
            }
            // A large call that has passed nothing begins a pause of its own.
            if pause.lets_pass(spec, units) && (is_paused || !is_large(spec, units)) {
                let at = if is_paused {
                    pause.passes_at.max(start)
                } else {
                    start
                };
                pause.passes_at = pause.after_passing(spec, at, units);
                return Some(*pause);
            }
        }
        if !is_large(spec, units) {
            return pause;
        }
        let largest = pause.map(|it| it.largest);
        let largest = largest.filter(|it| is_recent(it.0) && it.1 > units);
        Some(Pause {
            units,
            passes_at: start,
            largest: largest.unwrap_or((start, units)),
            small_at: pause.and_then(|it| it.small_at),
        })
    }

    /// When a call may pass; `None` if it is too large.
    pub(super) fn passes_at(&self, spec: &Spec, need: Need) -> Option<Time> {
        let ahead = need.ahead.saturating_add(need.passing);
        self.lets_pass(spec, need.cost)
            .then(|| self.after_passing(spec, self.passes_at, ahead))
    }

    /// The units that a call of this `cost` has to leave free, of the `room` that the log has for it and them. A full log gets no
    /// room back for as long as its largest call took. Calls of any size can fill it, so each leaves room in proportion to its cost,
    /// and the smallest get the last of it.
    pub(super) fn room_beside(&self, spec: &Spec, now: Time, cost: u64, room: u64) -> u64 {
        let is_recent = |at: Time| now.since(at) < spec.period;
        if !self.small_at.is_some_and(is_recent) {
            return 0;
        }
        let (at, largest) = self.largest;
        let largest = if is_recent(at) {
            largest.max(cost)
        } else {
            cost
        };
        (largest / PASSING_CALL_PART)
            .min(cost.saturating_mul(PASSING_CALL_PART))
            .min(room.saturating_sub(cost) / 2)
    }

    /// True if a call would hold up other passing calls for only a small part of the pause.
    fn lets_pass(&self, spec: &Spec, units: u64) -> bool {
        self.widened(spec, units) <= self.units / PASSING_CALL_PART
            && !Bug::PauseShared.is_planted()
    }

    fn after_passing(&self, spec: &Spec, at: Time, units: u64) -> Time {
        let time = spec.cap_time(self.widened(spec, units));
        Time::from_nanos(at.as_nanos().saturating_add(time))
    }

    /// The units that take as much of the cap as `units` take of the rest beside the large call.
    fn widened(&self, spec: &Spec, units: u64) -> u64 {
        let (cap, rest) = (spec.limit.cap, spec.limit.cap.saturating_sub(self.units));
        let widened = u128::from(units)
            .saturating_mul(cap.into())
            .checked_div(rest.into());
        widened
            .and_then(|it| u64::try_from(it).ok())
            .unwrap_or(u64::MAX)
    }
}

fn is_large(spec: &Spec, units: u64) -> bool {
    spec.limit.per <= PACED_PERIOD_MAX && spec.cap_time(units) > nanos(LARGE_CALL_TAKES)
}
