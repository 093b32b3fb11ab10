//! Wakes waiting calls when their turn is near.
//!
//! While calls wait here, this node asks the rules every few milliseconds whose turn is near
//! ([`weir_raft::Group::near`]), and notifies their sessions. Wakes are only hints: a call that gets none asks again
//! when its deferral ends. Calls that can be woken get longer deferrals, so the rules must learn when one no longer can
//! be (its session ended, or there is no room for it here). Otherwise a dead caller would block its queue.
//!
//! A session registers its calls as `waiters`, and passes their wakes on to its client. The wakes of long polls end on this
//! node, at its `sleepers`.

mod sleepers;
#[cfg(test)]
mod tests;
mod waiters;

pub use self::waiters::Waiters;

pub(crate) use self::sleepers::{Sleeper, Sleepers};

use crate::access::Share;
use crate::limits::{
    UNREACHABLE_BATCH_MAX, UNREACHABLE_RETRY, WAITER_AGE_MAX, WAKE_INTERVAL, WAKE_NEAR_MAX,
    WAKE_QUEUES_MAX, WAKE_SPREAD, WAKES_MAX,
};
use crate::shards::Shards;
use crate::shards::batch::SubmitError;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::Instant;
use weir_admission::{
    Admit, AdmitOutcome, AskName, CancelOutcome, Operation, Outcome, Rejected, ShardId, TargetName,
    TenantName, WorkerOperation, WorkerOutcome,
};

/// The queue of one target.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct TargetQueue {
    /// The target's shard.
    pub shard: ShardId,
    /// The target.
    pub target: TargetName,
}

/// A place in a queue.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct TicketRef {
    /// The queue.
    pub queue: TargetQueue,
    /// Number of the ticket.
    pub ticket: u64,
}

/// Identifies an admission, independent of caller and attempt.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct AdmissionKey {
    target: TargetName,
    tenant: TenantName,
    admission_id: Box<[u8]>,
}

impl AdmissionKey {
    fn of(ask: &AskName) -> AdmissionKey {
        AdmissionKey {
            target: ask.target.clone(),
            tenant: ask.tenant.clone(),
            admission_id: ask.admission_id.clone(),
        }
    }
}

/// The name of an ask.
pub(crate) fn ask_name(admit: &Admit) -> AskName {
    AskName {
        target: admit.target.clone(),
        tenant: admit.tenant.clone(),
        principal: admit.principal.clone(),
        admission_id: admit.admission_id.clone(),
        attempt: admit.attempt,
        ask: admit.ask,
    }
}

/// True if `ask` came before the one that waits, in the same attempt. Threads act on their outcomes in any order.
fn is_overtaken(waits: &AskName, ask: &AskName) -> bool {
    waits.attempt == ask.attempt && waits.ask > ask.ask
}

/// True if this outcome of an ask or cancel ends the wait of an earlier ask for the same admission: its place was
/// granted, dropped or taken over.
fn ends_wait(waits: &AskName, ask: &AskName, outcome: &Outcome) -> bool {
    match outcome {
        Outcome::Worker(WorkerOutcome::Admit(_)) if is_overtaken(waits, ask) => false,
        // Repeating the same ask changes nothing.
        Outcome::Worker(WorkerOutcome::Admit(AdmitOutcome::Deferred(_))) => {
            (waits.attempt, waits.ask) != (ask.attempt, ask.ask)
        }
        Outcome::Worker(WorkerOutcome::Admit(AdmitOutcome::Admitted(_)))
        | Outcome::Worker(WorkerOutcome::Admit(AdmitOutcome::Rejected(
            Rejected::NeverFits { .. }
            | Rejected::Deadline { .. }
            | Rejected::QueueFull { .. }
            | Rejected::QueueMax { .. }
            | Rejected::Shed
            | Rejected::AccountsFull { .. }
            | Rejected::ModelsFull { .. },
        )))
        | Outcome::Worker(WorkerOutcome::Cancel(CancelOutcome::PlaceDropped)) => true,
        // The grant may be that of an earlier attempt.
        Outcome::Worker(WorkerOutcome::Cancel(CancelOutcome::GrantRefunded)) => {
            waits.attempt == ask.attempt
        }
        Outcome::Worker(WorkerOutcome::Admit(AdmitOutcome::Rejected(
            Rejected::IdConflict | Rejected::Stale,
        )))
        | Outcome::Worker(WorkerOutcome::Cancel(CancelOutcome::Nothing | CancelOutcome::Stale))
        | Outcome::Worker(WorkerOutcome::Release(_) | WorkerOutcome::Extend(_))
        | Outcome::Worker(WorkerOutcome::Report(_) | WorkerOutcome::Unwoken)
        | Outcome::Admin(_)
        | Outcome::System(_)
        | Outcome::Refused(_) => false,
    }
}

