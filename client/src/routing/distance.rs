//! Which nodes to measure the round trip to. No socket, no clock.
//!
//! A timeout does not tell a distant node from a dead one, and callers should not wait to find out. So after a
//! timeout the background task sends that node a *ping*, which is a request for the routes, and waits longer for it. An answer
//! also shows that the connection works.

use crate::limits::{MEASURE_EVERY, MEASUREMENTS_MAX};
use crate::routing::leaders::Address;
use crate::routing::shard_table::ShardKey;
use std::collections::BTreeMap;
use tokio::time::Instant;

/// The recent requests to measure a round trip, which bound how often that is done.
#[derive(Default)]
pub(crate) struct Measurements {
    /// When each of the recent ones was wanted.
    recent: BTreeMap<(Address, ShardKey), Instant>,
    due: Vec<(Address, ShardKey)>,
}

impl Measurements {
    /// Records that a request about a shard timed out at a node. True if a measurement became due.
    pub(crate) fn timed_out(&mut self, node: &Address, shard: ShardKey, now: Instant) -> bool {
        self.recent.retain(|_, at| now < *at + MEASURE_EVERY);
        let key = (node.clone(), shard);
        let is_full = self.recent.len().max(self.due.len()) >= MEASUREMENTS_MAX;
        if is_full || self.recent.contains_key(&key) {
            return false;
        }
        self.recent.insert(key.clone(), now);
        self.due.push(key);
        true
    }

    /// Makes a ping due whenever the last one was, because a connection depends on it.
    pub(crate) fn insist(&mut self, node: &Address, shard: ShardKey) {
        if self.due.iter().all(|(other, _)| other != node) {
            self.due.push((node.clone(), shard));
        }
    }

    pub(crate) fn take_due(&mut self) -> Vec<(Address, ShardKey)> {
        std::mem::take(&mut self.due)
    }
}
