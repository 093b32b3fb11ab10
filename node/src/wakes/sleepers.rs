//! The calls that wait on this node itself, whichever node leads their shard.
//!
//! A session passes its wakes on to its client. A long poll has no such client, so its wakes end here: from this node's own
//! [`Wakes`](super::Wakes) if it leads, from a forwarding link if another node does, or from the branch.

use super::Waker;
use crate::limits::{WAKE_SPREAD, WAKE_SPREAD_PER_POLL};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::watch;
use weir_admission::ShardId;

/// All sleepers of a node.
#[derive(Default)]
pub(crate) struct Sleepers(Mutex<Registry>);

#[derive(Default)]
struct Registry {
    /// The sleepers by attempt and a serial number, because a repeated request may overlap with the first.
    by_attempt: BTreeMap<(u64, u64), (ShardId, watch::Sender<Duration>)>,
    serial: u64,
}

/// Listens for the wakes of one attempt, until it is dropped.
pub(crate) struct Sleeper {
    sleepers: Arc<Sleepers>,
    key: (u64, u64),
    /// The spread of the last wake.
    woken: watch::Receiver<Duration>,
}

impl Sleepers {
    fn registry(&self) -> MutexGuard<'_, Registry> {
        // A poisoned map is still consistent: each change is one step.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Begins to listen. Do so before the ask, since a wake can overtake its deferral.
    pub(crate) fn listen(self: &Arc<Self>, shard: ShardId, attempt: u64) -> Sleeper {
        let (wake, woken) = watch::channel(Duration::ZERO);
        let mut registry = self.registry();
        registry.serial += 1;
        let key = (attempt, registry.serial);
        registry.by_attempt.insert(key, (shard, wake));
        Sleeper {
            sleepers: self.clone(),
            key,
            woken,
        }
    }

    /// Has the sleepers of some shards ask again, because whoever was to wake them may be gone.
    pub(crate) fn wake_all(&self, in_shard: impl Fn(ShardId) -> bool) {
        let registry = self.registry();
        let spread = registry.widen(WAKE_SPREAD);
        let concerned = registry.by_attempt.values();
        for (_, wake) in concerned.filter(|(shard, _)| in_shard(*shard)) {
            wake.send_replace(spread);
        }
    }
}

impl Registry {
    fn widen(&self, spread: Duration) -> Duration {
        let count = u32::try_from(self.by_attempt.len()).unwrap_or(u32::MAX);
        spread.max(WAKE_SPREAD_PER_POLL * count)
    }
}

impl Waker for Sleepers {
    fn wake(&self, attempt: u64, spread: Duration) {
        let registry = self.registry();
        // A wake with a spread goes to many at once.
        let spread = if spread.is_zero() {
            spread
        } else {
            registry.widen(spread)
        };
        for (_, (_, wake)) in registry
            .by_attempt
            .range((attempt, 0)..=(attempt, u64::MAX))
        {
            wake.send_replace(spread);
        }
    }
}

impl Sleeper {
    /// Forgets the wakes so far. Call it before each ask.
    pub(crate) fn reset(&mut self) {
        self.woken.mark_unchanged();
    }

    /// Resolves at the next wake, to the time within which to ask again. Safe to cancel.
    pub(crate) async fn woken(&mut self) -> Duration {
        // The sender lives as long as this does.
        let _never = self.woken.changed().await;
        *self.woken.borrow()
    }
}

impl Drop for Sleeper {
    fn drop(&mut self) {
        self.sleepers.registry().by_attempt.remove(&self.key);
    }
}
