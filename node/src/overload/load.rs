//! Counts the asks in flight, by where they come from and by shard.

use super::Source;
use crate::limits::{CALM_INTERVALS, FORWARDED_ASKS_FACTOR, LEADER_LIMIT_MIN};
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU32, AtomicUsize};

/// Stands for the absence of a limit.
pub(super) const UNLIMITED: usize = usize::MAX;

/// The asks in flight from each source.
#[derive(Debug, Default)]
pub(super) struct Counts {
    of_workers: AtomicUsize,
    of_nodes: AtomicUsize,
}

impl Counts {
    pub(super) fn of(&self, source: Source) -> &AtomicUsize {
        match source {
            Source::Worker => &self.of_workers,
            Source::Node => &self.of_nodes,
        }
    }

    pub(super) fn total(&self) -> usize {
        self.of_workers.load(Relaxed) + self.of_nodes.load(Relaxed)
    }

    /// The lowest limit that would have let all of them in.
    pub(super) fn limit_needed(&self) -> usize {
        let of_nodes = self.of_nodes.load(Relaxed) / FORWARDED_ASKS_FACTOR;
        self.of_workers.load(Relaxed).max(of_nodes)
    }
}

/// One shard's asks in flight, and how many of this node's its leader has lately had room for.
#[derive(Debug)]
pub(super) struct ShardLoad {
    pub(super) in_flight: Counts,
    leader_limit: AtomicUsize,
    intervals_since_refusal: AtomicU32,
}

impl Default for ShardLoad {
    fn default() -> ShardLoad {
        ShardLoad {
            in_flight: Counts::default(),
            leader_limit: AtomicUsize::new(UNLIMITED),
            intervals_since_refusal: AtomicU32::new(0),
        }
    }
}

impl ShardLoad {
    pub(super) fn leader_limit(&self) -> usize {
        self.leader_limit.load(Relaxed)
    }

    /// Lowers the limit by one for an ask that the leader has refused, and that still counts as in flight. After a series of
    /// refusals, the limit is thus the number of asks that the leader has taken.
    pub(super) fn note_refusal(&self) {
        let in_flight = self.in_flight.of_workers.load(Relaxed);
        let limit = self.leader_limit().min(in_flight).saturating_sub(1);
        (self.leader_limit).store(limit.max(LEADER_LIMIT_MIN), Relaxed);
        self.intervals_since_refusal.store(0, Relaxed);
    }

    /// Raises the limit after an interval without a refusal, and lifts it after several. Returns true if there still is one.
    pub(super) fn end_interval(&self) -> bool {
        let limit = match self.leader_limit() {
            UNLIMITED => return false,
            limit => limit,
        };
        let limit = match self.intervals_since_refusal.fetch_add(1, Relaxed) {
            0 => return true,
            CALM_INTERVALS.. => UNLIMITED,
            _ => limit + limit.div_ceil(8),
        };
        self.leader_limit.store(limit, Relaxed);
        limit != UNLIMITED
    }
}
