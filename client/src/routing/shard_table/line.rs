//! The table's part in each shard's [window](crate::routing::window): it tells calls when it is their turn to ask.

use super::{ShardKey, ShardRecord, ShardTable};
use crate::lock::lock;
use crate::outage::liveness::Check;
use crate::routing::window::{Rank, Standing};
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::Instant;

impl ShardTable {
    /// Changes a record, and acts on what follows from that.
    pub(crate) fn update<T>(
        &self,
        key: ShardKey,
        now: Instant,
        change: impl FnOnce(&mut ShardRecord) -> T,
    ) -> T {
        self.with(key, |record| {
            let result = change(record);
            self.advance(record, now);
            result
        })
    }

    /// Lets the calls ask whose turn it is, and sets the timer if the record needs it sooner than it was set.
    pub(super) fn advance(&self, record: &mut ShardRecord, now: Instant) {
        while let Some(waiter) = record.window.admit(|| self.rng.jitter(), now) {
            // A call that has gone frees its slot by itself.
            let _gone = waiter.send(());
        }
        let due_at = record.due_at(now);
        if due_at.is_some_and(|at| record.timer_at.is_none_or(|timer_at| at < timer_at)) {
            record.timer_at = due_at;
            self.timer_moved.notify_one();
        }
    }

    /// Does what has become due by the clock. Returns the liveness checks to make, and when to call this again.
    pub(crate) fn tick(&self, now: Instant) -> (Vec<Check>, Option<Instant>) {
        let (mut checks, mut timers) = (Vec::new(), Vec::new());
        for record in lock(&self.shards).iter_mut().flatten() {
            checks.extend(self.due_check(record, now));
            // The caller sets the timer anyway, and needs no notification.
            record.timer_at = Some(now);
            self.advance(record, now);
            record.timer_at = record.due_at(now);
            timers.extend(record.timer_at);
        }
        (checks, timers.into_iter().min())
    }

    /// Puts a call in line. The channel tells it when it may ask, and is closed instead if an outage begins.
    pub(crate) fn join_line(
        &self,
        key: ShardKey,
        standing: Standing,
        since: Instant,
    ) -> (Rank, oneshot::Receiver<()>) {
        let (waiter, turn) = oneshot::channel();
        let rank = self.update(key, Instant::now(), |record| {
            let rank = record.window.join(standing, since, waiter);
            if record.breaker.is_out() {
                record.window.dismiss();
            }
            rank
        });
        (rank, turn)
    }

    /// Records that the shard has no leader, or that no node answers for it. No call asks before `next_at`.
    pub(crate) fn search(&self, key: ShardKey, next_at: Instant, now: Instant) {
        self.update(key, now, |record| record.window.search(next_at));
    }

    /// Records that the shard is slow and not gone.
    pub(crate) fn slowed(&self, key: ShardKey, now: Instant) {
        self.update(key, now, |record| record.slowed(now));
    }

    /// Records a refusal for overload, with the pause that it names. Returns the end of the shard's pause, if that has moved.
    pub(crate) fn refused(
        &self,
        key: ShardKey,
        standing: Standing,
        named: Option<Duration>,
        now: Instant,
    ) -> Option<Instant> {
        let jitter = self.rng.jitter();
        self.update(key, now, |record| {
            record.window.refused(standing, named, jitter, now)
        })
    }
}
