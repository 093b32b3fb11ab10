//! Calls that start on prepaid grants, without an ask of their own.
//!
//! [`crate::prepaid`] keeps the books, and this is its I/O. [`Prepaid`] finds a call's [`hot_key`], on whose cache the call
//! starts in the caller's own task. If there is no cached grant, the call has [`missed`]: it waits, or asks by itself. Each hot key
//! has one [`task`], which sends the asks and steps. The responses of its calls are read here, for their
//! [`usage`].

mod hot_key;
mod missed;
mod task;
mod usage;

use self::hot_key::HotKey;
pub(crate) use self::hot_key::PrepaidCall;
pub(crate) use self::missed::Missed;
use self::usage::Profiles;
use crate::call::CheckedCall;
use crate::client::Owner;
use crate::clock::micros;
use crate::lock::lock;
use crate::prepaid::{Costs, GrantCache, Miss, PrepaidKey, Table};
use crate::{Call, Guard, PrepaidStats};
use std::sync::{Arc, Mutex};
use tokio::time::Instant;

/// The hot keys of a client and its clones. Dropping it returns their cached grants.
pub(crate) struct Prepaid {
    table: Mutex<Table<Arc<HotKey>>>,
    profiles: Arc<Profiles>,
    origin: Instant,
}

impl Prepaid {
    pub(crate) fn new() -> Prepaid {
        Prepaid {
            table: Mutex::default(),
            profiles: Arc::default(),
            origin: Instant::now(),
        }
    }

    /// Starts a call on the cache of its key. The error is `None` if it has to ask singly.
    pub(crate) fn start(
        self: &Arc<Self>,
        owner: &Arc<Owner>,
        call: &Call,
        deadline_at: Option<Instant>,
    ) -> Result<Guard, Option<Box<Missed>>> {
        let (key, costs) = self.hot_key(owner, call).ok_or(None)?;
        match key.with(|cache, now| cache.start(&costs, now)) {
            Ok(permit) => Ok(key.guard(permit, call, deadline_at)),
            Err(Miss::Single) => Err(None),
            Err(Miss::Dry) => Err(Some(Missed::new(key, costs, None))),
            Err(Miss::First(ask)) => Err(Some(Missed::new(key, costs, Some(ask)))),
        }
    }

    /// Like [`Prepaid::start`], but a call that finds no cached grant leaves no trace.
    pub(crate) fn take(&self, call: &Call, deadline_at: Option<Instant>) -> Option<Guard> {
        let found = |(key, costs): (&Arc<HotKey>, Costs)| (key.clone(), costs);
        let (key, costs) = lock(&self.table).find("", call.terms()).ok().map(found)?;
        let permit = key.with(|cache, now| cache.take(&costs, now))?;
        Some(key.guard(permit, call, deadline_at))
    }

    fn hot_key(self: &Arc<Self>, owner: &Arc<Owner>, call: &Call) -> Option<(Arc<HotKey>, Costs)> {
        let mut table = lock(&self.table);
        let unknown = match table.find("", call.terms()) {
            Ok((key, costs)) => return Some((key.clone(), costs)),
            Err(unknown) => unknown,
        };
        if !table.count(unknown, micros(self.origin.elapsed())) {
            return None;
        }
        // Later calls with the same names need no check.
        let target = CheckedCall::new(call, &owner.shared.rng).ok()?.target;
        let key = Arc::new(PrepaidKey::new("", call.terms()));
        let costs = key.costs_of("", call.terms())?;
        let hot = HotKey::new(owner.clone(), self.profiles.clone(), target, &key, &costs);
        table.insert(unknown, key, hot.clone());
        // A runtime that has ended drops the task at once, which takes this lock.
        drop(table);
        task::spawn(hot.clone(), Arc::downgrade(self), unknown);
        Some((hot, costs))
    }

    fn keys(&self) -> Vec<Arc<HotKey>> {
        lock(&self.table).entries().cloned().collect()
    }

    /// Returns all cached grants and reports all ended calls. Resolves when that is left to the background task.
    pub(crate) async fn flush(self: Arc<Self>) {
        let keys = self.keys();
        // The last clone closes the caches, so that their tasks end.
        drop(self);
        let flushed: Vec<_> = keys.into_iter().map(|key| key.flush()).collect();
        for key in flushed {
            let _dropped = key.await;
        }
    }

    /// Fills in the levels.
    pub(crate) fn measure(&self, stats: &mut PrepaidStats) {
        let keys = self.keys();
        let waiting = keys.iter().map(|it| it.with(|cache, _| cache.waiting()));
        (stats.keys, stats.waiting) = (keys.len() as u64, waiting.sum::<usize>() as u64);
    }
}

impl Drop for Prepaid {
    fn drop(&mut self) {
        for key in self.keys() {
            key.with(GrantCache::close);
        }
    }
}
