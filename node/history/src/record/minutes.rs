//! The counts of each minute, kept in memory until they are written.

use super::counts::{Counts, CountsKey};
use crate::limits::{
    HISTORY_KEYS_MAX, HISTORY_MINUTES_MAX, HISTORY_RESTS_MAX, HISTORY_UNWRITTEN_MAX,
};
use crate::spans::Spans;
use foldhash::fast::RandomState;
use std::collections::{BTreeMap, HashMap};
use weir_admission::{ShardId, TargetName};
use weir_proto::convert::history::FINE_STEP_S;

/// The minutes that are not written yet, with bounded keys and minutes.
#[derive(Debug, Default)]
pub(crate) struct Minutes {
    by_minute: BTreeMap<u64, Minute>,
    /// Rows dropped because too many were waiting.
    lost: u64,
}

/// One minute. Its keys stay until the minute is over, even after their counts were written, because the bound applies
/// to the number of keys.
#[derive(Debug, Default)]
pub(crate) struct Minute {
    /// The counts of each key after the start of their fine step, so that counting takes one lookup.
    rows: HashMap<CountsKey, Vec<(u64, Counts)>, RandomState>,
    /// The fine step that is being counted, by its start in Unix time.
    step_s: u64,
    /// Number of counts in `rows`.
    unwritten: usize,
    /// Number of keys that stand for several tenants.
    rests: usize,
    /// How often something was counted without a row of its own.
    overflowed: u64,
    /// True once something was counted without its target. No target can then be said to have had no use.
    is_full: bool,
    /// The seconds in which each shard was led.
    led: BTreeMap<ShardId, Spans>,
}

impl Minute {
    /// The counts for a key: its own row, the rest of its target and priority, or the rest of all targets.
    pub(crate) fn row(&mut self, mut key: CountsKey) -> &mut Counts {
        if self.rows.len() - self.rests >= HISTORY_KEYS_MAX && !self.rows.contains_key(&key) {
            self.overflowed += 1;
            key.tenant = None;
            // The last place is reserved for the rest of all targets.
            if self.rests + 1 >= HISTORY_RESTS_MAX && !self.rows.contains_key(&key) {
                (key, self.is_full) = (CountsKey::default(), true);
            }
        }
        let is_rest = key.tenant.is_none();
        let steps = self.rows.entry(key).or_insert_with(|| {
            self.rests += usize::from(is_rest);
            Vec::new()
        });
        if steps.last().is_none_or(|(it, _)| *it != self.step_s) {
            self.unwritten += 1;
            steps.reserve_exact(1);
            steps.push((self.step_s, Counts::default()));
        }
        let last = steps.len() - 1;
        &mut steps[last].1
    }

    /// Notes that a shard was led in one of its seconds.
    pub(crate) fn lead(&mut self, shard: ShardId, second: u64) {
        let led = self.led.entry(shard).or_default();
        led.insert(second..second + 1);
    }
}

/// Counts on their way to the store or to a reader, in no order.
#[derive(Debug, Default)]
pub(crate) struct Taken {
    /// Each key with its counts after the start of their fine step.
    pub(crate) rows: Vec<(CountsKey, Vec<(u64, Counts)>)>,
    /// The seconds of one minute in which a shard was led.
    pub(crate) led: Vec<(ShardId, Spans)>,
}

impl Minutes {
    /// The minute of a Unix time, set to count in that time's step.
    pub(crate) fn at(&mut self, now_s: u64) -> &mut Minute {
        let minute = now_s / 60;
        if !self.by_minute.contains_key(&minute) {
            while self.by_minute.len() >= HISTORY_MINUTES_MAX
                || (self.by_minute.len() > 1 && self.unwritten() > HISTORY_UNWRITTEN_MAX)
            {
                let oldest = self.by_minute.pop_first();
                self.lost += oldest.map_or(0, |(_, it)| it.unwritten as u64);
            }
        }
        let minute = self.by_minute.entry(minute).or_default();
        minute.step_s = now_s - now_s % FINE_STEP_S;
        minute
    }

    fn unwritten(&self) -> usize {
        self.by_minute.values().map(|it| it.unwritten).sum()
    }

    /// The start of the first minute with counts in memory, in Unix time.
    pub(crate) fn first_s(&self) -> Option<u64> {
        let first = self.by_minute.iter().find(|(_, it)| it.unwritten > 0);
        first.map(|(minute, _)| minute * 60)
    }

    /// How often something was counted without a row of its own, and how many rows were dropped, since the last call.
    pub(crate) fn take_mishaps(&mut self) -> (u64, u64) {
        let minutes = self.by_minute.values_mut();
        let overflowed = minutes.map(|it| std::mem::take(&mut it.overflowed)).sum();
        (overflowed, std::mem::take(&mut self.lost))
    }

