//! Keeps the recent calls of each target in memory.
//!
//! This is on the path of every call, so it does as little as it can. It remembers nothing about single calls: each operation
//! becomes an `event` of a few dozen bytes at the end of a `buffer`, without an allocation, and only a replay joins them. A
//! target's `log` has two buffers, so that the repeated asks of waiting calls cannot displace arrivals.
//!
//! # Invariants
//!
//! - A recording has no hole. Events are only dropped from its front, and a shard forgets all of them if an entry may be
//!   missing: after an entry with an unknown outcome, and in a new term, before which another node may have led.
//! - While the node is over its bound, the largest log shrinks. So a busy target displaces only itself, until all are equal.

mod buffer;
mod encoding;
pub(crate) mod event;
mod log;

pub(crate) use self::log::Marks;

use self::buffer::{Chunk, Reader};
use self::event::Event;
use self::log::Log;
use crate::limits::SPAN_MAX;
use std::collections::{BTreeMap, BTreeSet};
use weir_admission::{Micros, Operation, Outcome, Refusal, ShardId, Stamp, TargetName};

/// A committed entry that this node has proposed.
#[derive(Clone, Copy, Debug)]
pub struct Entry<'a> {
    /// The entry's shard.
    pub shard: ShardId,
    /// The term in which the entry was proposed.
    pub term: u64,
    /// The entry's position in the log.
    pub index: u64,
    /// The entry's cluster time.
    pub stamp: Stamp,
    /// The entry's operations.
    pub operations: &'a [Operation],
    /// One outcome for each.
    pub outcomes: &'a [Outcome],
}

/// The recordings of all targets that one node leads.
#[derive(Debug)]
pub struct Recorder {
    bytes_max: usize,
    shards: BTreeMap<ShardId, Shard>,
    sizes: Sizes,
}

#[derive(Debug)]
struct Shard {
    term: u64,
    /// The stamp of the shard's first recorded entry.
    since: Micros,
    /// The latest stamp of a log that was dropped for lack of room.
    lost_until: Option<Micros>,
    logs: BTreeMap<TargetName, Box<Log>>,
}

/// The logs in the order of their sizes.
#[derive(Debug, Default)]
struct Sizes {
    logs: BTreeSet<(usize, ShardId, TargetName)>,
    sum: usize,
}

impl Sizes {
    /// Counts a log for this many bytes; with 0 it is no longer listed.
    fn count(&mut self, shard: ShardId, target: &TargetName, log: &mut Log, size: usize) {
        if size == log.counted {
            return;
        }
        self.logs.remove(&(log.counted, shard, target.clone()));
        if size > 0 {
            self.logs.insert((size, shard, target.clone()));
        }
        self.sum = self.sum + size - log.counted;
        log.counted = size;
    }
}

impl Recorder {
    /// A recorder that keeps about this many bytes at most.
    pub fn new(bytes_max: usize) -> Recorder {
        Recorder {
            bytes_max,
            shards: BTreeMap::new(),
            sizes: Sizes::default(),
        }
    }

    /// The bytes of all recordings.
    pub fn bytes(&self) -> usize {
        self.sizes.sum
    }

    /// Records an entry. Every entry with operations on targets has to come here, or else to [`Recorder::forget`].
    pub fn record(&mut self, entry: Entry<'_>) {
        let (id, stamp) = (entry.shard, entry.stamp.as_micros());
        if self.shards.get(&id).is_some_and(|it| it.term != entry.term) {
            self.forget(id);
        }
        let shard = self.shards.entry(id).or_insert_with(|| Shard {
            term: entry.term,
            since: stamp,
            lost_until: None,
            logs: BTreeMap::new(),
        });
        let decided = entry.operations.iter().zip(entry.outcomes);
        // Anybody can make up the names of unknown targets.
        let is_known = |it: &Outcome| !matches!(it, Outcome::Refused(Refusal::TargetUnknown));
        let mut decided = (0..).zip(decided).filter(|it| is_known(it.1.1)).peekable();
        while let Some((offset, first)) = decided.next() {
            let Some(target) = first.0.target() else {
                continue;
            };
            let log = match shard.logs.get_mut(target) {
                Some(log) => log,
                None if matches!(first.1, Outcome::Refused(Refusal::Malformed { .. })) => continue,
                None => (shard.logs.entry(target.clone()))
                    .or_insert(Box::new(Log::new(shard.lost_until))),
            };
            log.add((entry.index, stamp), offset, first);
            while let Some((offset, next)) = decided.next_if(|it| it.1.0.target() == Some(target)) {
                log.add((entry.index, stamp), offset, next);
            }
            log.trim();
            let size = log.size();
            self.sizes.count(id, target, log, size);
        }
        while self.sizes.sum > self.bytes_max && self.shrink_largest().is_some() {}
    }

