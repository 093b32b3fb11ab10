//! When the slots of a grant lapse, or a watched grant ends, unless a heartbeat comes.

use crate::encoding::codec::{canonical, transient};
use crate::limits::HEARTBEATS_PER_TTL;
use crate::types::time::Time;
use crate::{GrantId, Micros};
use std::collections::BTreeSet;

/// How long one granted call keeps its slots, the units of limits on running calls, without a further heartbeat from
/// its worker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Lease {
    pub(crate) grant: GrantId,
    /// How long each heartbeat keeps the call's slots: the shortest `ttl` among the limits in which it first took
    /// slots.
    pub(crate) ttl: Micros,
    /// When the call loses its slots unless a heartbeat comes; `None` once they are freed, because it ended or was
    /// late.
    pub(crate) until: Option<Time>,
}

/// The leases of one target.
#[derive(Debug, Default)]
pub(crate) struct AllLeases {
    pub(crate) slots: Leases,
    pub(crate) watches: Leases,
}

/// Tracks when each lease of one kind lapses unless its worker sends a heartbeat.
#[derive(Debug, Default)]
pub(crate) struct Leases {
    /// No lease lapses before this time. It is set after a gap in the Raft log, during which heartbeats could not arrive.
    grace_until: Time,
    schedule: Schedule,
}

/// The grants that have a lease, ordered by when it lapses.
#[derive(Debug, Default)]
struct Schedule(BTreeSet<(Time, GrantId)>);

canonical!(Lease { grant, ttl, until });
canonical!(AllLeases { slots; V6: watches });
canonical!(Leases {
    grace_until,
    schedule
});
transient!(Schedule);

impl Lease {
    /// A lease that keeps a grant's slots from `at` for one `ttl`. If the grant already has a `known` lease from other
    /// limits, the shorter of the two TTLs applies.
    pub(crate) fn shortest(known: Option<Lease>, grant: GrantId, at: Time, ttl: Micros) -> Lease {
        let ttl = known.map_or(ttl, |known| known.ttl.min(ttl));
        Lease {
            grant,
            ttl,
            until: Some(at.after(ttl)),
        }
    }

    pub(crate) fn listing(self) -> Option<(Time, GrantId)> {
        Some((self.until?, self.grant))
    }
}

impl Leases {
    pub(crate) fn add(&mut self, lease: Option<Lease>) {
        self.schedule.0.extend(lease.and_then(Lease::listing));
    }

    pub(crate) fn remove(&mut self, lease: Option<Lease>) {
        if let Some(listing) = lease.and_then(Lease::listing) {
            self.schedule.0.remove(&listing);
        }
    }

    /// Keeps a lease for at least one TTL from `now`.
    pub(crate) fn renew(&mut self, now: Time, lease: &mut Lease) {
        self.remove(Some(*lease));
        lease.until = lease.until.max(Some(now.after(lease.ttl)));
        self.add(Some(*lease));
    }

    /// The grant whose heartbeat is most overdue; `None` if none is, and during a grace time.
    pub(crate) fn next_lapse(&self, now: Time) -> Option<GrantId> {
        let (until, grant) = self.schedule.0.first()?;
        (now >= self.grace_until.max(*until)).then_some(*grant)
    }

    /// After a gap of over half the `ttl`, lets no lease lapse for one heartbeat interval. A gap that begins during such a
    /// grace time starts no new one, so that a shard that keeps failing still frees the leases of dead workers.
    pub(crate) fn note_gap(&mut self, (from, now): (Time, Time), ttl: Micros) {
        if now.since(from) > ttl / 2 && from >= self.grace_until {
            self.grace_until = now.after(ttl / HEARTBEATS_PER_TTL);
        }
    }

    /// The grants that have a lease, each with the time at which it lapses.
    pub(crate) fn scheduled(&self) -> &BTreeSet<(Time, GrantId)> {
        &self.schedule.0
    }
}
