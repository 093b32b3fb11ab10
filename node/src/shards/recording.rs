//! Gives the entries that this node commits to the recorder for replays, and frees what it no longer needs.

use crate::limits::RECORDING_EXPIRE_EVERY;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use weir_admission::{Stamp, TargetName};
use weir_config::ReplayConfig;
use weir_raft::{Committed, Group, Groups, ProposeError, Role};
use weir_replay::{Entry, Recorder, Recording};

/// The recent calls of the targets that this node leads; nothing if recording is off. Cheap to clone.
#[derive(Clone)]
pub struct Recordings(Option<Arc<Mutex<Recorder>>>);

fn lock(recorder: &Mutex<Recorder>) -> MutexGuard<'_, Recorder> {
    recorder.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Recordings {
    pub(crate) fn new(config: ReplayConfig) -> Recordings {
        let bytes = (config.max_mib as usize) << 20;
        Recordings((bytes > 0).then(|| Arc::new(Mutex::new(Recorder::new(bytes)))))
    }

    /// Records an entry that was just submitted to a group, once it is committed.
    pub(crate) fn record<F: Future<Output = Result<Committed, ProposeError>>>(
        &self,
        group: &Group,
        pending: F,
    ) -> impl Future<Output = F::Output> + use<F> {
        let shard = group.shard();
        let recorder = self.0.clone().map(|it| (it, group.route().term));
        async move {
            let result = pending.await;
            match (recorder, &result) {
                (Some((recorder, term)), Ok(committed)) => lock(&recorder).record(Entry {
                    shard,
                    term,
                    index: committed.index,
                    stamp: committed.stamp,
                    operations: &committed.operations,
                    outcomes: &committed.outcomes,
                }),
                // The entry may be applied all the same, and the recording would lack it.
                (Some((recorder, _)), Err(ProposeError::Unknown)) => lock(&recorder).forget(shard),
                (Some(_), Err(_)) | (None, _) => {}
            }
            result
        }
    }

    /// The recording of a target whose `group` is in this `term`, up to `now`; `None` if recording is off.
    pub(crate) fn of(
        &self,
        (group, term): (&Group, u64),
        target: &TargetName,
        now: Stamp,
    ) -> Option<Recording> {
        Some(lock(self.0.as_ref()?).recording(group.shard(), term, target, now))
    }

    /// Frees old events, and those of the shards that this node no longer leads.
    pub(crate) async fn expire(self, groups: Groups) {
        let Some(recorder) = self.0 else { return };
        loop {
            tokio::time::sleep(RECORDING_EXPIRE_EVERY).await;
            for group in groups.all() {
                if group.positions().role == Role::Leader {
                    let now = group.now();
                    lock(&recorder).expire(group.shard(), now);
                } else {
                    lock(&recorder).forget(group.shard());
                }
            }
        }
    }
}
