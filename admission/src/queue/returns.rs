//! How deferred callers come back: how many do, and how late.

use crate::encoding::codec::canonical;
use crate::invariant::{Checked, ensure};
use crate::limits::{
    HORIZON_MAX, LATENESS_MAX, LATENESS_START, MISSING_USUAL, PUNCTUAL_MIN, RETURN_SAMPLES,
    SUSPICION_MAX, SUSPICION_START, SUSPICION_USUAL,
};
use crate::queue::ticket::{Presence, Ticket};
use crate::types::time::Time;
use crate::{Micros, Rules};

/// Shares of callers count in parts of this.
const ALL: u32 = 1_024;

/// Statistics on how punctually a target's deferred callers return.
#[derive(Debug)]
pub(crate) struct Returns {
    /// Rules 1 store only the lateness. Once decoded under them, it counts nothing else; a new one does under all rules.
    rules: Rules,
    /// Average lateness of callers that return before their tickets lapse.
    lateness: Micros,
    /// Average share of callers that do not return, up to [`ALL`].
    missing: u32,
    /// Callers in a row that returned in time since earliest starts last changed, up to [`PUNCTUAL_MIN`].
    punctual: u32,
    /// Average lateness of callers that return, up to [`HORIZON_MAX`]. Those whose tickets had not lapsed count as 0.
    overslept: Micros,
    /// Callers that have lately stayed away, less those that came back by timer, from 0 to [`SUSPICION_MAX`].
    suspicion: u32,
}

canonical!(Returns { rules, lateness; V2: missing, punctual, overslept; V4: suspicion });

impl Default for Returns {
    fn default() -> Returns {
        Returns {
            rules: Rules::NEWEST,
            lateness: LATENESS_START,
            missing: 0,
            punctual: 0,
            overslept: 0,
            suspicion: 0,
        }
    }
}

impl Returns {
    /// How much earlier than wanted a caller should be told to return.
    pub(crate) fn lateness(&self) -> Micros {
        self.lateness
    }

    /// How much later than told sleepers come back on average; 0 while none misses its start.
    pub(crate) fn overslept(&self) -> Micros {
        self.overslept
    }

    /// True while sleepers can be trusted to come for their starts.
    pub(crate) fn are_punctual(&self) -> bool {
        self.punctual >= PUNCTUAL_MIN
    }

    /// True while the sleepers in the queue may all be dead.
    pub(crate) fn are_suspected(&self) -> bool {
        self.suspicion > SUSPICION_USUAL
    }

    /// The share of callers that return, 0 to 100.
    pub(crate) fn percent(&self) -> u32 {
        ALL.saturating_sub(self.missing).saturating_mul(100) / ALL
    }

    /// The part of a time for which to expect callers that sleep, if it takes that long to serve them all.
    pub(crate) fn expected_part(&self, time: Micros) -> Micros {
        const USUAL: u64 = (ALL - MISSING_USUAL) as u64;
        let returning = u64::from(ALL.saturating_sub(self.missing));
        time.saturating_mul(returning.min(USUAL)) / USUAL
    }

    /// Counts the return of a ticket's caller.
    pub(crate) fn returned(&mut self, now: Time, ticket: &Ticket) {
        let (late, lapsed) = (now.since(ticket.due), ticket.presence == Presence::Lapsed);
        let in_time = !lapsed && ticket.due <= now;
        if in_time {
            let kept = self.lateness.saturating_mul(31);
            self.lateness = kept.saturating_add(late.min(LATENESS_MAX)).div_ceil(32);
        }
        if !self.rules.learns_from_returns() {
            return;
        }
        if ticket.due <= now {
            self.suspicion = self.suspicion.saturating_sub(if lapsed { 2 } else { 1 });
        }
        let samples = u64::from(RETURN_SAMPLES);
        self.punctual = self
            .punctual
            .saturating_add(u32::from(in_time))
            .min(PUNCTUAL_MIN);
        self.missing = self
            .missing
            .saturating_sub(self.missing.div_ceil(RETURN_SAMPLES));
        self.overslept = self
            .overslept
            .saturating_sub(self.overslept.div_ceil(samples));
        if lapsed {
            // The caller was counted as missing when its ticket lapsed.
            self.missing = self.missing.saturating_sub(ALL / RETURN_SAMPLES);
            self.overslept = self
                .overslept
                .saturating_add(late.min(HORIZON_MAX).div_ceil(samples));
        }
    }

    /// Counts a caller that has not returned in time.
    pub(crate) fn lapsed(&mut self) {
        let returning = ALL.saturating_sub(self.missing);
        self.missing = self
            .missing
            .saturating_add(returning.div_ceil(RETURN_SAMPLES));
        self.suspicion = self.suspicion.saturating_add(1).min(SUSPICION_MAX);
        self.starts_changed();
    }

    /// Notes that a queue forms. Earlier callers say little about those in it.
    pub(crate) fn queue_forms(&mut self) {
        self.suspicion = self.suspicion.max(SUSPICION_START);
    }

    /// Begins to suspect sleepers, whatever was counted under rules that did not store it.
    pub(super) fn begin_suspecting(&mut self) {
        self.suspicion = SUSPICION_START;
    }

    /// Notes that sleepers may have been told other times than their earliest starts.
    pub(crate) fn starts_changed(&mut self) {
        self.punctual = 0;
    }

    /// Begins to count under these rules. Nobody has been missed yet, so the first return in time earns trust.
    pub(super) fn begin(&mut self, rules: Rules) {
        self.rules = rules;
        self.punctual = PUNCTUAL_MIN - 1;
    }

    /// Forgets how far callers have overslept, in which replicas that began under rules 1 may differ.
    pub(super) fn forget_oversleeping(&mut self) {
        self.overslept = 0;
    }

    pub(crate) fn check(&self) -> Checked {
        ensure(
            self.missing <= ALL
                && self.punctual <= PUNCTUAL_MIN
                && self.overslept <= HORIZON_MAX
                && self.suspicion <= SUSPICION_MAX,
            "returns are within their bounds",
        )
    }
}
