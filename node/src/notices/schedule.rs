//! Decides which of a shard's due notices is tried next.
//!
//! Each notice has a backoff of its own, and new ones come before retries, so one that the receiver always refuses delays no
//! other. New notices take turns by tenant, so one tenant's thousands do not delay another's first.
//!
//! The schedule is bounded. While more notices are due than it holds, it forgets those that have failed instead of retrying them,
//! and each scan fills it from where the last one had to stop. So all of them are tried in rotation.

use crate::limits::{NOTICE_BACKOFF_MAX, NOTICE_BACKOFF_MIN};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;
use weir_admission::{NoticeKey, TargetName, TenantName};

/// Names a notice in its shard.
pub(super) type ScheduleKey = (TargetName, NoticeKey);

/// The notices of one shard that are known to be due.
pub(super) struct Schedule {
    capacity: usize,
    tracked: BTreeMap<ScheduleKey, Tracked>,
    /// Those that were never tried: by how many of the same tenant their scan had found before, and then by their numbers.
    fresh: BTreeMap<(usize, u64), ScheduleKey>,
    /// Those that wait for a retry: by its time, and then by their numbers.
    waiting: BTreeMap<(Instant, u64), ScheduleKey>,
    next_number: u64,
    /// If the last scan has found more than there was room for, the first account that it left out.
    resume_at: Option<(TargetName, u128)>,
    scan: Scan,
}

struct Tracked {
    number: u64,
    failures: u32,
    /// The number of the last scan that has found it.
    found_in: u64,
}

/// The scan that is under way.
#[derive(Default)]
struct Scan {
    number: u64,
    new_by_tenant: BTreeMap<Option<TenantName>, usize>,
    first_left_out: Option<(TargetName, u128)>,
}

/// A notice that is to be tried now. It is not given out again unless it is [put off](Schedule::put_off).
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Turn {
    pub(super) key: ScheduleKey,
    pub(super) is_retry: bool,
}

impl Schedule {
    /// A schedule for up to `capacity` notices.
    pub(super) fn new(capacity: usize) -> Schedule {
        Schedule {
            capacity,
            tracked: BTreeMap::new(),
            fresh: BTreeMap::new(),
            waiting: BTreeMap::new(),
            next_number: 0,
            resume_at: None,
            scan: Scan::default(),
        }
    }

    /// Notes that the present scan has found a notice. A scan goes by target, and then by account.
    pub(super) fn found(&mut self, key: ScheduleKey, tenant: Option<&TenantName>) {
        if let Some(tracked) = self.tracked.get_mut(&key) {
            tracked.found_in = self.scan.number;
            return;
        }
        let place = (key.0.clone(), key.1.account);
        if self.resume_at.as_ref().is_some_and(|at| place < *at) {
            return;
        }
        if self.tracked.len() >= self.capacity {
            self.scan.first_left_out.get_or_insert(place);
            return;
        }
        let before = self.scan.new_by_tenant.entry(tenant.cloned()).or_default();
        self.fresh.insert((*before, self.next_number), key.clone());
        *before += 1;
        let tracked = Tracked {
            number: self.next_number,
            failures: 0,
            found_in: self.scan.number,
        };
        self.tracked.insert(key, tracked);
        self.next_number += 1;
    }

    /// Ends a scan, and forgets the notices that it has not found. True if it has passed over some, which need another scan.
    pub(super) fn end_scan(&mut self, now: Instant) -> bool {
        let (number, tracked) = (self.scan.number, &mut self.tracked);
        let left_out = self.scan.first_left_out.take();
        let is_incomplete = left_out.is_some() || self.resume_at.is_some();
        if left_out.is_some() {
            for (_, key) in self.waiting.range(..=(now, u64::MAX)) {
                tracked.remove(key);
            }
        }
        tracked.retain(|_, it| it.found_in == number);
        self.fresh.retain(|_, key| tracked.contains_key(key));
        self.waiting.retain(|_, key| tracked.contains_key(key));
        self.resume_at = left_out;
        self.scan = Scan {
            number: number + 1,
            ..Scan::default()
        };
        is_incomplete
    }

