//! The table's part in each shard's [window](crate::routing::window): it tells calls when it is their turn to ask.

use super::{ShardKey, ShardRecord, ShardTable};
use crate::lock::lock;
use crate::outage::liveness::Check;
use crate::routing::window::{Rank, Standing};
use std::time::Duration;
use tokio::sync::futures::Notified;
use tokio::sync::oneshot;
use tokio::time::Instant;

impl ShardTable {
    /// Changes a record, and acts on what follows from that.
    pub(super) fn update<T>(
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
        for (key, record) in lock(&self.shards).iter_mut() {
            checks.extend(self.due_check(*key, record, now));
            // The caller sets the timer anyway, and needs no notification.
            record.timer_at = Some(now);
            self.advance(record, now);
            record.timer_at = record.due_at(now);
            timers.extend(record.timer_at);
        }
        (checks, timers.into_iter().min())
    }

    /// Resolves when [`ShardTable::tick`] has to be called sooner than it said.
    pub(crate) fn timer_moved(&self) -> Notified<'_> {
        self.timer_moved.notified()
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

    /// Takes a call out of the line, or frees its slot.
    pub(crate) fn leave_line(&self, key: ShardKey, rank: Rank) {
        self.update(key, Instant::now(), |record| record.window.leave(rank));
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

    /// Lets no new call ask before `until`, and holds back others of this `standing` too.
    pub(crate) fn pause_asks(
        &self,
        key: ShardKey,
        standing: Standing,
        until: Instant,
        now: Instant,
    ) {
        self.update(key, now, |record| record.window.pause(standing, until, now));
    }

    /// The rest of the shard's pause for overload for such a call, or zero.
    pub(crate) fn paused_for(&self, key: ShardKey, standing: Standing, now: Instant) -> Duration {
        let until = self.with(key, |record| record.window.pauses().end_for(standing, now));
        until.map_or(Duration::ZERO, |until| until - now)
    }

    /// How often the shard's window was narrowed; `None` while it is open.
    pub(crate) fn narrowings(&self, key: ShardKey) -> Option<u64> {
        self.with(key, |record| record.window.narrowings())
    }

    /// The calls that wait in line, over all shards.
    pub(crate) fn waiting(&self) -> u64 {
        self.sum(|record| record.window.waiting() as u64)
    }
}
