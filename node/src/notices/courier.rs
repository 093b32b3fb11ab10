//! Delivers the notices of one shard during one term as its leader.
//!
//! A courier is a single task in which one loop scans, several send, and one records deliveries. They share a [`Schedule`], and
//! none of them is interrupted between looking at it and beginning to wait.

use super::Notices;
use super::message;
use super::metrics::Attempt;
use super::receiver::Receiver;
use super::schedule::{Schedule, ScheduleKey, Turn};
use crate::limits::{
    NOTICE_ANSWER_WITHIN, NOTICE_FAILURE_PAUSE, NOTICE_MARK_RETRY_AFTER, NOTICE_REQUESTS_MAX,
    NOTICE_RESCAN_EVERY, NOTICE_RETRIES_MAX, NOTICE_SCAN_ACCOUNTS, NOTICE_SCAN_PAUSE_MIN,
    NOTICE_SCAN_PAUSE_PER_STEP, NOTICES_TRACKED_MAX, WEBHOOK_MISSING_WARNING_EVERY,
};
use crate::shards::Shards;
use futures::future::join_all;
use std::collections::BTreeSet;
use std::sync::{Mutex, MutexGuard, PoisonError};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout, timeout_at};
use weir_admission::limits::NOTICES_PER_OPERATION_MAX;
use weir_admission::{Delivered, Operation, State, WallTime};
use weir_raft::Group;

pub(super) struct Courier<'a> {
    notices: &'a Notices,
    shards: &'a Shards,
    group: &'a Group,
    schedule: Mutex<Schedule>,
    /// Notified when the schedule may have something new for the senders.
    scheduled: Notify,
    /// The notices that the receiver has accepted, and that the log does not know of yet.
    unrecorded: Mutex<BTreeSet<ScheduleKey>>,
    /// Notified when `unrecorded` grows.
    accepted: Notify,
}