    /// The notice to try at `now`, if any. A retry is given out only if the caller `may_retry`.
    pub(super) fn next(&mut self, now: Instant, may_retry: bool) -> Option<Turn> {
        if let Some((_, key)) = self.fresh.pop_first() {
            let is_retry = false;
            return Some(Turn { key, is_retry });
        }
        self.next_retry_at().filter(|at| may_retry && *at <= now)?;
        let (is_retry, key) = (true, self.waiting.pop_first()?.1);
        Some(Turn { key, is_retry })
    }

    /// When the next retry is due. There is none while other notices wait for room.
    pub(super) fn next_retry_at(&self) -> Option<Instant> {
        let (at, _) = self.waiting.keys().next()?;
        self.resume_at.is_none().then_some(*at)
    }

    /// Has a notice tried again after its backoff, unless a scan finds it gone by then. `jitter` is a random number from 0 to 1.
    pub(super) fn put_off(&mut self, key: ScheduleKey, now: Instant, jitter: f64) {
        if let Some(tracked) = self.tracked.get_mut(&key) {
            let at = now + backoff(tracked.failures, jitter);
            tracked.failures = tracked.failures.saturating_add(1);
            self.waiting.insert((at, tracked.number), key);
        }
    }
}

/// The wait after a failure that follows so many `earlier` ones. Jitter adds up to a quarter, within the longest wait.
fn backoff(earlier: u32, jitter: f64) -> Duration {
    let doubled = NOTICE_BACKOFF_MIN.saturating_mul(2_u32.saturating_pow(earlier));
    let least = doubled.min(NOTICE_BACKOFF_MAX * 4 / 5);
    least + (least / 4).mul_f64(jitter)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(account: u128) -> ScheduleKey {
        let target = TargetName::new("llm").unwrap();
        (target, NoticeKey { account, id: 0 })
    }

    fn scan(schedule: &mut Schedule, now: Instant, due: &[u128]) {
        for account in due {
            let tenant = TenantName::new(&(account / 100).to_string()).unwrap();
            schedule.found(key(*account), Some(&tenant));
        }
        schedule.end_scan(now);
    }

    fn turns(schedule: &mut Schedule, now: Instant) -> Vec<u128> {
        let turns = std::iter::from_fn(|| schedule.next(now, true));
        turns.map(|it| it.key.1.account).collect()
    }

    #[test]
    fn the_backoff_doubles_from_five_seconds_to_ten_minutes() {
        let range = |earlier| [0.0, 1.0].map(|it| backoff(earlier, it).as_millis());
        let expected = [
            [5_000, 6_250],
            [10_000, 12_500],
            [480_000, 600_000],
            [480_000, 600_000],
        ];
        assert_eq!([0, 1, 7, u32::MAX].map(range), expected);
    }

    #[test]
    fn tenants_take_turns_and_a_refused_notice_comes_after_new_ones() {
        let (mut schedule, now) = (Schedule::new(10), Instant::now());
        scan(&mut schedule, now, &[1, 2, 3, 101]);
        assert_eq!(turns(&mut schedule, now), [1, 101, 2, 3]);
        schedule.put_off(key(1), now, 0.0);
        schedule.put_off(key(2), now, 0.0);
        scan(&mut schedule, now, &[1, 3]);
        assert!(turns(&mut schedule, now).is_empty());
        let later = now + NOTICE_BACKOFF_MIN;
        assert_eq!(schedule.next(later, false), None);
        scan(&mut schedule, later, &[1, 3, 4]);
        assert_eq!(turns(&mut schedule, later), [4, 1]);
    }

    #[test]
    fn more_refused_notices_than_there_is_room_for_starve_no_other() {
        let (mut schedule, mut now) = (Schedule::new(4), Instant::now());
        let mut due = Vec::from_iter(0..30);
        let is_refused = |account: &u128| account % 10 != 9;
        for _ in 0..40 {
            scan(&mut schedule, now, &due);
            assert!(schedule.tracked.len() <= 4);
            for account in turns(&mut schedule, now) {
                schedule.put_off(key(account), now, 0.0);
                due.retain(|it| *it != account || is_refused(it));
            }
            now += NOTICE_BACKOFF_MIN;
        }
        assert!(due.iter().all(is_refused), "{due:?}");
    }
}
