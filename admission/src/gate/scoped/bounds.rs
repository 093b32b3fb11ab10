//! Whether one more call may wait, and whose place it takes in a full queue.

use super::ScopedCall;
use super::places::Progress;
use crate::calls::AdmissionKey;
use crate::gate::ask::Ask;
use crate::gate::{Planner, Target};
use crate::limits::BLOCKED_MAX;
use crate::queue::Rank;
use crate::queue::ticket::Presence;
use crate::types::time::Time;
use crate::{Deferred, Rejected, WhenFull};
use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Unbounded};

impl Planner<'_> {
    /// Lets a call wait that would get this `answer`. Returns the call that has to be shed for it, if any.
    ///
    /// A call that waits already keeps its place, except where no call may wait.
    pub(super) fn place_for(
        &self,
        now: Time,
        (ask, call): (&Ask<'_>, &ScopedCall<'_>),
        progress: &Progress,
        answer: &Deferred,
    ) -> Result<Option<AdmissionKey>, Rejected> {
        let (policy, queues) = (self.policy, self.accounts.queues());
        let full = |limit: Option<usize>, own_limit| Rejected::QueueMax {
            limit: limit
                .and_then(|position| policy.scoped_limits.get(position))
                .map(|limit| limit.name.clone()),
            own_limit,
            earliest_in: answer.earliest_in,
        };
        let is_of_own_limit = answer.own_limit.is_some();
        if let Some((max, room_in)) = progress.full
            && (max.calls == 0 || !call.claim.waited)
        {
            // The answer describes the longest wait, which may be for the provider.
            let own_limit = (self.own_extent(now, ask, max.limit, room_in))
                .filter(|_| self.rules.tells_estimates_apart() && !is_of_own_limit)
                .or_else(|| answer.own_limit.clone());
            return Err(full(Some(max.limit), own_limit));
        }
        if call.claim.waited {
            return Ok(None);
        }
        let waits_for_own = progress.blocked.is_some_and(|(position, wait)| {
            let mut passed = call.route.stops.iter().take(position);
            !wait.stop.is_shared || (wait.is_too_large && passed.any(|it| !it.is_shared))
        });
        self.check_room(call.member)?;
        if waits_for_own && !self.has_room(queues.blocked_by_own(), BLOCKED_MAX, call.member) {
            return Err(Rejected::QueueFull { tenant: false });
        }
        let bounded = queues
            .backlog()
            .zip(policy.queue_max)
            .filter(|_| !waits_for_own);
        match bounded {
            Some((backlog, max)) if backlog.len() >= max as usize => {
                victim(backlog, policy.when_full, call.member.rank)
                    .map(Some)
                    .ok_or_else(|| full(None, answer.own_limit.clone()))
            }
            Some(_) | None => Ok(None),
        }
    }
}

impl Target {
    /// Takes a call out of all queues. Its ticket stays until its caller is due back, to be told.
    pub(super) fn shed(&mut self, now: Time, key: AdmissionKey) {
        let active = self
            .calls
            .ticket(key)
            .filter(|it| it.presence == Presence::Active);
        let woken = active.map(|it| it.place.serial);
        self.lapse_early(now, key);
        self.change_ticket(now, key, |ticket| {
            if let Some(positions) = &mut ticket.positions {
                positions.is_shed = true;
            }
        });
        if let Some(serial) = woken {
            self.accounts.queues_mut().note_shed(now, serial);
        }
        self.fair_queue.returns_mut().starts_changed();
        self.shed = self.shed.saturating_add(1);
    }
}

/// The call that loses its place to a new one of this rank.
fn victim(
    backlog: &BTreeMap<(Rank, u64), AdmissionKey>,
    when_full: WhenFull,
    rank: Rank,
) -> Option<AdmissionKey> {
    let victim = match when_full {
        WhenFull::Refuse => None,
        WhenFull::DropOldest => {
            let next_rank = |((rank, _), _): &(&(Rank, u64), _)| {
                backlog
                    .range((Excluded((*rank, u64::MAX)), Unbounded))
                    .next()
            };
            std::iter::successors(backlog.first_key_value(), next_rank)
                .min_by_key(|((_, serial), _)| *serial)
        }
        WhenFull::ShedLowest => backlog
            .last_key_value()
            .filter(|((lowest, _), _)| *lowest > rank),
    };
    victim.map(|(_, key)| *key)
}
