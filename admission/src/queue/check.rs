//! The invariants of the fair queue.

use super::strict::Strict;
use super::ticket::{Presence, Ticket};
use super::{FairQueue, HAVE_A_QUEUE, QueueKey, TenantQueue};
use crate::Priority;
use crate::invariant::{Checked, ensure};
use std::collections::BTreeMap;

impl FairQueue {
    /// Checks the queues against the policy's priorities, and against all tickets and live grants with their queues.
    pub(crate) fn check<'a>(
        &self,
        of_policy: &[Priority],
        tickets: impl Iterator<Item = (QueueKey, &'a Ticket)>,
        grants: impl Iterator<Item = QueueKey>,
    ) -> Checked {
        self.returns.check()?;
        let queued = self
            .priorities
            .iter()
            .map(|priority| (&priority.name, priority.weight));
        let named = of_policy.iter().map(|it| (&it.name, it.weight));
        ensure(queued.eq(named), "one class for each priority")?;
        let mut pairs = self.priorities.iter().zip(of_policy);
        let follows = pairs.all(|(it, named)| it.strict == Strict::of(named, it.strict));
        ensure(follows, "strict priorities are within their limits")?;
        let ranked = |_, queue: &TenantQueue| queue.rank() == self.rank_of(&queue.priority);
        ensure(self.tenants.all(ranked), "queues point to their priority")?;
        let mut counts = BTreeMap::<QueueKey, (u32, u32, u32)>::new();
        let (mut queued, mut active) = (0u64, 0u64);
        for (key, ticket) in tickets {
            ensure(
                ticket.place.serial < self.next_serial,
                "places were given out",
            )?;
            let (tickets, blocked, _) = counts.entry(key).or_default();
            if ticket.is_blocked() {
                *blocked = blocked.saturating_add(1);
                continue;
            }
            ensure(
                ticket.presence != Presence::Awaited,
                "only blocked tickets are awaited",
            )?;
            queued = queued.saturating_add(u64::from(ticket.presence != Presence::Lapsed));
            active = active.saturating_add(u64::from(ticket.presence == Presence::Active));
            *tickets = tickets.saturating_add(1);
        }
        for key in grants {
            let (.., grants) = counts.entry(key).or_default();
            *grants = grants.saturating_add(1);
        }
        let lengths = self
            .priorities
            .iter()
            .map(|priority| priority.tickets.len());
        ensure(
            lengths.sum::<u64>() == queued,
            "priorities hold their queued tickets",
        )?;
        let lengths = self
            .priorities
            .iter()
            .map(|priority| priority.active().len());
        ensure(
            lengths.sum::<u64>() == active,
            "priorities know who is active",
        )?;
        let counted = |key, queue: &TenantQueue| {
            (queue.tickets, queue.blocked, queue.grants) == counts.remove(&key).unwrap_or_default()
        };
        ensure(
            self.tenants.all(counted),
            "queues count their tickets and grants",
        )?;
        ensure(counts.is_empty(), HAVE_A_QUEUE)
    }
}