/// Notifies a session.
pub trait Waker: Send + Sync {
    /// Tells the caller of this attempt to ask again, at a random time within `spread`. Must not block.
    fn wake(&self, attempt: u64, spread: Duration);
}

/// The waiting calls of one node. Cheap to clone.
#[derive(Clone, Default)]
pub struct Wakes {
    registry: Arc<Mutex<Registry>>,
    /// Notified when a call starts waiting.
    waiting: Arc<Notify>,
    /// Notified when waiters become unreachable.
    unreachable_added: Arc<Notify>,
}

#[derive(Default)]
struct Registry {
    waiters: BTreeMap<TicketRef, Waiter>,
    /// The place of each admission: it has at most one.
    places: BTreeMap<AdmissionKey, TicketRef>,
    /// Number of waiters that were woken and have not asked since.
    woken: usize,
    /// Asks whose callers can no longer be woken, at most [`WAKES_MAX`].
    unreachable: VecDeque<(ShardId, Box<AskName>)>,
    sessions: BTreeMap<u64, Session>,
    next_session: u64,
}

struct Waiter {
    session: u64,
    /// The waiting ask.
    unwake: Box<AskName>,
    since: Instant,
    /// How long after its deferral the call may be woken.
    delay: Duration,
    /// True if the call was woken. It stays registered until it asks again, in case its session ends before that.
    woken: bool,
    _share: Share,
}

struct Session {
    waker: Arc<dyn Waker>,
    /// The session's waiters by attempt: one place each, unless a client reused an attempt number for several calls.
    waiting: BTreeMap<u64, BTreeSet<TicketRef>>,
}

impl Registry {
    /// Removes a waiter. Returns whom to wake, unless it was woken already.
    fn take(&mut self, place: &TicketRef) -> Option<(Arc<dyn Waker>, u64)> {
        let waiter = self.remove(place)?;
        let attempt = waiter.unwake.attempt;
        let session = self.sessions.get_mut(&waiter.session)?;
        if let Some(places) = session.waiting.get_mut(&attempt) {
            places.remove(place);
            if places.is_empty() {
                session.waiting.remove(&attempt);
            }
        }
        (!waiter.woken).then(|| (session.waker.clone(), attempt))
    }

    fn remove(&mut self, place: &TicketRef) -> Option<Waiter> {
        let waiter = self.waiters.remove(place)?;
        self.places.remove(&AdmissionKey::of(&waiter.unwake));
        self.woken -= usize::from(waiter.woken);
        Some(waiter)
    }

    /// Marks a waiter as woken and returns whom to wake. `None` if it was woken before or has only just been deferred.
    fn mark_woken(&mut self, place: &TicketRef, now: Instant) -> Option<(Arc<dyn Waker>, u64)> {
        let waiter = self.waiters.get_mut(place)?;
        if waiter.woken || now.duration_since(waiter.since) < waiter.delay {
            return None;
        }
        let session = self.sessions.get(&waiter.session)?;
        waiter.woken = true;
        self.woken += 1;
        Some((session.waker.clone(), waiter.unwake.attempt))
    }

    /// Records a waiter that can no longer be woken. If there is no room, it merely blocks its queue for longer.
    fn add_unreachable(&mut self, shard: ShardId, unwake: Box<AskName>) {
        if self.unreachable.len() < WAKES_MAX {
            self.unreachable.push_back((shard, unwake));
        }
    }

