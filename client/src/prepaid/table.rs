//! Finds the cache of a call, and counts the calls of keys that have none.

use super::{Costs, PrepaidKey};
use crate::limits::{PREPAID_COUNTERS, PREPAID_HOT_CALLS, PREPAID_HOT_WITHIN_US, PREPAID_KEYS_MAX};
use foldhash::quality::FixedState;
use std::collections::BTreeMap;
use std::hash::{BuildHasher, Hasher};
use std::sync::Arc;
use weir_admission::Micros;
use weir_proto::frame::CallTerms;

/// The hot keys, each with a `T` that holds its cache. Other keys share a fixed number of counters, and allocate nothing.
pub struct Table<T> {
    /// The hot keys by their digests. Of two keys with the same digest, the second asks singly.
    hot: BTreeMap<u64, (Arc<PrepaidKey>, T)>,
    counters: Vec<Counter>,
}

/// The calls of one key in one interval.
#[derive(Clone, Copy, Default)]
struct Counter {
    tag: u32,
    interval: u16,
    calls: u16,
}

/// A call that has no cached grant to start on.
#[derive(Clone, Copy, Debug)]
pub struct Unknown {
    digest: u64,
}

impl<T> Default for Table<T> {
    fn default() -> Table<T> {
        Table {
            hot: BTreeMap::new(),
            counters: Vec::new(),
        }
    }
}

impl<T> Table<T> {
    /// The entry of a call's key, and the call's costs. The call need not have been checked: an invalid one is not found.
    ///
    /// # Errors
    /// If there is none. Pass that to [`Table::count`].
    pub fn find(&self, scope: &str, call: &impl CallTerms) -> Result<(&T, Costs), Unknown> {
        let digest = digest(scope, call);
        let entry = self.hot.get(&digest);
        let found = entry.and_then(|(key, it)| Some((it, key.costs_of(scope, call)?)));
        found.ok_or(Unknown { digest })
    }

    /// Counts a call. True if its key is hot now, and [`Table::insert`] has room for it.
    pub fn count(&mut self, call: Unknown, now: Micros) -> bool {
        self.counters.resize(PREPAID_COUNTERS, Counter::default());
        let interval = now / PREPAID_HOT_WITHIN_US;
        // Keys that share a counter part again in the next interval.
        let mixed = FixedState::with_seed(interval).hash_one(call.digest);
        let Some(counter) = self.counters.get_mut(mixed as usize % PREPAID_COUNTERS) else {
            return false;
        };
        let (tag, interval) = ((mixed >> 32) as u32, interval as u16);
        if counter.interval != interval || counter.calls == 0 {
            *counter = Counter {
                tag,
                interval,
                calls: 0,
            };
        }
        // The more frequent of two keys keeps the counter (the majority vote of Boyer and Moore).
        if counter.tag != tag {
            counter.calls -= 1;
            return false;
        }
        counter.calls = counter.calls.saturating_add(1);
        counter.calls >= PREPAID_HOT_CALLS
            && self.hot.len() < PREPAID_KEYS_MAX
            && !self.hot.contains_key(&call.digest)
    }

    /// Adds the key of a call for which [`Table::count`] has just returned true.
    pub fn insert(&mut self, call: Unknown, key: Arc<PrepaidKey>, entry: T) {
        self.hot.insert(call.digest, (key, entry));
    }

    /// Removes the key whose cache has ended. `call` is what it was inserted with.
    pub fn remove(&mut self, call: Unknown) -> Option<T> {
        self.hot.remove(&call.digest).map(|(_, entry)| entry)
    }

    /// The entries of all hot keys, in an order that depends only on the keys.
    pub fn entries(&self) -> impl ExactSizeIterator<Item = &T> {
        self.hot.values().map(|(_, entry)| entry)
    }
}

fn digest(scope: &str, call: &impl CallTerms) -> u64 {
    let mut hasher = FixedState::default().build_hasher();
    for name in [scope, call.target(), call.tenant(), call.priority()] {
        hasher.write(name.as_bytes());
        hasher.write_usize(name.len());
    }
    for (name, _) in call.cost().chain(call.cost_max()) {
        hasher.write(name.as_bytes());
    }
    hasher.write_usize(call.cost().len());
    for (name, value) in call.labels() {
        hasher.write(name.as_bytes());
        hasher.write(value.as_bytes());
        hasher.write_usize(value.len());
    }
    hasher.finish()
}
