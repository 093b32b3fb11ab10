//! Heartbeats, which keep the slots of running calls.
//!
//! Each guard with slots has a task that sends one `Extend` in every interval. Those that are due together share the frames
//! of a session. When they fail, as in an election, one at a time searches for the leader, and the others follow as soon as
//! it is found: ten thousand calls then load a cluster no more than one does.

use super::live_grant::GuardTask;
use crate::limits::{BACKOFF_MAX, HEARTBEAT_TIMEOUT_MIN, HEARTBEATS_IN_FLIGHT_MAX, OUTAGE_NEAR};
use crate::lock::lock;
use crate::routing::shard_table::ShardKey;
use crate::shared::{Destination, Shared};
use crate::transport::failure::Failure;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep, sleep_until, timeout_at};
use weir_admission::TargetName;
use weir_proto::v1::{ExtendRequest, ExtendResponse, ExtendStatus};

/// The heartbeats of one client, by shard: one that does not answer must not hold up the others.
#[derive(Default)]
pub(crate) struct Heartbeats(Mutex<BTreeMap<ShardKey, Arc<ShardHeartbeats>>>);

struct ShardHeartbeats {
    in_flight: Semaphore,
    /// Held by the heartbeat that retries on behalf of all.
    searching: tokio::sync::Mutex<()>,
    /// Searches that ended with an answer.
    found: AtomicU64,
    /// True from a refusal until the next answer, so that the refusal is logged once.
    is_refused: AtomicBool,
}

impl Heartbeats {
    fn of(&self, shard: ShardKey) -> Arc<ShardHeartbeats> {
        let new = || ShardHeartbeats {
            in_flight: Semaphore::new(HEARTBEATS_IN_FLIGHT_MAX),
            searching: tokio::sync::Mutex::new(()),
            found: AtomicU64::new(0),
            is_refused: AtomicBool::new(false),
        };
        let mut shards = lock(&self.0);
        shards.entry(shard).or_insert_with(|| new().into()).clone()
    }
}

/// Sends heartbeats until the result is dropped, or the cluster says that the grant has ended.
pub(super) fn start(
    shared: &Arc<Shared>,
    target: TargetName,
    first_in: Duration,
    every: Duration,
    request: impl Fn() -> ExtendRequest + Send + 'static,
) -> GuardTask {
    let sender = shared.clone();
    let mut due_at = Instant::now() + first_in;
    GuardTask::spawn(shared, async move {
        loop {
            sleep_until(due_at).await;
            due_at = Instant::now() + every;
            // Boxed, because most calls end before their first heartbeat.
            let has_ended = Box::pin(beat(&sender, &target, request()));
            if timeout_at(due_at, has_ended).await == Ok(true) {
                return;
            }
        }
    })
}

/// Sends one heartbeat. True if the cluster says that the grant has ended.
async fn beat(shared: &Arc<Shared>, target: &TargetName, request: ExtendRequest) -> bool {
    let shard = shared.heartbeats.of(shared.shard_of(target));
    match shard.deliver(shared, target, request).await {
        Ok(answer) => {
            shard.is_refused.store(false, Ordering::Relaxed);
            matches!(answer.status(), ExtendStatus::Ended | ExtendStatus::Unknown)
        }
        // Rights can be given back while the call runs.
        Err(failure) => {
            if !shard.is_refused.swap(true, Ordering::Relaxed) {
                let error = failure.into_error();
                tracing::warn!(target_name = %target, %error, "a heartbeat was refused, so its call may lose its slots");
            }
            false
        }
    }
}

impl ShardHeartbeats {
    /// Returns only with an answer or a refusal.
    async fn deliver(
        &self,
        shared: &Arc<Shared>,
        target: &TargetName,
        request: ExtendRequest,
    ) -> Result<ExtendResponse, Failure> {
        let (destination, began) = (Destination::Target(target.clone()), Instant::now());
        let is_final =
            |sent: &Result<_, Failure>| sent.as_ref().err().is_none_or(Failure::is_fault);
        loop {
            let permit = self.in_flight.acquire().await;
            let found = self.found.load(Ordering::Relaxed);
            let timeout = shared.try_timeout(shared.shard_of(target));
            let timeout = timeout.max(HEARTBEAT_TIMEOUT_MIN);
            let sent = shared.send_to(&destination, &request, timeout).await;
            if is_final(&sent) {
                return sent;
            }
            drop(permit);
            loop {
                let _turn = self.searching.lock().await;
                if self.found.load(Ordering::Relaxed) != found {
                    break;
                }
                let (per_try, until) = (shared.options.try_timeout, Instant::now() + timeout);
                let search = shared.deliver_on(&destination, &request, per_try, until, true);
                let sent = search.await;
                if is_final(&sent) {
                    self.found.fetch_add(1, Ordering::Relaxed);
                    return sent;
                }
                if began.elapsed() >= OUTAGE_NEAR {
                    shared.watch_leader_for_heartbeats(shared.shard_of(target));
                }
                sleep(shared.rng.between(BACKOFF_MAX / 2, BACKOFF_MAX)).await;
            }
        }
    }
}