    /// The next queue with waiters after the given one, in order.
    fn next_queue(&self, after: Option<&TargetQueue>) -> Option<&TargetQueue> {
        use std::ops::Bound::{Excluded, Unbounded};
        let last = after.map(|queue| TicketRef {
            queue: queue.clone(),
            ticket: u64::MAX,
        });
        let from = last.as_ref().map_or(Unbounded, Excluded);
        let next = self.waiters.range((from, Unbounded)).next();
        next.map(|(place, _)| &place.queue)
    }
}

impl Wakes {
    fn registry(&self) -> MutexGuard<'_, Registry> {
        // A poisoned registry is still consistent: no code that can panic runs under the lock.
        self.registry.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Wakes the callers of these tickets, whose turn is near, once. Calls that were deferred only a moment ago are
    /// skipped for now.
    pub fn due(&self, queue: &TargetQueue, tickets: &[u64]) {
        let now = Instant::now();
        let mut woken = Vec::new();
        {
            let mut registry = self.registry();
            for ticket in tickets {
                let place = TicketRef {
                    queue: queue.clone(),
                    ticket: *ticket,
                };
                woken.extend(registry.mark_woken(&place, now));
            }
        }
        for (waker, attempt) in woken {
            waker.wake(attempt, Duration::ZERO);
        }
    }

    /// True if any calls wait here, including those already woken.
    pub fn has_waiters(&self) -> bool {
        !self.registry().waiters.is_empty()
    }

    /// Handles the outcome of an ask or cancel: removes a waiter for the same admission, possibly of another session,
    /// if its wait has ended.
    pub fn decided(&self, ask: &AskName, outcome: &Outcome) {
        let mut registry = self.registry();
        let Some(place) = registry.places.get(&AdmissionKey::of(ask)).cloned() else {
            return;
        };
        let waiter = registry.waiters.get(&place);
        if waiter.is_some_and(|waiter| ends_wait(&waiter.unwake, ask, outcome)) {
            registry.take(&place);
        }
    }

    /// At most `most` queues with waiters, starting after `after` and wrapping around.
    fn queues(&self, after: Option<TargetQueue>, most: usize) -> Vec<TargetQueue> {
        let registry = self.registry();
        let mut queues: Vec<TargetQueue> = Vec::new();
        let mut from = after.as_ref();
        let mut turned = false;
        while queues.len() < most {
            match registry.next_queue(from) {
                Some(next) if queues.first() == Some(next) => break,
                Some(next) => {
                    queues.push(next.clone());
                    from = Some(next);
                }
                None if turned => break,
                None => (from, turned) = (None, true),
            }
        }
        queues
    }

    /// Wakes callers whose turn is near, as long as the node runs.
    pub async fn watch(self, shards: Shards) {
        let mut last = None;
        loop {
            if self.waiting() == 0 {
                self.waiting.notified().await;
            }
            tokio::time::sleep(WAKE_INTERVAL).await;
            for queue in self.queues(last.take(), WAKE_QUEUES_MAX) {
                let group = shards.groups().group(queue.shard);
                if let Some(near) = group.and_then(|group| group.near(&queue.target, WAKE_NEAR_MAX))
                {
                    self.due(&queue, &near);
                }
                last = Some(queue);
            }
        }
    }

    /// Forgets waiters whose callers did not ask again when their deferral ended, as long as the node runs. Otherwise they
    /// would take up room, and keep their session's connection busy, until the session ends.
    pub async fn forget_old(self) {
        loop {
            tokio::time::sleep(WAITER_AGE_MAX).await;
            let now = Instant::now();
            let mut registry = self.registry();
            let waiters = registry.waiters.iter();
            let old = waiters.filter(|(_, waiter)| now - waiter.since >= WAITER_AGE_MAX);
            let old: Vec<TicketRef> = old.map(|(place, _)| place.clone()).collect();
            for place in old {
                registry.take(&place);
            }
        }
    }