impl<'a> Courier<'a> {
    pub(super) fn new(notices: &'a Notices, shards: &'a Shards, group: &'a Group) -> Courier<'a> {
        Courier {
            notices,
            shards,
            group,
            schedule: Mutex::new(Schedule::new(NOTICES_TRACKED_MAX)),
            scheduled: Notify::new(),
            unrecorded: Mutex::default(),
            accepted: Notify::new(),
        }
    }

    /// Never returns. `grown` is notified when this node has applied an entry of its own.
    pub(super) async fn run(&self, grown: &Notify) {
        let Some(receiver) = &self.notices.receiver else {
            return self.keep_scanning(grown).await;
        };
        let mut senders = Vec::new();
        for number in 0..NOTICE_REQUESTS_MAX {
            senders.push(self.keep_sending(receiver, number < NOTICE_RETRIES_MAX));
        }
        tokio::join!(
            self.keep_scanning(grown),
            join_all(senders),
            self.keep_recording()
        );
    }

    async fn keep_scanning(&self, grown: &Notify) {
        // Until then, the replica may lack notices and deliveries of earlier terms.
        while !self.group.leads_up_to_date() {
            sleep(NOTICE_SCAN_PAUSE_MIN).await;
        }
        let mut gauge = self.notices.metrics.due_in_shard();
        let mut warn_after = Instant::now();
        loop {
            let (due, steps) = self.scan().await;
            gauge.set(due);
            if due > 0 && !self.notices.has_webhook() && warn_after <= Instant::now() {
                warn_after = Instant::now() + WEBHOOK_MISSING_WARNING_EVERY;
                tracing::warn!(
                    shard = ?self.group.shard(),
                    due,
                    "notices wait, because this node leads their shard and has no [webhook]; put that section into the \
                     configuration of every node, and restart them"
                );
            }
            let is_incomplete = lock(&self.schedule).end_scan(Instant::now());
            self.scheduled.notify_waiters();
            let pause = NOTICE_SCAN_PAUSE_PER_STEP.saturating_mul(steps);
            sleep(pause.max(NOTICE_SCAN_PAUSE_MIN)).await;
            if due == 0 {
                grown.notified().await;
            } else if !is_incomplete {
                let _ = timeout(NOTICE_RESCAN_EVERY, grown.notified()).await;
            }
        }
    }

    /// Shows all due notices to the schedule. Returns their number, and that of the full steps that it took.
    async fn scan(&self) -> (usize, u32) {
        let list = |state: &State| Vec::from_iter(state.targets_with_notices().cloned());
        let (mut due, mut steps) = (0, 0_u32);
        for target in self.group.peek(list) {
            let mut next = Some(0);
            while let Some(from) = next {
                let (part, now) = ((from, NOTICE_SCAN_ACCOUNTS), self.group.now());
                let Some(page) = self.group.peek(|it| it.notices(&target, part, now)) else {
                    break;
                };
                next = page.next;
                due += page.items.len();
                steps = steps.saturating_add(u32::from(next.is_some()));
                if self.notices.has_webhook() {
                    let mut schedule = lock(&self.schedule);
                    for notice in &page.items {
                        schedule.found((target.clone(), notice.key), notice.tenant.as_ref());
                    }
                }
                tokio::task::yield_now().await;
            }
        }
        (due, steps)
    }

    async fn keep_sending(&self, receiver: &Receiver, may_retry: bool) {
        loop {
            let Turn { key, is_retry } = self.next_turn(may_retry).await;
            // The semaphores are never closed.
            let _retry = if is_retry {
                self.notices.retries.acquire().await.ok()
            } else {
                None
            };
            let _request = self.notices.requests.acquire().await.ok();
            match self.send(receiver, &key).await {
                Some(Attempt::Delivered) => {
                    lock(&self.unrecorded).insert(key);
                    self.accepted.notify_one();
                }
                Some(Attempt::Refused | Attempt::Failed | Attempt::Timeout) => {
                    self.put_off(key);
                    sleep(NOTICE_FAILURE_PAUSE).await;
                }
                None => self.put_off(key),
            }
        }
    }

    async fn next_turn(&self, may_retry: bool) -> Turn {
        loop {
            let (turn, retry_at) = {
                let mut schedule = lock(&self.schedule);
                let turn = schedule.next(Instant::now(), may_retry);
                (turn, schedule.next_retry_at().filter(|_| may_retry))
            };
            match (turn, retry_at) {
                (Some(turn), _) => return turn,
                (None, Some(at)) => {
                    let _ = timeout_at(at, self.scheduled.notified()).await;
                }
                (None, None) => self.scheduled.notified().await,
            }
        }
    }

    /// Sends a notice with its present figures; `None` if it has ceased to be due.
    async fn send(&self, receiver: &Receiver, (target, key): &ScheduleKey) -> Option<Attempt> {
        let (now, clock) = (self.group.now(), (self.shards.groups().host().wall)());
        let (notice, wall) = self.group.peek(|state| {
            let page = state.notices(target, (key.account, 1), now)?;
            let notice = page.items.into_iter().find(|it| it.key == *key)?;
            Some((notice, state.wall_time(now.max(state.now()))))
        })?;
        // A shard without windows that reset has no calendar, or an old one.
        let wall = wall.filter(|_| notice.resets_in.is_some());
        let wall = wall.unwrap_or(WallTime::try_from(clock.as_micros()).unwrap_or(0));
        let id = message::id(&self.shards.groups().cluster_id(), target, *key);
        let body = message::body(target, &notice, wall);
        let posted = receiver.post(id.clone(), clock.as_secs(), body);
        let (attempt, cause) = match timeout(NOTICE_ANSWER_WITHIN, posted).await {
            Ok(Ok(200..=299)) => (Attempt::Delivered, None),
            Ok(Ok(status @ 300..=399)) => {
                let remedy =
                    "redirects are not followed, so put the final address into webhook.url";
                (Attempt::Refused, Some(format!("status {status}; {remedy}")))
            }
            Ok(Ok(status)) => (Attempt::Refused, Some(format!("status {status}"))),
            Ok(Err(error)) => (Attempt::Failed, Some(error)),
            Err(_) => {
                let cause = format!("no answer within {NOTICE_ANSWER_WITHIN:?}");
                (Attempt::Timeout, Some(cause))
            }
        };
        self.notices.metrics.count(attempt);
        if let Some(cause) = cause {
            tracing::warn!(
                target_name = %target,
                %id,
                %cause,
                "the webhook has not accepted a notice, which will be sent again"
            );
        }
        Some(attempt)
    }

    /// Records deliveries in the log. Those that come while one entry commits share the next.
    async fn keep_recording(&self) {
        loop {
            let Some(delivered) = self.next_record() else {
                self.accepted.notified().await;
                continue;
            };
            let operations = vec![Operation::from(delivered.clone())];
            let recorded = self.shards.submit(self.group.shard(), operations, None);
            if recorded.await.is_err() {
                sleep(NOTICE_MARK_RETRY_AFTER).await;
                continue;
            }
            for notice in delivered.notices {
                let key = (delivered.target.clone(), notice);
                lock(&self.unrecorded).remove(&key);
                // The next scan drops it, unless a change of the policy has made it due again.
                self.put_off(key);
            }
        }
    }

    /// As many unrecorded deliveries of one target as an operation takes.
    fn next_record(&self) -> Option<Delivered> {
        let unrecorded = lock(&self.unrecorded);
        let target = unrecorded.first()?.0.clone();
        let of_target = unrecorded.iter().take_while(|it| it.0 == target);
        let notices = of_target.take(NOTICES_PER_OPERATION_MAX).map(|it| it.1);
        let notices = notices.collect();
        Some(Delivered { target, notices })
    }

    fn put_off(&self, key: ScheduleKey) {
        let jitter = self.shards.groups().host().random.draw::<f64>();
        lock(&self.schedule).put_off(key, Instant::now(), jitter);
        self.scheduled.notify_waiters();
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
