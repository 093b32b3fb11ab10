//! The circuit breaker of an upstream's provider account.
//!
//! A call that cannot connect is refunded, so a dead upstream would look like the emptiest one. After [`FAILURES_UNTIL_DOWN`]
//! failures without a success between them, on which the reporters agree, the account is *down*. Unlike a hold, that delays no
//! call. Routing only prefers any other upstream, apart from one *probe* in each [`DOWN_PROBE_EVERY`].
//!
//! A request can cause its own error, and a confined caller can invent one. So the failures of one tenant count fully only for
//! that tenant, and for the others as at most [`FAILURES_OF_OTHER_TENANT_MAX`]. A trusted caller's failed connection counts for
//! all, since no request causes that.
//!
//! An upstream that hangs reports no failure until its calls time out. So the account is also down while as many of its calls
//! are [overdue](super::silence).

use super::silence::Silence;
use crate::encoding::codec::canonical;
use crate::limits::{
    DOWN_PROBE_EVERY, DOWN_PROBE_TURN, FAILURES_OF_OTHER_TENANT_MAX, FAILURES_UNTIL_DOWN,
    REPORTER_MEMORY,
};
use crate::types::time::Time;
use crate::{Health, Micros};

/// The failures of an account since its last success.
#[derive(Debug, Default)]
pub(in crate::providers) struct Breaker {
    /// The failures by tenant, the latest last. There are at most [`FAILURES_UNTIL_DOWN`], which is enough to be down for all.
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
    /// The digest of the tenant that had the last probe.
    prober: u128,
    /// The start of that probe.
    probe_start: Time,
    pub(super) silence: Silence,
}

/// The failures of one tenant.
#[derive(Debug)]
struct Streak {
    /// The tenant's digest; `None` for failures that no tenant can have caused.
    tenant: Option<u128>,
    /// True if only confined callers have reported them.
    is_confined: bool,
    failures: u32,
    last_at: Time,
}

/// A call whose end tells whether its upstream works.
#[derive(Clone, Copy)]
pub(in crate::providers) struct Trial {
    /// As in [`Streak`].
    pub(in crate::providers) tenant: Option<u128>,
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
    tenant,
    is_confined,
    failures,
    last_at
});

/// Methods that read the breaker.
impl Breaker {
    /// True if the account is down for this tenant, or with `None` for one that has had no failure.
    fn is_down_for(&self, tenant: Option<u128>) -> bool {
        self.has_failed_for(tenant) || self.silence.is_down_for(tenant)
    }

    /// The same by failures alone.
    fn has_failed_for(&self, tenant: Option<u128>) -> bool {
        let counted = self.streaks.iter().map(|it| {
            if it.tenant.is_none() || it.tenant == tenant {
                it.failures
            } else {
                it.failures.min(FAILURES_OF_OTHER_TENANT_MAX)
            }
        });
        self.is_confirmed && counted.fold(0, u32::saturating_add) >= FAILURES_UNTIL_DOWN
    }

    /// True unless the account is down for some tenant.
    pub(in crate::providers) fn is_up(&self) -> bool {
        !self.has_failed() && !self.silence.is_down()
    }

    fn has_failed(&self) -> bool {
        self.streaks.iter().any(|it| self.has_failed_for(it.tenant))
    }

    /// True if the account is down, and the call of this tenant with this start is its last probe.
    pub(in crate::providers) fn is_probe(&self, tenant: u128, start: Time) -> bool {
        (self.prober, self.probe_start) == (tenant, start) && !self.is_up()
    }

    /// The health of an account that only the tenant `sole_user` has used, or several if that is `None`.
    pub(in crate::providers) fn health(&self, sole_user: Option<u128>) -> Health {
        if self.is_down_for(sole_user) {
            Health::Down
        } else if self.is_up() {
            Health::Up
        } else {
            Health::DownForSome
        }
    }

    pub(in crate::providers) fn circuit(&self, now: Time, tenant: u128) -> Circuit {
        if !self.is_down_for(Some(tenant)) {
            return Circuit::Closed;
        }
        // A busy tenant whose own requests fail must not take every probe, and so hide a recovery from the others.
        let may_be_caused =
            self.streaks.iter().any(|it| it.tenant.is_some()) || self.silence.is_down();
        let yields = self.prober == tenant && may_be_caused && self.is_down_for(None);
        let due = (self.probe_at).after(if yields { DOWN_PROBE_TURN } else { 0 });
        if now >= due {
            Circuit::HalfOpen
        } else {
            Circuit::Open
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
        let known = self.streaks.iter().position(|it| it.tenant == trial.tenant);
        let known = known.map(|position| self.streaks.remove(position));
        self.streaks.push(Streak {
            tenant: trial.tenant,
            is_confined: trial.is_confined && known.as_ref().is_none_or(|it| it.is_confined),
            failures: known.map_or(0, |it| it.failures).saturating_add(1),
            last_at: now,
        });
        if self.streaks.len() > FAILURES_UNTIL_DOWN as usize {
            self.streaks.remove(0);
        }
    }

    /// Counts a success. That of a confined caller does not undo what trusted ones have said of other tenants' calls.
    pub(in crate::providers) fn succeed(&mut self, trial: Trial) {
        self.claimed_at = self.claimed_at.max(trial.start);
        if trial.is_confined {
            (self.streaks).retain(|it| !it.is_confined && it.tenant != trial.tenant);
        } else {
            self.served_at = self.served_at.max(trial.start);
            self.streaks.clear();
        }
    }

    /// Records that a call of this tenant was granted as a probe, with this `start`.
    pub(in crate::providers) fn probed(&mut self, now: Time, tenant: u128, start: Time) {
        self.probe_start = start;
        (self.probe_at, self.prober) = (now.after(DOWN_PROBE_EVERY), tenant);
    }

    /// Forgets the failures of tenants that have had none for [`REPORTER_MEMORY`], and finds the calls that are overdue.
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