    /// Reports unreachable waiters to the rules, as long as the node runs.
    pub async fn report_unreachable(self, shards: Shards) {
        loop {
            self.unreachable_added.notified().await;
            while let Some((shard, operations)) = self.next_unreachable() {
                // After a change of leader this fails. The new leader learns of live callers when they ask.
                let Err(refused) = shards.enqueue(shard, operations, None) else {
                    continue;
                };
                if matches!(refused.error, SubmitError::Overloaded { .. }) {
                    self.retry_unreachable(shard, refused.operations);
                    tokio::time::sleep(UNREACHABLE_RETRY).await;
                }
            }
        }
    }

    /// Reports the caller of an ask as unreachable. If it does not wait, this changes nothing.
    pub fn unreachable(&self, shard: ShardId, ask: Box<AskName>) {
        self.registry().add_unreachable(shard, ask);
        self.unreachable_added.notify_one();
    }

    /// The next unreachable waiters, all of one shard.
    fn next_unreachable(&self) -> Option<(ShardId, Vec<Operation>)> {
        let mut registry = self.registry();
        let shard = registry.unreachable.front()?.0;
        let mut operations = Vec::new();
        while operations.len() < UNREACHABLE_BATCH_MAX
            && let Some((_, unwake)) = registry.unreachable.pop_front_if(|(of, _)| *of == shard)
        {
            operations.push(Operation::Worker(WorkerOperation::Unwake(unwake)));
        }
        Some((shard, operations))
    }

    fn retry_unreachable(&self, shard: ShardId, operations: Vec<Operation>) {
        let mut registry = self.registry();
        for operation in operations {
            if let Operation::Worker(WorkerOperation::Unwake(unwake)) = operation {
                registry.add_unreachable(shard, unwake);
            }
        }
    }

    /// Called when this node stops leading a shard: tells its waiters to ask the new leader.
    pub fn moved(&self, shard: ShardId) {
        let woken: Vec<_> = {
            let mut registry = self.registry();
            let waiting = registry.waiters.keys();
            let places: Vec<TicketRef> = waiting
                .filter(|place| place.queue.shard == shard)
                .cloned()
                .collect();
            places
                .iter()
                .filter_map(|place| registry.take(place))
                .collect()
        };
        for (waker, attempt) in woken {
            waker.wake(attempt, WAKE_SPREAD);
        }
    }

    /// Registers a session. Dropping the result removes it and its waiters.
    pub fn session(&self, waker: Arc<dyn Waker>) -> Waiters {
        let mut registry = self.registry();
        let id = registry.next_session;
        registry.next_session += 1;
        registry.sessions.insert(
            id,
            Session {
                waker,
                waiting: BTreeMap::new(),
            },
        );
        drop(registry);
        Waiters {
            wakes: self.clone(),
            session: id,
            is_shared: false,
        }
    }

    /// Like [`Wakes::session`], for many callers, whose asks for one attempt may come in any order.
    pub(crate) fn shared_session(&self, waker: Arc<dyn Waker>) -> Waiters {
        let mut waiters = self.session(waker);
        waiters.is_shared = true;
        waiters
    }

    /// Number of waiters in all sessions that were not woken yet.
    pub fn waiting(&self) -> usize {
        let registry = self.registry();
        registry.waiters.len() - registry.woken
    }

    /// Calls [`Wakes::moved`] whenever this node stops leading a shard, until the groups end.
    pub async fn follow(self, shards: Shards) {
        let own = shards.identity().node;
        let each = shards.groups().all().map(|group| {
            let (wakes, shard) = (self.clone(), group.shard());
            let mut leadership = group.leadership();
            async move {
                let mut leads = false;
                loop {
                    let leader = leadership.borrow_and_update().leader;
                    if std::mem::replace(&mut leads, leader == Some(own)) && !leads {
                        wakes.moved(shard);
                    }
                    if leadership.changed().await.is_err() {
                        return;
                    }
                }
            }
        });
        futures::future::join_all(each).await;
    }
}

impl fmt::Debug for Wakes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Wakes")
            .field("waiting", &self.waiting())
            .finish()
    }
}
