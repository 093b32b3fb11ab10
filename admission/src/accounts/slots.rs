//! Decides how long a grant keeps its slots, which are the units of a limit on running calls.
//!
//! A call holds its slots from its grant until it ends. Its worker may die, so the slots also lapse one TTL after the
//! last heartbeat. A lapse frees only the slots. The grant can still be released, and a late heartbeat takes the slots
//! again, even above the cap, because the call is evidently running.
//!
//! Heartbeats cannot arrive while a shard has no leader. A leader writes ticks to the log while any slot is held, so a
//! gap in the log shows that there was none. After a gap, no slot lapses until every live worker has had time to send a
//! heartbeat.

use super::counter::Counter;
use super::debit::Debit;
use super::{AccountRoute, Accounts, Debits};
use crate::encoding::codec::{canonical, transient};
use crate::estimate::Holding;
use crate::invariant::{Checked, ensure};
use crate::limits::HEARTBEATS_PER_TTL;
use crate::planted::Bug;
use crate::types::time::Time;
use crate::types::units::{Units, at};
use crate::{GrantId, Micros, Policy, ScopedKind};
use std::collections::{BTreeMap, BTreeSet};

/// How long one grant may keep its slots without a further heartbeat.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Lease {
    grant: GrantId,
    /// The shortest TTL among the limits in which the grant holds slots.
    pub(super) ttl: Micros,
    /// When the slots lapse unless a heartbeat comes; `None` once they have been freed.
    until: Option<Time>,
}

/// Tracks when the slots of a target's grants lapse.
#[derive(Debug, Default)]
pub(super) struct Slots {
    /// The end of the grace time after a gap in the log. No slot lapses before it.
    grace_until: Time,
    schedule: Schedule,
}

/// The grants that hold slots, ordered by the time at which their slots lapse.
#[derive(Debug, Default)]
struct Schedule(BTreeSet<(Time, GrantId)>);

canonical!(Lease { grant, ttl, until });
canonical!(Slots {
    grace_until,
    schedule
});
transient!(Schedule);

impl Lease {
    /// The lease of a grant that starts at `at` and takes slots in a limit with this `ttl`. If the grant has a `known`
    /// lease from other limits, the shorter TTL applies.
    pub(super) fn shortest(known: Option<Lease>, grant: GrantId, at: Time, ttl: Micros) -> Lease {
        let ttl = known.map_or(ttl, |known| known.ttl.min(ttl));
        Lease {
            grant,
            ttl,
            until: Some(at.after(ttl)),
        }
    }

    fn listing(self) -> Option<(Time, GrantId)> {
        Some((self.until?, self.grant))
    }
}

impl Slots {
    pub(super) fn add(&mut self, lease: Option<Lease>) {
        self.schedule.0.extend(lease.and_then(Lease::listing));
    }
}

impl Debits {
    pub(crate) fn is_leased_only_to(&self, grant: GrantId) -> bool {
        self.lease.is_none_or(|lease| lease.grant == grant)
    }

    pub(crate) fn holds_slots(&self) -> bool {
        self.lease.is_some_and(|lease| lease.until.is_some())
    }
}

impl Accounts {
    /// True if any grant of the target holds slots.
    pub(crate) fn holds_slots(&self) -> bool {
        !self.slots.schedule.0.is_empty()
    }

    /// The grant whose slots have been due to lapse for longest. `None` if none are due at `now`, or a grace time is
    /// running.
    pub(crate) fn next_lapse(&self, now: Time) -> Option<GrantId> {
        let (until, grant) = self.slots.schedule.0.first()?;
        (now >= self.slots.grace_until.max(*until)).then_some(*grant)
    }

    /// Records that the log had no entry between `from` and `now`. After a gap of more than half the shortest TTL,
    /// workers get a grace time to send heartbeats. A gap that begins during a grace time starts no new one, so that a
    /// shard that keeps failing still frees the slots of dead workers.
    pub(crate) fn note_gap(&mut self, from: Time, now: Time) {
        let slots = self
            .setup
            .limits
            .iter()
            .filter(|it| it.shape.kind == ScopedKind::Slots);
        if let Some(ttl) = slots.map(|it| it.shape.per).min()
            && now.since(from) > ttl / 2
            && from >= self.slots.grace_until
        {
            self.slots.grace_until = now.after(ttl / HEARTBEATS_PER_TTL);
        }
    }

    /// Frees the slots that a grant holds. Does nothing if it holds none.
    pub(crate) fn free_slots(&mut self, now: Time, debits: &mut Debits) {
        if let Some(lease) = &mut debits.lease
            && let Some(until) = lease.until.take()
        {
            self.slots.schedule.0.remove(&(until, lease.grant));
            self.change_slots(now, &debits.list, u64::saturating_sub);
        }
    }

    /// Extends a grant's hold on its slots to one TTL from `now`. If the slots have lapsed, it takes them again.
    pub(crate) fn heartbeat(&mut self, now: Time, debits: &mut Debits) {
        let Some(lease) = debits
            .lease
            .as_mut()
            .filter(|_| !Bug::HeartbeatIgnored.is_planted())
        else {
            return;
        };
        match lease.listing() {
            Some(old) => drop(self.slots.schedule.0.remove(&old)),
            None => self.change_slots(now, &debits.list, u64::saturating_add),
        }
        lease.until = lease.until.max(Some(now.after(lease.ttl)));
        self.slots.add(debits.lease);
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
            }
        }
    }

    /// Adds the time for which a released call has `held` its slots to the mean of each limit of slots that counted it.
    pub(crate) fn learn_holding(&mut self, debits: &Debits, held: Holding) {
        for tracked in self
            .debited(debits)
            .filter(|it| it.shape.kind == ScopedKind::Slots)
        {
            tracked.holding.learn(held);
        }
    }

    /// After a policy change, makes a running call take slots in the limits on its route that have not counted it yet.
    /// If the call held no slots before, its worker sends no heartbeats, so the new slots lapse after one TTL.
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
            self.slots.add(debits.lease);
            self.change_slots(now, &new, u64::saturating_add);
        }
        debits.list.append(&mut new);
    }

    /// Puts the lease of a grant that was read from a snapshot back into the schedule of lapses.
    pub(crate) fn restore_grant(&mut self, debits: &Debits) {
        self.slots.add(debits.lease);
    }

    /// Checks that the slots counted in the accounts are exactly those of the live grants whose leases have not lapsed.
    pub(super) fn check_slots<'a>(&self, debits: impl Iterator<Item = &'a Debits>) -> Checked {
        let is_slots = |id| {
            self.setup
                .limit(id)
                .is_some_and(|it| it.shape.kind == ScopedKind::Slots)
        };
        let (mut expected, mut leases) = (BTreeMap::<_, u64>::new(), 0usize);
        for debits in debits.filter(|debits| debits.holds_slots()) {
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
            leases == self.slots.schedule.0.len(),
            "slots that are held lapse in time",
        )?;
        let held = self
            .table
            .counters()
            .filter_map(|(account, limit, counter)| match counter {
                Counter::Slots(held @ 1..) if is_slots(limit) => Some(((account, limit), *held)),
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
