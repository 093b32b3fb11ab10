//! Decides how long a grant keeps its slots, which are the units of a limit on running calls.
//!
//! A call holds its slots from its grant until it ends. Its worker may die, so the slots also lapse one TTL after the
//! last heartbeat. A lapse frees only the slots. The grant can still be released, and a late heartbeat takes the slots
//! again, even above the cap, because the call is evidently running.
//!
//! A priced call whose caller has promised heartbeats is *watched* in the same way, with a lease of its own. When that lapses, the
//! whole grant ends, so that a dead gateway keeps no reservation.
//!
//! Heartbeats cannot arrive while a shard has no leader. A leader writes ticks to the log while any slot is held, so a
//! gap in the log shows that there was none. After a gap, no slot lapses until every live worker has had time to send a
//! heartbeat.

use super::records::{Counter, Debit, Lease, Scope};
use super::{AccountRoute, Accounts, Debits};
use crate::estimate::Holding;
use crate::invariant::{Checked, ensure};
use crate::limits::HEARTBEAT_TTL;
use crate::planted::Bug;
use crate::types::time::Time;
use crate::types::units::{Units, at};
use crate::{GrantId, Policy, ScopedKind};
use std::collections::{BTreeMap, BTreeSet};

impl Accounts {
    /// True if any grant of the target holds slots or is watched, so that time has to pass in the log.
    pub(crate) fn has_leases(&self) -> bool {
        !(self.leases.slots.scheduled().is_empty() && self.leases.watches.scheduled().is_empty())
    }

    /// Lets a grant that begins at `start` end when its heartbeats stop.
    pub(crate) fn watch(&mut self, grant: GrantId, start: Time, debits: &mut Debits) {
        // An operator who lets slots outlast a longer silence means the whole call to.
        let ttl = debits.lease.map_or(0, |it| it.ttl).max(HEARTBEAT_TTL);
        debits.watch = Some(Lease::shortest(None, grant, start, ttl));
        self.leases.watches.add(debits.watch);
    }

    /// A watched grant whose heartbeats have stopped.
    pub(crate) fn next_silent(&self, now: Time) -> Option<GrantId> {
        self.leases
            .watches
            .next_lapse(now)
            .filter(|_| !Bug::SilenceIgnored.is_planted())
    }

    /// The grant whose heartbeat is most overdue, and whose slots should therefore be freed. `None` if none is overdue
    /// at `now`, or while workers have a grace time after a gap in the Raft log.
    pub(crate) fn next_lapse(&self, now: Time) -> Option<GrantId> {
        self.leases.slots.next_lapse(now)
    }

    /// Records that the Raft log had no entry between `from` and `now`, so that no heartbeat could arrive.
    pub(crate) fn note_gap(&mut self, from: Time, now: Time) {
        let slots = self
            .setup
            .limits
            .iter()
            .filter(|it| it.shape.kind == ScopedKind::Slots);
        if let Some(ttl) = slots.map(|it| it.shape.per).min() {
            self.leases.slots.note_gap((from, now), ttl);
        }
        if !self.leases.watches.scheduled().is_empty() {
            self.leases.watches.note_gap((from, now), HEARTBEAT_TTL);
        }
    }

    /// Frees the slots that the grant with these `debits` holds in limits on running calls. Does nothing if it holds
    /// none.
    pub(crate) fn free_slots(&mut self, now: Time, debits: &mut Debits) {
        if let Some(lease) = debits.lease.as_mut().filter(|it| it.until.is_some()) {
            self.leases.slots.remove(Some(*lease));
            lease.until = None;
            self.change_slots(now, &debits.list, u64::saturating_sub);
        }
    }

    /// Lets the grant with these `debits` keep its slots in limits on running calls for at least one TTL from `now`. If
    /// they have expired, it takes them again, even above the cap. A watched grant is kept likewise.
    pub(crate) fn heartbeat(&mut self, now: Time, debits: &mut Debits) {
        if let Some(watch) = &mut debits.watch {
            self.leases.watches.renew(now, watch);
        }
        let Some(lease) = debits
            .lease
            .as_mut()
            .filter(|_| !Bug::HeartbeatIgnored.is_planted())
        else {
            return;
        };
        if lease.until.is_none() {
            self.change_slots(now, &debits.list, u64::saturating_add);
        }
        self.leases.slots.renew(now, lease);
    }

