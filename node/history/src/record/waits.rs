//! How long calls wait, from their first ask to their start.
//!
//! The rules do not keep the time of a first ask, so the leader remembers it for each call that it defers. A new leader
//! counts from the first ask that it has seen itself.

use crate::limits::{HISTORY_WAIT_GRACE_US, HISTORY_WAIT_SWEEP_EVERY_US, HISTORY_WAITING_MAX};
use foldhash::fast::RandomState;
use std::collections::HashMap;
use std::hash::BuildHasher;
use weir_admission::{Micros, Principal, TargetName, TenantName};
use weir_proto::v1 as wire;
use weir_proto::waits::{bucket_us, summary};

/// Calls by their waits.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Histogram {
    /// Calls that did not wait. They need no allocation.
    at_once: u64,
    /// The others, after the upper bound of their bucket in microseconds, in order.
    later: Vec<(u64, u64)>,
}

impl Histogram {
    /// Counts calls that have waited so long.
    pub(crate) fn count(&mut self, wait_us: Micros, calls: u64) {
        if wait_us == 0 {
            self.at_once = self.at_once.saturating_add(calls);
            return;
        }
        let bucket = bucket_us(wait_us);
        let place = self.later.partition_point(|(it, _)| *it < bucket);
        match self.later.get_mut(place) {
            Some((it, sum)) if *it == bucket => *sum = sum.saturating_add(calls),
            Some(_) | None => self.later.insert(place, (bucket, calls)),
        }
    }

    /// Adds another.
    pub(crate) fn add(&mut self, more: &Histogram) {
        more.buckets().for_each(|(us, calls)| self.count(us, calls));
    }

    /// The calls of each bucket that has any, after its upper bound.
    pub(crate) fn buckets(&self) -> impl Iterator<Item = (u64, u64)> {
        let at_once = (self.at_once > 0).then_some((0, self.at_once));
        at_once.into_iter().chain(self.later.iter().copied())
    }

    /// The number of all its calls.
    pub(crate) fn calls(&self) -> u64 {
        self.buckets().map(|it| it.1).fold(0, u64::saturating_add)
    }

    /// The histogram as in a response; `None` if it is empty.
    pub(crate) fn to_wire(&self) -> Option<wire::Waits> {
        summary(self.buckets().collect())
    }
}

/// What names a call: its target, tenant, caller and admission id. Its attempts share one place in the queue.
pub(super) type CallName<'a> = (&'a TargetName, &'a TenantName, &'a Principal, &'a [u8]);

/// The calls of one shard that were deferred and have not started. All times are the shard's cluster time.
#[derive(Debug, Default)]
pub(crate) struct Waiting {
    /// The waits by a hash of the call. A collision would only spoil one wait.
    calls: HashMap<u64, Wait, RandomState>,
    sweep_at: Micros,
}

#[derive(Clone, Copy, Debug)]
struct Wait {
    since: Micros,
    /// The call is taken as abandoned if it has not asked again by then.
    until: Micros,
}

impl Waiting {
    /// Notes a deferral that keeps the call's place for so long, and tells how long it has waited.
    pub(super) fn defer(&mut self, call: CallName<'_>, now: Micros, place_until: Micros) -> Micros {
        let key = self.calls.hasher().hash_one(call);
        let until = (now.saturating_add(place_until)).saturating_add(HISTORY_WAIT_GRACE_US);
        let has_room = self.calls.len() < HISTORY_WAITING_MAX;
        match self.calls.get_mut(&key) {
            Some(wait) if wait.until >= now => {
                wait.until = until;
                return now.saturating_sub(wait.since);
            }
            Some(wait) => *wait = Wait { since: now, until },
            None if has_room => drop(self.calls.insert(key, Wait { since: now, until })),
            None => {}
        }
        0
    }

    /// Forgets a call, and tells how long it has waited.
    pub(super) fn end(&mut self, call: CallName<'_>, now: Micros) -> Micros {
        if self.calls.is_empty() {
            return 0;
        }
        let key = self.calls.hasher().hash_one(call);
        let wait = self.calls.remove(&key).filter(|it| it.until >= now);
        wait.map_or(0, |it| now.saturating_sub(it.since))
    }

    /// Forgets abandoned calls, if that is due.
    pub(super) fn sweep(&mut self, now: Micros) {
        if now >= self.sweep_at {
            self.sweep_at = now.saturating_add(HISTORY_WAIT_SWEEP_EVERY_US);
            self.calls.retain(|_, wait| wait.until >= now);
            self.calls.shrink_to(2 * self.calls.len());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn percentiles_of_added_histograms_are_near_the_true_ones(
            mut waits in prop::collection::vec(prop_oneof![Just(0), 1_000..5_000u64, 1_000..9_000_000_000u64], 1..60),
        ) {
            let mut halves = [Histogram::default(), Histogram::default()];
            for (place, wait) in waits.iter().enumerate() {
                halves[place % 2].count(*wait, 1);
            }
            let [mut sum, other] = halves;
            sum.add(&other);
            waits.sort_unstable();
            let found = sum.to_wire().unwrap();
            for (percent, found) in [(50, found.p50_us), (95, found.p95_us)] {
                let exact = waits[(waits.len() * percent).div_ceil(100) - 1];
                prop_assert!(found.abs_diff(exact) * 1000 <= exact * 32, "{found} for {exact}");
            }
        }
    }

    #[test]
    fn waiting_calls_are_bounded_and_abandoned_ones_forgotten() {
        let target = TargetName::new("a/x").unwrap();
        let (tenant, caller) = (TenantName::new("t").unwrap(), Principal::new("p").unwrap());
        let mut waiting = Waiting::default();
        let call = |id: &'static [u8]| (&target, &tenant, &caller, id);
        waiting.defer(call(b"back"), 10, 100);
        assert_eq!(waiting.defer(call(b"back"), 50, 100), 40);
        assert_eq!(waiting.end(call(b"back"), 70), 60);
        assert_eq!(waiting.end(call(b"back"), 80), 0);
        let late = 201 + HISTORY_WAIT_GRACE_US;
        waiting.defer(call(b"late"), 100, 100);
        waiting.defer(call(b"late"), late, 100);
        assert_eq!(waiting.end(call(b"late"), late + 5), 5);
        for id in 0..HISTORY_WAITING_MAX + 3 {
            waiting.defer((&target, &tenant, &caller, &id.to_le_bytes()), 100, 100);
        }
        assert_eq!(waiting.calls.len(), HISTORY_WAITING_MAX);
        waiting.sweep(late);
        assert!(waiting.calls.is_empty());
    }
}
