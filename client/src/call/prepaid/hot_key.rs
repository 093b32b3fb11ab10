//! The cache of one key with its clock, and the calls that run on it.

use super::usage::{Profiles, UsageReader};
use crate::client::Owner;
use crate::clock::Stopwatch;
use crate::limits::PREPAID_WARNED_TARGETS_MAX;
use crate::lock::lock;
use crate::prepaid::{
    AskId, Biller, CallBill, Costs, End, GrantCache, Permit, PrepaidKey, Refusal,
};
use crate::{Call, Guard, Outcome};
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use tokio::sync::{Notify, oneshot};
use tokio::time::Instant;
use weir_admission::{Micros, TargetName};
use weir_proto::v1::ReleaseRequest;

/// The channel on which a waiting call gets its permit. Dropping it tells the call to ask singly.
pub(super) type Waiter = oneshot::Sender<Permit>;

/// Shared by the table, the key's task and its running calls.
pub(crate) struct HotKey {
    pub(crate) owner: Arc<Owner>,
    pub(super) target: TargetName,
    key: Arc<PrepaidKey>,
    clock: Stopwatch,
    cache: Mutex<GrantCache<Waiter>>,
    pub(super) wake_task: Notify,
    /// The task drops these when it has done all that is due.
    pub(super) flushes: Mutex<Vec<oneshot::Sender<()>>>,
    profiles: Arc<Profiles>,
    /// The usage reader of the newest grant. A node, too, reads a response by the policy that it has at that time.
    reader: Mutex<Arc<UsageReader>>,
    was_detached: AtomicBool,
}

impl HotKey {
    /// With a cache whose time begins now, for a key that has become hot by a call with the costs `first`.
    pub(super) fn new(
        owner: Arc<Owner>,
        profiles: Arc<Profiles>,
        target: TargetName,
        key: &Arc<PrepaidKey>,
        first: &Costs,
    ) -> Arc<HotKey> {
        Arc::new(HotKey {
            owner,
            target,
            key: key.clone(),
            clock: Stopwatch::start(),
            cache: Mutex::new(GrantCache::new(key.clone(), first, 0, 0)),
            wake_task: Notify::new(),
            flushes: Mutex::default(),
            profiles,
            reader: Mutex::default(),
            was_detached: AtomicBool::new(false),
        })
    }

    /// Works on the cache. The clock is read under its lock, so that no call starts after a step has told the last start.
    #[inline]
    pub(super) fn with<T>(&self, work: impl FnOnce(&mut GrantCache<Waiter>, Micros) -> T) -> T {
        self.with_clock(|cache, clock| work(cache, clock.elapsed_us()))
    }

    #[inline]
    fn with_clock<T>(&self, work: impl FnOnce(&mut GrantCache<Waiter>, &Stopwatch) -> T) -> T {
        let mut cache = lock(&self.cache);
        let result = work(&mut cache, &self.clock);
        let wants_poll = cache.wants_poll();
        drop(cache);
        if wants_poll {
            self.wake_task.notify_one();
        }
        result
    }

    #[inline]
    pub(super) fn guard(
        self: Arc<Self>,
        permit: Permit,
        call: &Call,
        deadline_at: Option<Instant>,
    ) -> Guard {
        let (owner, target) = (self.owner.clone(), self.target.clone());
        owner.shared.prepaid_calls.fetch_add(1, Ordering::Relaxed);
        let call = PrepaidCall {
            key: self,
            permit: Some(permit),
            call: call.clone(),
            deadline_at,
            charged: OnceLock::new(),
        };
        Guard::prepaid(owner, target, call)
    }

    /// Returns a step that has to be sent at once, and the call's bill.
    #[inline]
    fn end(&self, permit: Permit, end: End) -> (Option<ReleaseRequest>, Option<CallBill>) {
        self.with_clock(|cache, clock| cache.end_with_bill(permit, end, || clock.elapsed_us()))
    }

    pub(super) fn give_back(&self, permit: Permit) {
        let _never_urgent = self.end(permit, Outcome::NotSent.into());
    }

