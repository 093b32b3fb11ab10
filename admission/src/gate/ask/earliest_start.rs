//! The earliest start of a call, behind those ahead of it in the queue.

use super::{Ask, Claim};
use crate::estimate::Charge;
use crate::gate::Timing;
use crate::limits::{
    HEADROOM_AUTO_PART, HEADROOM_MEMORY_MIN, HORIZON_MAX, LARGE_GUESS_PART, LEARNING_SLEEP,
    LEARNING_SLEEP_PER_PLACE, RETRY_IN_MAX, SUSPECT_SLEEP_MIN,
};
use crate::meters::{Demand, Earliest, Spacing, Start};
use crate::queue::order::Sums;
use crate::queue::ticket::{QueuePlace, Ticket};
use crate::queue::{Among, Rank};
use crate::types::time::Time;
use crate::types::units::{Units, is_zero};
use crate::{Headroom, Micros, Rejected};

/// When a call can start.
pub(in crate::gate) enum EarliestStart {
    /// The start is so soon that the call is granted.
    WithinReach(Start),
    /// Later.
    Later(Wait),
    /// The start would be after the call's deadline.
    AfterDeadline(Rejected),
}

/// How long a call has to wait, and when its caller should return.
pub(in crate::gate) struct Wait {
    /// The call's first possible start behind all tickets ahead.
    pub(in crate::gate) earliest: Earliest,
    /// The time until `earliest`.
    pub(in crate::gate) longest: Micros,
    /// The time until the call could start if no sleeping caller returned.
    shortest: Micros,
    /// The time after which it is worth asking again.
    pub(in crate::gate) expected: Micros,
    /// The time after which the caller has to return at the latest, even if it can be woken.
    pub(in crate::gate) return_within: Micros,
    /// The longest wait that would be granted.
    pub(in crate::gate) reach: Micros,
    /// Number of tickets ahead.
    pub(in crate::gate) ahead: u64,
}

impl Wait {
    /// True if the caller has to return before it is worth asking again.
    pub(in crate::gate) fn is_cut_short(&self) -> bool {
        self.expected > self.return_within
    }
}

