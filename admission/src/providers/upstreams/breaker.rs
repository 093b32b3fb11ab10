//! The circuit breaker of an upstream's provider account.
//!
//! A call that cannot connect is refunded, so a dead upstream would look like the emptiest one. After [`FAILURES_UNTIL_DOWN`]
//! failures without a success between them, on which the reporters agree, the account is *down*. Unlike a hold, that delays no
//! call. Routing only prefers any other upstream, apart from one *probe* in each [`DOWN_PROBE_EVERY`].
//!
//! A request can cause its own error, and a confined caller can invent one. So failures count fully only for their own
//! [party](super::party). A trusted caller's failed connection counts for all, since no request causes that.
//!
//! A 429 that no reported limit explains is a failure too, but only if its call began after the last failure. So a burst above a
//! limit counts once, and an upstream is down only if slowing down has not helped.
//!
//! An upstream that hangs reports no failure until its calls time out. So the account is also down while as many of its calls
//! are [overdue](super::silence).

use super::party::{Party, mark_down};
use super::silence::Silence;
use crate::encoding::codec::canonical;
use crate::limits::{
    DOWN_PROBE_EVERY, DOWN_PROBE_TURN, FAILURES_PER_THROTTLE, FAILURES_UNTIL_DOWN, REPORTER_MEMORY,
};
use crate::types::time::Time;
use crate::{Health, Labels, Micros};
use std::cmp::Reverse;

/// The failures of an account since its last success.
#[derive(Debug, Default)]
pub(in crate::providers) struct Breaker {
    /// The failures by party, the latest last. There are at most [`FAILURES_UNTIL_DOWN`], which is enough to be down for all.
    streaks: Vec<Streak>,
    /// True if the reporters have agreed on the failures.
    is_confirmed: bool,
    /// The latest start of a call that a trusted caller says was served. The failure of an earlier call is out of date, as when a
    /// call to an upstream that hung times out after the recovery.
    served_at: Time,
    /// The same by any caller's word, which outdates only the failures of confined callers.
    claimed_at: Time,
    /// The earliest time of the next probe.
    probe_at: Time,
    /// The party that had the last probe.
    prober: Party,
    /// The start of that probe.
    probe_start: Time,
    pub(super) silence: Silence,
}

/// The failures of one party.
#[derive(Debug)]
struct Streak {
    /// `None` for failures that no caller can have caused.
    party: Option<Party>,
    /// True if only confined callers have reported them.
    is_confined: bool,
    failures: u32,
    last_at: Time,
}

/// A call whose end tells whether its upstream works.
#[derive(Clone, Copy)]
pub(in crate::providers) struct Trial {
    /// As in [`Streak`].
    pub(in crate::providers) party: Option<Party>,
    pub(in crate::providers) is_confined: bool,
    pub(in crate::providers) start: Time,
}

/// Whether an upstream takes a tenant's routed calls.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Circuit {
    /// The upstream is up.
    Closed,
    /// The upstream is down, and a probe is due.
    HalfOpen,
    /// The upstream is down.
    Open,
}

canonical!(Breaker {
    streaks,
    is_confirmed,
    served_at,
    claimed_at,
    probe_at,
    prober,
    probe_start,
    silence
});
canonical!(Streak {
    party,
    is_confined,
    failures,
    last_at
});

/// Methods that read the breaker.
impl Breaker {
    /// True if the account is down for this party, or with `None` for one whose tenant and key have had no failure.
    fn is_down_for(&self, party: Option<Party>) -> bool {
        self.has_failed_for(party) || self.silence.is_down_for(party)
    }

    /// The same by failures alone.
    fn has_failed_for(&self, party: Option<Party>) -> bool {
        let failed = self.streaks.iter().flat_map(|it| {
            std::iter::repeat_n(it.party, it.failures.min(FAILURES_UNTIL_DOWN) as usize)
        });
        self.is_confirmed && mark_down(failed, party)
    }

    /// True unless the account is down for some tenant.
    pub(in crate::providers) fn is_up(&self) -> bool {
        !self.has_failed() && !self.silence.is_down()
    }

    fn has_failed(&self) -> bool {
        self.streaks.iter().any(|it| self.has_failed_for(it.party))
    }

    /// True if the account is down, and the call of this party with this start is its last probe.
    pub(in crate::providers) fn is_probe(&self, party: Party, start: Time) -> bool {
        (self.prober, self.probe_start) == (party, start) && !self.is_up()
    }

    /// The health of an account that only the tenant with the digest `sole_user` has used, or several if that is `None`.
    pub(in crate::providers) fn health(&self, sole_user: Option<u128>) -> Health {
        let sole_user = sole_user.map(|it| Party::of(it, &Labels::NONE));
        let mut failed =
            (self.streaks.iter().filter_map(|it| it.party)).chain(self.silence.overdue());
        // All calls may have one key, and operators have to be alerted then too. A success of another key ends this state.
        if self.is_down_for(sole_user) || failed.any(|it| self.is_down_for(Some(it.sibling()))) {
            Health::Down
        } else if self.is_up() {
            Health::Up
        } else {
            Health::DownForSome
        }
    }

