//! Whose turn it is: the first possible start of a call behind those ahead of it.

use super::Target;
use super::ask::{Ask, Claim};
use crate::estimate::Charge;
use crate::limits::{HEADROOM_AUTO_PART, HEADROOM_MEMORY_MIN};
use crate::lines::Rank;
use crate::meters::{Demand, Earliest, Start};
use crate::order::Sums;
use crate::ticket::Ticket;
use crate::time::Time;
use crate::units::{Units, is_zero};
use crate::{Headroom, Micros, Rejected};

/// When a call gets its turn.
pub(super) enum Turn {
    /// So soon that it is granted.
    Start(Start),
    /// Later.
    Wait(Wait),
    /// After its deadline.
    Missed(Rejected),
}

/// What a call waits for.
pub(super) struct Wait {
    /// Its first possible start behind all tickets ahead.
    pub(super) earliest: Earliest,
    /// The time until then.
    pub(super) longest: Micros,
    /// Number of tickets ahead.
    pub(super) ahead: u64,
}

impl Target {
    /// A call is granted if it can start within the horizon behind those ahead. It need not wait for them to ask.
    pub(super) fn turn(&self, now: Time, ask: &Ask<'_>, claim: &Claim) -> Turn {
        let (rank, charge) = (ask.member.rank, &claim.charge);
        let wait = self.wait_behind(now, rank, charge, &self.lines.ahead(rank, claim.place));
        if wait.longest <= self.horizon() {
            let at = match wait.ahead {
                0 => wait.earliest.start,
                1.. => self.earliest(now, rank, charge, &Sums::default()).start,
            };
            return Turn::Start(Start {
                at,
                within: ask.window,
            });
        }
        if ask.deadline.is_some_and(|deadline| wait.longest > deadline) {
            return Turn::Missed(Rejected::Deadline {
                earliest_in: wait.longest,
            });
        }
        Turn::Wait(wait)
    }

    /// The wait of a ticket, with the cost that it has in line.
    pub(super) fn wait_of(&self, now: Time, rank: Rank, ticket: &Ticket) -> Wait {
        let ahead = self.lines.ahead(rank, ticket.place);
        self.wait_behind(now, rank, &Charge::exact(ticket.units), &ahead)
    }

    fn wait_behind(&self, now: Time, rank: Rank, charge: &Charge, ahead: &Sums) -> Wait {
        let earliest = self.earliest(now, rank, charge, ahead);
        Wait {
            earliest,
            longest: earliest.start.since(now),
            ahead: ahead.count,
        }
    }

    /// First possible start of a charge behind the tickets `ahead`.
    pub(super) fn earliest(
        &self,
        now: Time,
        rank: Rank,
        charge: &Charge,
        ahead: &Sums,
    ) -> Earliest {
        self.meters
            .earliest(now, &self.demand(now, rank, charge, ahead))
    }

    /// What a charge needs of the limits behind the tickets `ahead`. A priority that is behind its share, has nothing
    /// ahead and leaves no headroom is not paced.
    pub(super) fn demand<'a>(
        &self,
        now: Time,
        rank: Rank,
        charge: &'a Charge,
        ahead: &'a Sums,
    ) -> Demand<'a> {
        let policy = self.policies.settings();
        let room = self.headroom(now, rank).copied().unwrap_or_default();
        let unpaced = policy.headroom != Headroom::Off
            && ahead.count == 0
            && is_zero(&room)
            && self.lines.is_behind(rank);
        Demand {
            charge,
            ahead: &ahead.units,
            room,
            sigmas_milli: policy.estimate_sigmas_milli,
            unpaced,
        }
    }

    /// The cost of one call of a higher priority to leave room for: the highest that asked recently and does not wait.
    fn headroom(&self, now: Time, rank: Rank) -> Option<&Units> {
        let memory = || self.meters.longest_period().max(HEADROOM_MEMORY_MIN);
        let (_, call) = self
            .lines
            .absent_above(rank)
            .find(|(asked, _)| now < asked.after(memory()))?;
        match self.policies.settings().headroom {
            Headroom::On => Some(call),
            Headroom::Auto => self
                .meters
                .caps_hold(call, HEADROOM_AUTO_PART)
                .then_some(call),
            Headroom::Off => None,
        }
    }

    pub(super) fn horizon(&self) -> Micros {
        self.policies.settings().horizon
    }

    /// The horizon, if a start has to leave room for others.
    pub(super) fn busy(&self) -> Option<Micros> {
        self.lines.is_anyone_here().then(|| self.horizon())
    }
}