    fn shrink_largest(&mut self) -> Option<()> {
        let (_, id, target) = self.sizes.logs.last()?.clone();
        let shard = self.shards.get_mut(&id)?;
        let log = shard.logs.get_mut(&target)?;
        let size = if log.shrink() { log.size() } else { 0 };
        self.sizes.count(id, &target, log, size);
        if size == 0 {
            shard.lost_until = shard.lost_until.max(log.calls.lost_until);
            shard.logs.remove(&target);
        }
        Some(())
    }

    /// Forgets all of a shard, because an entry may be missing or another node leads it.
    pub fn forget(&mut self, shard: ShardId) {
        let logs = self.shards.remove(&shard).map(|it| it.logs);
        for (target, mut log) in logs.into_iter().flatten() {
            self.sizes.count(shard, &target, &mut log, 0);
        }
    }

    /// Frees the events of a shard that are too old for a replay at `now`.
    pub fn expire(&mut self, id: ShardId, now: Stamp) {
        let Some(shard) = self.shards.get_mut(&id) else {
            return;
        };
        let oldest = now.as_micros().saturating_sub(SPAN_MAX);
        shard.logs.retain(|target, log| {
            log.calls.drop_before(oldest);
            log.repeats.drop_before(oldest);
            let size = if log.until < oldest { 0 } else { log.size() };
            self.sizes.count(id, target, log, size);
            size > 0
        });
    }

    /// The recording of a target up to `now`, if its shard is still in this `term`; otherwise an empty one. It shares
    /// nearly all its memory with the recorder.
    pub fn recording(&self, id: ShardId, term: u64, target: &TargetName, now: Stamp) -> Recording {
        let until = now.as_micros();
        let shard = self.shards.get(&id).filter(|it| it.term == term);
        let log = shard.and_then(|it| it.logs.get(target));
        let lost_until = log.map_or(shard.and_then(|it| it.lost_until), |it| it.calls.lost_until);
        let bounds = [
            (shard.map_or(until, |it| it.since), Cut::Leader),
            (lost_until.map_or(0, |it| it + 1), Cut::Room),
            (until.saturating_sub(SPAN_MAX), Cut::Age),
        ];
        let latest = bounds.into_iter().rev().max_by_key(|it| it.0);
        let (from, cut) = latest.unwrap_or((until, Cut::Leader));
        Recording {
            from,
            until: until.max(log.map_or(0, |it| it.until)),
            cut,
            calls: log.map(|it| it.calls.chunks()).unwrap_or_default(),
            repeats: log.map(|it| it.repeats.chunks()).unwrap_or_default(),
            repeats_lost_until: log.and_then(|it| it.repeats.lost_until),
            marks: log.map(|it| it.marks).unwrap_or_default(),
        }
    }
}

/// Why a recording begins no earlier.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Cut {
    Leader,
    Room,
    Age,
}

/// The recorded events of one target.
#[derive(Debug)]
pub struct Recording {
    /// The stamps between which the recording has every event.
    pub(crate) from: Micros,
    pub(crate) until: Micros,
    pub(crate) cut: Cut,
    calls: Vec<Chunk>,
    repeats: Vec<Chunk>,
    pub(crate) repeats_lost_until: Option<Micros>,
    pub(crate) marks: Marks,
}

impl Recording {
    /// Asks, releases, cancels and reports. Some may be older than `from`.
    pub(crate) fn calls(&self) -> impl Iterator<Item = (Micros, Event)> {
        Reader::new(&self.calls)
    }

    pub(crate) fn repeats(&self) -> impl Iterator<Item = (Micros, Event)> {
        Reader::new(&self.repeats)
    }
}