    /// Puts the guard that an ask has got into the cache.
    ///
    /// Returns the guard if its grant is an ordinary one, nobody wants it any more, or the usage of its calls could not be read.
    pub(super) fn refill(&self, ask: AskId, mut guard: Guard) -> Option<Guard> {
        if let Some(rules) = guard.usage_rules() {
            let Some(reader) = self.profiles.reader(rules) else {
                // Empty ones were in another answer of the frame, and the next grant will bring them.
                if !rules.tables.is_empty() {
                    self.with(|cache, now| cache.refused(ask, Refusal::Ordinary, now));
                    self.warn_once("the tables about usage in the provider's profile are too long, or too new for this client");
                }
                return Some(guard);
            };
            *lock(&self.reader) = Arc::new(reader);
        }
        let biller = guard.usage_rules().and_then(Biller::of);
        let is_taken = self.with(|cache, now| {
            let granted = guard.as_granted(biller);
            granted.is_some_and(|granted| cache.granted(ask, granted, now).is_ok())
        });
        if !is_taken {
            return Some(guard);
        }
        guard.hand_over();
        let shared = &self.owner.shared;
        shared.prepaid_grants.fetch_add(1, Ordering::Relaxed);
        None
    }

    /// Says why a target's calls are not prepaid. They get no error, so only the log can tell that the option has no effect.
    pub(super) fn warn_once(&self, why: &str) {
        let mut warned = lock(&self.owner.shared.not_prepaid);
        if warned.len() < PREPAID_WARNED_TARGETS_MAX && warned.insert(self.target.clone()) {
            drop(warned);
            tracing::warn!(
                target_name = %self.target,
                "the cluster does not prepay these frequent calls, so they ask singly: {why}"
            );
        }
    }

    /// The result resolves when the task has done its part.
    pub(super) fn flush(&self) -> oneshot::Receiver<()> {
        let (sender, flushed) = oneshot::channel();
        self.with(GrantCache::flush);
        lock(&self.flushes).push(sender);
        self.wake_task.notify_one();
        flushed
    }

    /// The cluster has read a refusal in a response.
    pub(crate) fn throttled(&self) {
        self.with(GrantCache::throttled);
    }

    /// A caller wanted to detach a call. Warns once.
    pub(crate) fn cannot_detach(&self) {
        if !self.was_detached.swap(true, Ordering::Relaxed) {
            tracing::warn!(
                target_name = %self.target,
                "a prepaid call cannot be detached, so it has ended at its estimate; give such calls an id"
            );
        }
    }
}

/// A call that runs on a prepaid grant. Dropping it ends the call at its estimate.
pub(crate) struct PrepaidCall {
    key: Arc<HotKey>,
    /// The call's permit; `None` once the call has ended.
    permit: Option<Permit>,
    pub(crate) call: Call,
    pub(crate) deadline_at: Option<Instant>,
    charged: OnceLock<BTreeMap<String, u64>>,
}

impl PrepaidCall {
    pub(crate) fn hot_key(&self) -> &Arc<HotKey> {
        &self.key
    }

    pub(crate) fn key(&self) -> &PrepaidKey {
        &self.key.key
    }

    pub(crate) fn would_hold(&self) -> Option<&str> {
        self.permit.as_ref()?.would_hold()
    }

    pub(crate) fn charged(&self) -> &BTreeMap<String, u64> {
        let charged = |permit| lock(&self.key.cache).charged(permit);
        self.charged
            .get_or_init(|| self.permit.as_ref().map(charged).unwrap_or_default())
    }

    pub(crate) fn is_current(&self) -> bool {
        let check = |permit| self.key.with(|cache, now| cache.check(permit, now));
        self.permit.as_ref().is_some_and(check)
    }

    /// Returns a step that has to be sent at once, and the call's bill.
    #[inline]
    pub(crate) fn end(&mut self, mut end: End) -> (Option<ReleaseRequest>, Option<CallBill>) {
        let Some(permit) = self.permit.take() else {
            return (None, None);
        };
        if end.response.is_some() {
            let reader = lock(&self.key.reader).clone();
            reader.complete(&self.key.key, &permit, &mut end);
        }
        self.key.end(permit, end)
    }

    /// Gives the call's units back.
    pub(crate) fn not_sent(&mut self) {
        if let Some(permit) = self.permit.take() {
            self.key.give_back(permit);
        }
    }
}

impl Drop for PrepaidCall {
    fn drop(&mut self) {
        if let Some(permit) = self.permit.take() {
            let _never_urgent = self.key.end(permit, Outcome::Failed.into());
        }
    }
}