    fn change_slots(&mut self, now: Time, list: &[Debit], change: fn(u64, u64) -> u64) {
        for debit in list {
            if let Some(limit) = self
                .setup
                .limit(debit.limit)
                .filter(|it| it.shape.kind == ScopedKind::Slots)
            {
                if let Some(Counter::Slots(held)) = self
                    .table
                    .reopen(now, debit.account, limit)
                    .counter_mut(now, limit)
                {
                    *held = change(*held, debit.units);
                }
                self.queues.account_changed(now, debit.account);
                if self.queues.has_any_movable()
                    && self.queues.blocked_on(debit.account) == 0
                    && (self.setup.scope(limit)).is_some_and(Scope::depends_on_upstream)
                {
                    self.queues.offer_room(now);
                }
            }
        }
    }

    /// Adds the duration `held` of a finished call to the moving mean of each limit on running calls that it was
    /// charged to (`debits`). Waits for slots are estimated from that mean.
    pub(crate) fn learn_holding(&mut self, debits: &Debits, held: Holding) {
        for tracked in self
            .debited(debits)
            .filter(|it| it.shape.kind == ScopedKind::Slots)
        {
            tracked.holding.learn(held);
        }
    }

    /// After a policy change, makes the running call `id`, which costs `units`, take slots in the limits on running
    /// calls on its `route` that have not counted it yet. If it never had slots, its worker sends no heartbeats, so the
    /// new ones expire after one TTL. If its slots have expired, it takes the new ones only with its next heartbeat.
    pub(crate) fn adopt(
        &mut self,
        now: Time,
        policy: &Policy,
        route: &AccountRoute,
        (id, units): (GrantId, &Units),
        debits: &mut Debits,
    ) {
        let mut new = Vec::new();
        for stop in &route.stops {
            for (_, tracked, limit) in self.limits_at(policy, *stop) {
                let (units, is_known) = (
                    at(units, tracked.index),
                    debits.list.iter().any(|it| it.limit == tracked.id),
                );
                if let Some(ttl) = limit.ttl.filter(|_| units > 0 && !is_known) {
                    new.push(Debit {
                        limit: tracked.id,
                        account: stop.account,
                        units,
                        refundable: 0,
                        mark: Default::default(),
                    });
                    if debits.lease.is_none() {
                        debits.lease = Some(Lease::shortest(None, id, now, ttl));
                    }
                }
            }
        }
        if debits.holds_slots() {
            self.leases.slots.add(debits.lease);
            self.change_slots(now, &new, u64::saturating_add);
        }
        debits.list.append(&mut new);
    }

    /// For a grant that was read from a snapshot, schedules again the time at which it loses its slots, if it holds
    /// any.
    pub(crate) fn restore_grant(&mut self, debits: &Debits) {
        self.leases.slots.add(debits.lease);
        self.leases.watches.add(debits.watch);
    }

    /// Checks that the accounts count exactly the slots (units of limits on running calls) that the live grants still
    /// hold, and that each such grant has its expiry scheduled. `debits` has the charges of every live grant.
    pub(super) fn check_slots<'a>(&self, debits: impl Iterator<Item = &'a Debits>) -> Checked {
        let is_slots = |id| {
            self.setup
                .limit(id)
                .is_some_and(|it| it.shape.kind == ScopedKind::Slots)
        };
        let (mut expected, mut leases) = (BTreeMap::<_, u64>::new(), 0usize);
        let debits = Vec::from_iter(debits);
        let watched = debits.iter().filter_map(|it| it.watch?.listing());
        ensure(
            BTreeSet::from_iter(watched) == *self.leases.watches.scheduled(),
            "watched grants end in time",
        )?;
        for debits in debits.into_iter().filter(|debits| debits.holds_slots()) {
            leases = leases.saturating_add(1);
            for debit in debits
                .list
                .iter()
                .filter(|debit| debit.units > 0 && is_slots(debit.limit))
            {
                let held = expected.entry((debit.account, debit.limit)).or_default();
                *held = held.saturating_add(debit.units);
            }
        }
        ensure(
            leases == self.leases.slots.scheduled().len(),
            "slots that are held lapse in time",
        )?;
        let held = self
            .table
            .counters()
            .filter_map(|(account, _, kept)| match kept.counter {
                Counter::Slots(held @ 1..) if is_slots(kept.limit) => {
                    Some(((account, kept.limit), held))
                }
                Counter::Slots(_)
                | Counter::Sliding(_)
                | Counter::Bucket(_)
                | Counter::Fixed(_) => None,
            });
        ensure(
            held.collect::<BTreeMap<_, _>>() == expected,
            "held slots are those of live grants",
        )
    }
}
