//! Prefetches the records for the next operations and the next sweep. It never affects results.
//!
//! With many tenants nearly every record is a cache miss. The CPU overlaps misses only if they are
//! independent and close together. So the records of a run of operations are first looked up, then read, then
//! the records that they refer to.

use super::Target;
use crate::GrantId;
use crate::calls::{Admission, AdmissionKey};
use crate::grants::Grant;
use crate::limits::{IDS_PER_TARGET_MAX, PREFETCH_MAX};
use crate::queue::QueueKey;
use crate::queue::ticket::Ticket;
use crate::types::time::Time;
use std::hint::black_box;
use std::ptr;

/// Late callers to prefetch; under load there are a few per operation.
const LATE_MAX: usize = 4 * PREFETCH_MAX;

/// Keys of the records to prefetch. Each kind is looked up in a loop of its own, whose iterations are
/// independent.
pub(crate) struct Prefetch<'a> {
    admissions: Vec<(&'a Target, AdmissionKey)>,
    queues: Vec<(&'a Target, QueueKey)>,
    grants: Vec<(&'a Target, GrantId)>,
}

impl<'a> Prefetch<'a> {
    pub(crate) fn new() -> Self {
        Prefetch {
            admissions: Vec::with_capacity(const { 2 * PREFETCH_MAX }),
            queues: Vec::with_capacity(PREFETCH_MAX),
            grants: Vec::with_capacity(PREFETCH_MAX),
        }
    }

    /// Adds an admission, and its queue if it waits.
    pub(crate) fn admission(&mut self, target: &'a Target, key: AdmissionKey) {
        self.admissions.push((target, key));
    }

    /// Adds a tenant's queue.
    pub(crate) fn queue(&mut self, target: &'a Target, key: QueueKey) {
        self.queues.push((target, key));
    }

    /// Adds a grant and its queue.
    pub(crate) fn grant(&mut self, target: &'a Target, id: GrantId) {
        self.grants.push((target, id));
    }

    /// Adds the late callers that the next sweep will find.
    pub(crate) fn late(&mut self, target: &'a Target, now: Time) {
        let late = target.calls.due(now);
        let late = late.take(LATE_MAX).map(|key| (target, key));
        self.admissions.extend(late);
    }

    /// Adds the calls that are forgotten to make room for so many new ones.
    pub(crate) fn evicted(&mut self, target: &'a Target, calls: usize) {
        let excess = target
            .calls
            .len()
            .saturating_add(calls)
            .saturating_sub(IDS_PER_TARGET_MAX);
        let oldest = target.grants.oldest(excess.min(calls));
        self.admissions.extend(oldest.map(|key| (target, key)));
    }

    /// Reads all records.
    pub(crate) fn read(mut self) {
        let mut grants = Vec::with_capacity(self.grants.len());
        for of_target in self.grants.chunk_by(|one, other| ptr::eq(one.0, other.0)) {
            let Some((target, _)) = of_target.first() else {
                continue;
            };
            let live = target
                .grants
                .live_among(of_target.iter().map(|(_, id)| *id));
            grants.extend(live.map(|grant| (*target, grant)));
        }
        let admissions = self.admissions.iter();
        let admissions =
            admissions.filter_map(|(target, key)| Some((*target, target.calls.get(*key)?)));
        let admissions = list(self.admissions.len(), admissions);
        let waiting = admissions.iter();
        let waiting =
            waiting.filter_map(|(target, of)| Some((*target, of.queue, of.touch().ticket()?)));
        let waiting = list(admissions.len(), waiting);
        let of_grants = grants
            .iter()
            .map(|(target, of)| (*target, of.touch().queue));
        self.queues.extend(of_grants);
        let of_waiting = waiting.iter().map(|(target, queue, _)| (*target, *queue));
        self.queues.extend(of_waiting);
        let queues = self.queues.iter();
        let queues = queues.filter_map(|(target, key)| target.fair_queue.tenant(*key));
        let queues = list(self.queues.len(), queues);
        queues.iter().for_each(|queue| queue.touch());
        waiting.iter().for_each(|(.., ticket)| ticket.touch());
    }
}

/// Collects at most `most` items. Unlike `collect`, it allocates once.
fn list<T>(most: usize, items: impl Iterator<Item = T>) -> Vec<T> {
    let mut list = Vec::with_capacity(most);
    list.extend(items);
    list
}

// Each `touch` reads one field in every cache line of its record.

impl Admission {
    fn touch(&self) -> &Admission {
        black_box((self.queue, self.forget_at, self.ask));
        self
    }
}

impl Ticket {
    fn touch(&self) {
        let [first, .., last] = self.units;
        black_box((self.place, first, last, self.presence));
    }
}

impl Grant {
    pub(crate) fn touch(&self) -> &Grant {
        let [first, .., last] = self.charge.units;
        black_box((self.admission, first, last, self.expires));
        self
    }
}
