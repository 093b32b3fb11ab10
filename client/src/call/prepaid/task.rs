//! The task of one hot key: it sends the asks and steps that its cache calls for, and answers the calls that wait.

use super::hot_key::Waiter;
use super::{HotKey, Prepaid};
use crate::call::CheckedCall;
use crate::call::answer::Origin;
use crate::call::attempt::AttemptDriver;
use crate::clock::micros;
use crate::lock::lock;
use crate::prepaid::{Action, Ask, AskId, GrantCache, Refusal, Unknown};
use crate::{Deferral, Guard};
use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::task::{AbortHandle, JoinSet};

/// The name of this module in log filters, as it was released.
const LOG: &str = "weir_client::call::prepaid::keeper";

struct KeyTask {
    key: Arc<HotKey>,
    table: Weak<Prepaid>,
    entry: Unknown,
    tasks: JoinSet<AskId>,
    /// The tasks that were not cancelled.
    asks: BTreeMap<AskId, AbortHandle>,
    actions: Vec<Action<Waiter>>,
    /// Last, so that the client is let go of before a shutdown goes on.
    flushes: Vec<oneshot::Sender<()>>,
}

/// Starts the task of a key that was inserted into `table` as `entry`.
pub(super) fn spawn(key: Arc<HotKey>, table: Weak<Prepaid>, entry: Unknown) {
    let runtime = key.owner.shared.runtime.clone();
    let task = KeyTask {
        key,
        table,
        entry,
        tasks: JoinSet::new(),
        asks: BTreeMap::new(),
        actions: Vec::new(),
        flushes: Vec::new(),
    };
    runtime.spawn(task.run());
}

impl KeyTask {
    async fn run(mut self) {
        loop {
            self.flushes.append(&mut lock(&self.key.flushes));
            let Some(pause) = self.act() else {
                break;
            };
            // A cancelled ask gives up its place when its task ends.
            if self.tasks.len() == self.asks.len() {
                self.flushes.clear();
            }
            tokio::select! {
                biased;
                Some(ended) = self.tasks.join_next() => {
                    if let Ok(ask) = ended {
                        self.asks.remove(&ask);
                    }
                }
                () = self.key.wake_task.notified() => {}
                () = tokio::time::sleep(pause) => {}
            }
        }
        self.tasks.shutdown().await;
    }

    /// Does what is due. Returns the time until more is, or `None` if the cache has ended.
    fn act(&mut self) -> Option<Duration> {
        let (key, actions) = (&self.key, &mut self.actions);
        let pause = key.with(|cache, now| Some(cache.poll(now, actions)?.saturating_sub(now)));
        for action in actions.drain(..) {
            match action {
                Action::Ask(ask) => {
                    self.asks
                        .insert(ask.id, self.tasks.spawn(send(key.clone(), ask)));
                }
                Action::Cancel(ask) => self.asks.remove(&ask).iter().for_each(AbortHandle::abort),
                Action::Step(step) => key.owner.release_later(key.target.clone(), step),
                Action::Start(waiter, permit) => {
                    if let Err(permit) = waiter.send(permit) {
                        key.give_back(permit);
                    }
                }
                Action::AskSingly(waiter) => drop(waiter),
            }
        }
        pause.map(Duration::from_micros)
    }
}

impl Drop for KeyTask {
    /// Also if the runtime ends: no call may wait for a task that is gone.
    fn drop(&mut self) {
        self.key.with(|cache, now| {
            GrantCache::close(cache, now);
            cache.poll(now, &mut self.actions)
        });
        if let Some(prepaid) = self.table.upgrade() {
            let _entry = lock(&prepaid.table).remove(self.entry);
        }
    }
}

/// Asks until there is a grant or none can be had.
async fn send(key: Arc<HotKey>, Ask { id, request }: Ask) -> AskId {
    let owner = key.owner.clone();
    let call = CheckedCall::for_refill(key.target.clone(), request, &owner.shared.rng);
    let attempt = AttemptDriver::new(owner, Arc::new(call), None, None).for_refill();
    let refusal = match attempt.wait_with(|it| note(&key, id, it)).await {
        // The policy has changed since the first ask. No call has exactly these costs.
        Ok(guard) => key
            .refill(id, guard)
            .map(Guard::not_sent_later)
            .map(|()| Refusal::Ordinary),
        Err(error) => {
            tracing::debug!(target: LOG, target_name = %key.target, %error, "no prepaid grant, so calls ask singly");
            Some(Refusal::Failed)
        }
    };
    if let Some(refusal) = refusal {
        key.with(|cache, now| cache.refused(id, refusal, now));
    }
    id
}

/// Tells the cache of a deferral by the cluster, or of a pause for overload.
pub(super) fn note(key: &HotKey, ask: AskId, deferral: &Deferral) {
    if deferral.origin == Origin::Overloaded {
        key.with(|cache, now| cache.back_off(micros(deferral.retry_in), now));
    } else if !deferral.is_local() {
        key.with(|cache, now| cache.deferred(ask, micros(deferral.earliest_in), now));
    }
}