impl Timing<'_> {
    /// A call that [may start](Timing::may_start) does so as early as the limits allow: it need not wait for those
    /// ahead to ask.
    pub(in crate::gate) fn earliest_start(
        &self,
        now: Time,
        ask: &Ask<'_>,
        claim: &Claim,
    ) -> EarliestStart {
        let (rank, charge) = (ask.member.rank, &claim.charge);
        let mut wait = self.wait(now, rank, claim.place, charge);
        if self.may_start(&wait, ask.deadline) {
            let at = match wait.ahead {
                0 => wait.earliest.start,
                1.. => self.earliest(now, rank, charge, &Sums::default()).start,
            };
            return EarliestStart::WithinReach(Start {
                at,
                within: ask.window,
            });
        }
        // As if everybody ahead returned: a call that is accepted should make its deadline.
        if ask.deadline.is_some_and(|deadline| wait.longest > deadline) {
            return EarliestStart::AfterDeadline(Rejected::Deadline {
                of_provider: None,
                own_limit: None,
                earliest_in: wait.longest,
            });
        }
        if ask.is_guess {
            // The first calls that end may show the wait to be far shorter.
            let spread = wait.ahead.saturating_mul(LEARNING_SLEEP_PER_PLACE);
            let learning = spread.saturating_add(LEARNING_SLEEP);
            wait.expected = wait.expected.min(learning);
            if self.rules.guesses_within_caps()
                && !self.meters.caps_fit(&charge.units, LARGE_GUESS_PART)
            {
                wait.return_within = wait.return_within.min(learning);
            }
        }
        EarliestStart::Later(wait)
    }

    /// A call may start in queue order, if that is within [reach](Timing::reach). Unless sleepers have been coming for
    /// their starts, it may also take what is free now and needed by nobody ahead who is active.
    pub(in crate::gate) fn may_start(&self, wait: &Wait, deadline: Option<Micros>) -> bool {
        let allowed = deadline.map_or(Micros::MAX, |deadline| deadline.max(self.horizon()));
        let in_order = wait.longest <= wait.reach.min(allowed);
        in_order || (wait.shortest == 0 && !self.fair_queue.returns().are_punctual())
    }

    /// How far ahead a priority is granted starts. What is granted cannot be overtaken, so while a higher priority gets
    /// much less than its share, that is only the horizon.
    pub(in crate::gate) fn reach(&self, now: Time, rank: Rank) -> Micros {
        let farthest = self.farthest_reach();
        if farthest > self.horizon() && self.fair_queue.is_underserved_above(now, rank) {
            self.horizon()
        } else {
            farthest
        }
    }

    /// The horizon, or half more than callers oversleep. Some engines take a second for any timer, and a caller that is
    /// sent away for less would be sure to miss its start.
    pub(in crate::gate) fn farthest_reach(&self) -> Micros {
        let overslept = self.fair_queue.returns().overslept();
        overslept
            .saturating_add(overslept / 2)
            .min(HORIZON_MAX)
            .max(self.horizon())
    }

    /// The wait of an ask with its `claim`.
    pub(in crate::gate) fn wait_for(&self, now: Time, ask: &Ask<'_>, claim: &Claim) -> Wait {
        self.wait(now, ask.member.rank, claim.place, &claim.charge)
    }

    /// The wait of a ticket, with the cost that it has in the queue.
    pub(in crate::gate) fn wait_of(&self, now: Time, rank: Rank, ticket: &Ticket) -> Wait {
        self.wait(now, rank, ticket.place, &Charge::exact(ticket.units))
    }

    pub(in crate::gate) fn wait(
        &self,
        now: Time,
        rank: Rank,
        place: QueuePlace,
        charge: &Charge,
    ) -> Wait {
        let all = self.fair_queue.ahead(rank, place, Among::All);
        let earliest = self.earliest(now, rank, charge, &all);
        let longest = earliest.start.since(now);
        let reach = self.reach(now, rank);
        let shortest = if longest > 0 && self.fair_queue.is_anyone_sleeping() {
            let active = self.fair_queue.ahead(rank, place, Among::Active);
            // Without its sleepers, another priority would put later calls first. They must not delay who is next.
            longest.min(self.earliest(now, rank, charge, &active).start.since(now))
        } else {
            longest
        };

        Wait {
            earliest,
            longest,
            shortest,
            reach,
            expected: self.expected(shortest, longest),
            return_within: self.return_within(shortest, longest),
            ahead: all.count,
        }
    }

    /// The wait to expect between the `shortest` and the `longest`, by how many sleepers have been returning.
    pub(in crate::gate) fn expected(&self, shortest: Micros, longest: Micros) -> Micros {
        let for_sleepers = longest.saturating_sub(shortest);
        shortest.saturating_add(self.fair_queue.returns().expected_part(for_sleepers))
    }

    /// A caller behind sleepers that may all be dead returns when the first of them have had time to show it: after one
    /// and a half times the wait without them.
    pub(in crate::gate) fn return_within(&self, shortest: Micros, longest: Micros) -> Micros {
        if shortest < longest
            && self.fair_queue.returns().are_suspected()
            && self.rules.suspects_sleepers()
        {
            let proven = shortest.saturating_add(shortest / 2);
            proven.clamp(SUSPECT_SLEEP_MIN, RETRY_IN_MAX)
        } else {
            RETRY_IN_MAX
        }
    }

    /// First possible start of a charge behind the tickets `ahead`.
    pub(in crate::gate) fn earliest(
        &self,
        now: Time,
        rank: Rank,
        charge: &Charge,
        ahead: &Sums,
    ) -> Earliest {
        let demand = self.demand(now, rank, charge, ahead);
        let not_before = self.traffic.not_before(now, demand.unpaced);
        self.meters.earliest(now, not_before, &demand)
    }

    /// The demand that a charge puts on the limits, behind the tickets `ahead`. A priority that is behind its share,
    /// has nothing ahead and leaves no headroom is not paced.
    pub(in crate::gate) fn demand<'a>(
        &self,
        now: Time,
        rank: Rank,
        charge: &'a Charge,
        ahead: &'a Sums,
    ) -> Demand<'a> {
        let room = self.headroom(now, rank).copied().unwrap_or_default();
        let unpaced = self.policy.headroom != Headroom::Off
            && ahead.count == 0
            && is_zero(&room)
            && self.fair_queue.is_behind(rank);
        Demand {
            charge,
            ahead: &ahead.units,
            room,
            sigmas_milli: self.policy.estimate_sigmas_milli,
            unpaced,
            spacing: Spacing::of(self.rules),
        }
    }

    /// The cost of one call of a higher priority to leave room for: the highest that asked recently and does not wait.
    fn headroom(&self, now: Time, rank: Rank) -> Option<&Units> {
        let memory = || self.meters.longest_period().max(HEADROOM_MEMORY_MIN);
        let (_, call) = self
            .fair_queue
            .absent_above(rank)
            .find(|(asked, _)| now < asked.after(memory()))?;
        match self.policy.headroom {
            Headroom::On => Some(call),
            Headroom::Auto => self
                .meters
                .caps_fit(call, HEADROOM_AUTO_PART)
                .then_some(call),
            Headroom::Off => None,
        }
    }

    pub(in crate::gate) fn horizon(&self) -> Micros {
        self.policy.horizon
    }

    /// The horizon, if a start has to leave room for others.
    pub(in crate::gate) fn busy(&self) -> Option<Micros> {
        self.fair_queue.is_anyone_active().then(|| self.horizon())
    }
}