    pub(in crate::providers) fn circuit(&self, now: Time, party: Party) -> Circuit {
        if !self.is_down_for(Some(party)) {
            Circuit::Closed
        } else if now >= self.probe_at.after(self.probe_left_to_others(party)) {
            Circuit::HalfOpen
        } else {
            Circuit::Open
        }
    }

    /// For how long a party leaves a probe that is due to others. A busy tenant or key whose own requests fail must not take
    /// every probe, and so hide a recovery from the others.
    fn probe_left_to_others(&self, party: Party) -> Micros {
        if self.streaks.iter().all(|it| it.party.is_none()) && !self.silence.is_down() {
            0
        } else if party.has_tenant_of(self.prober) && self.is_down_for(Some(party.sibling())) {
            DOWN_PROBE_TURN
        } else if party.has_key_of(self.prober) && self.is_down_for(None) {
            DOWN_PROBE_TURN / 2
        } else {
            0
        }
    }

    /// The time until the next probe; 0 if the account is up.
    pub(in crate::providers) fn probe_in(&self, now: Time) -> Micros {
        if self.is_up() {
            0
        } else {
            self.probe_at.since(now)
        }
    }

    /// The number of failures since the last success.
    pub(in crate::providers) fn failures(&self) -> u32 {
        let each = self.streaks.iter().map(|it| it.failures);
        each.fold(0, u32::saturating_add)
    }

    pub(in crate::providers) fn is_bounded(&self) -> bool {
        self.streaks.len() <= FAILURES_UNTIL_DOWN as usize && self.silence.is_bounded()
    }
}

/// Methods that change the breaker.
impl Breaker {
    /// Counts a failure. `is_confirmed` tells whether the reporters' newest responses agree that calls fail.
    pub(in crate::providers) fn fail(&mut self, now: Time, trial: Trial, is_confirmed: bool) {
        let outdated_before = if trial.is_confined {
            self.claimed_at
        } else {
            self.served_at
        };
        if trial.start < outdated_before {
            return;
        }
        if self.is_up() {
            self.probe_at = now.after(DOWN_PROBE_EVERY);
        }
        if !self.has_failed() {
            self.is_confirmed = is_confirmed;
        }
        let known = self.streaks.iter().position(|it| it.party == trial.party);
        let known = known.map(|position| self.streaks.remove(position));
        self.streaks.push(Streak {
            party: trial.party,
            is_confined: trial.is_confined && known.as_ref().is_none_or(|it| it.is_confined),
            failures: known.map_or(0, |it| it.failures).saturating_add(1),
            last_at: now,
        });
        if self.streaks.len() > FAILURES_UNTIL_DOWN as usize {
            self.drop_streak();
        }
    }

    /// Counts a 429 that nothing explains, unless its call began before the last failure.
    pub(in crate::providers) fn throttle(&mut self, now: Time, trial: Trial, is_confirmed: bool) {
        if self
            .streaks
            .last()
            .is_none_or(|it| trial.start >= it.last_at)
        {
            (0..FAILURES_PER_THROTTLE).for_each(|_| self.fail(now, trial, is_confirmed));
        }
    }

    /// Forgets the oldest streak of the tenant or key that has the most, so that none can push out the failures of others.
    fn drop_streak(&mut self) {
        let parties = || self.streaks.iter().map(|it| it.party);
        let count_alike = |party: Party| {
            let all = parties().flatten();
            all.filter(|it| it.has_tenant_of(party) || it.has_key_of(party))
                .count()
        };
        let counts = parties().map(|it| it.map_or(1, count_alike)).enumerate();
        if let Some((position, _)) = counts.min_by_key(|(_, count)| Reverse(*count)) {
            self.streaks.remove(position);
        }
    }

    /// Counts a success. That of a confined caller does not undo what trusted ones have said of other tenants' calls.
    pub(in crate::providers) fn succeed(&mut self, trial: Trial) {
        self.claimed_at = self.claimed_at.max(trial.start);
        if trial.is_confined {
            (self.streaks).retain(|it| !it.is_confined && it.party != trial.party);
        } else {
            self.served_at = self.served_at.max(trial.start);
            self.streaks.clear();
        }
    }

    /// Records that a call of this party was granted as a probe, with this `start`.
    pub(in crate::providers) fn probed(&mut self, now: Time, party: Party, start: Time) {
        self.probe_start = start;
        (self.probe_at, self.prober) = (now.after(DOWN_PROBE_EVERY), party);
    }

    /// Forgets the failures of parties that have had none for [`REPORTER_MEMORY`], and finds the calls that are overdue.
    /// Returns true if that has marked the account down.
    pub(in crate::providers) fn advance(&mut self, now: Time) -> bool {
        (self.streaks).retain(|it| now.since(it.last_at) < REPORTER_MEMORY);
        let was_up = self.is_up();
        self.silence.advance(now);
        let has_gone_down = was_up && !self.is_up();
        if has_gone_down {
            self.probe_at = now.after(DOWN_PROBE_EVERY);
        }
        has_gone_down
    }

    /// Forgets all failures and unanswered calls. Returns true if the account was down for some tenant.
    pub(in crate::providers) fn close(&mut self) -> bool {
        let was_down = !self.is_up();
        self.streaks.clear();
        self.silence.clear();
        was_down
    }
}