    /// Takes all counts. Minutes that are over are removed.
    pub(crate) fn take(&mut self, now_s: u64) -> Taken {
        let mut taken = Taken::default();
        for minute in self.by_minute.values_mut() {
            let counted = minute.rows.iter_mut().filter(|(_, it)| !it.is_empty());
            let rows = counted.map(|(key, steps)| (key.clone(), std::mem::take(steps)));
            taken.rows.extend(rows);
            let led = std::mem::take(&mut minute.led).into_iter();
            taken.led.extend(led.filter(|_| !minute.is_full));
            minute.unwritten = 0;
        }
        self.by_minute.retain(|minute, _| *minute >= now_s / 60);
        taken
    }

    /// A copy of what concerns one target. Tenants are added up unless they are wanted, which keeps the lock short.
    pub(crate) fn peek(&self, target: &TargetName, shard: ShardId, with_tenants: bool) -> Taken {
        let mut taken = Taken::default();
        for minute in self.by_minute.values() {
            let mut sums = BTreeMap::<_, Counts>::new();
            let rows = minute.rows.iter();
            for (key, steps) in rows.filter(|(it, _)| it.target.as_ref() == Some(target)) {
                if with_tenants {
                    taken.rows.push((key.clone(), steps.clone()));
                    continue;
                }
                for (step_s, counts) in steps {
                    let sum = sums.entry((&key.priority, *step_s)).or_default();
                    sum.add(counts);
                }
            }
            for ((priority, step_s), sum) in sums {
                let key = CountsKey {
                    target: Some(target.clone()),
                    priority: priority.clone(),
                    tenant: None,
                };
                taken.rows.push((key, vec![(step_s, sum)]));
            }
            let led = minute.led.get(&shard).filter(|_| !minute.is_full);
            taken.led.extend(led.map(|it| (shard, it.clone())));
        }
        taken
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use weir_admission::{PriorityName, TenantName};

    fn key(target: usize, tenant: usize) -> CountsKey {
        CountsKey::of(
            &TargetName::new(&format!("t/{target}")).unwrap(),
            &TenantName::new(&format!("{tenant}")).unwrap(),
            &PriorityName::new("p").unwrap(),
        )
    }

    fn sum(taken: &Taken, of: impl Fn(&CountsKey) -> bool) -> u64 {
        let rows = taken.rows.iter().filter(|(key, _)| of(key));
        rows.flat_map(|(_, it)| it).map(|it| it.1.admitted).sum()
    }

    #[test]
    fn keys_beyond_the_bound_are_counted_with_their_target_and_priority() {
        let mut minutes = Minutes::default();
        let minute = minutes.at(420);
        minute.lead(ShardId(0), 420);
        for tenant in 0..HISTORY_KEYS_MAX + 5 {
            minute.row(key(0, tenant)).admitted += 1;
        }
        minute.row(key(0, 3)).admitted += 1;
        for target in 1..HISTORY_RESTS_MAX + 4 {
            minute.row(key(target, 0)).admitted += 1;
        }
        assert_eq!(minute.rows.len(), HISTORY_KEYS_MAX + HISTORY_RESTS_MAX);
        let taken = minutes.take(420);
        assert_eq!(sum(&taken, |it| *it == key(0, 3)), 2);
        let rest = CountsKey {
            tenant: None,
            ..key(0, 0)
        };
        assert_eq!(sum(&taken, |it| *it == rest), 5);
        // Targets 1 to HISTORY_RESTS_MAX - 2 have their own rest, as have target 0 and all others together.
        assert_eq!(sum(&taken, |it| *it == CountsKey::default()), 5);
        let expected = HISTORY_KEYS_MAX + 5 + 1 + HISTORY_RESTS_MAX + 3;
        assert_eq!(sum(&taken, |_| true), expected as u64);
        assert_eq!(minutes.take_mishaps().0, 5 + HISTORY_RESTS_MAX as u64 + 3);
        assert_eq!(taken.led, [], "the use of five targets is not known");
    }

    #[test]
    fn taking_counts_does_not_reset_the_bound_of_a_minute() {
        let mut minutes = Minutes::default();
        for tenant in 0..HISTORY_KEYS_MAX {
            minutes.at(420).row(key(0, tenant)).admitted += 1;
        }
        assert_eq!(minutes.take(420).rows.len(), HISTORY_KEYS_MAX);
        minutes.at(430).row(key(0, HISTORY_KEYS_MAX)).admitted += 1;
        assert_eq!(minutes.take_mishaps(), (1, 0));
        assert_eq!(minutes.take(480).rows.len(), 1);
        assert_eq!(minutes.by_minute.len(), 0, "the minute is over");
    }

    #[test]
    fn the_oldest_minutes_are_dropped_if_none_are_taken() {
        let mut minutes = Minutes::default();
        let all = HISTORY_MINUTES_MAX as u64 + 2;
        for minute in 0..all {
            minutes.at(minute * 60).row(key(0, 0)).admitted += 1;
        }
        assert_eq!(minutes.take_mishaps(), (0, 2));
        let kept = Vec::from_iter(minutes.take(6000).rows.iter().map(|it| it.1[0].0 / 60));
        assert_eq!(kept, Vec::from_iter(2..all));
    }
}
