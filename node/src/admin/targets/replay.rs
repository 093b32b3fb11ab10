//! Tells what another policy would have done with a target's recent calls. `weir_replay` does the work, on another thread.

use crate::admin::{Admin, Authorized};
use crate::error::internal;
use crate::limits::{REPLAY_WITHIN, RETRY_HINT_MAX};
use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::{Instant, timeout_at};
use weir_admission::lean::Tree as _;
use weir_admission::{DimensionName, Policy, State, TargetName};
use weir_proto::convert::target::read_put;
use weir_proto::error::{Reason, WireError};
use weir_proto::{v1 as wire, zones};
use weir_replay::limits::CALLERS_PER_READ;
use weir_replay::{Calls, Comparison, Demand, Present, Recording, ReplayError, Summary};

const IS_NEW: &str = "There is nothing to replay: the target is new, so no call has asked it.";
const IS_OFF: &str = "There is nothing to replay: the shard's leader records no calls, because its replay.max_mib is 0.";

/// Stops a replay when dropped, so that none goes on for a caller that has left.
#[derive(Default)]
struct Stop(Arc<AtomicBool>);

impl Drop for Stop {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

impl Admin {
    /// Replays the calls that this node has recorded of a target, under its policy and under another. Changes nothing.
    ///
    /// # Errors
    /// `MALFORMED` as for a put of that policy; `FORBIDDEN` for a caller that may not see all tenants; `OVERLOADED` while
    /// other replays run; `NOT_LEADER` or `NO_QUORUM` unless this node leads the target's shard.
    pub(crate) async fn replay(
        &self,
        Authorized {
            caller, deadline, ..
        }: Authorized,
        wire::ReplayRequest { target, policy }: wire::ReplayRequest,
    ) -> Result<wire::ReplayResponse, WireError> {
        let mut put = wire::PutTargetRequest {
            target,
            policy,
            expected_version: None,
            drop_credit: false,
        };
        self.resolve_names(&caller, &mut put)?;
        if !caller.sees_all_tenants() {
            let name = caller.name();
            let message =
                format!("principal {name:?} may see only some tenants, and a replay tells of all");
            return Err(WireError::new(Reason::Forbidden, message));
        }
        let put = read_put(&put, self.context(caller.name()))?;
        self.shards.profiles().check_policy(&put.policy)?;
        let only_note = |version, note: &str| wire::ReplayResponse {
            target: put.target.to_string(),
            version,
            notes: vec![note.to_owned()],
            ..wire::ReplayResponse::default()
        };
        let (present, recording) = match self.read_recording(&put.target).await? {
            (None, _) => return Ok(only_note(0, IS_NEW)),
            (Some(present), None) => return Ok(only_note(present.version(), IS_OFF)),
            (Some(present), Some(recording)) => (present, recording),
        };
        // A quarter of the caller's patience is left for summing up and for the way back.
        let now = Instant::now();
        let patience = deadline.map(|it| it.saturating_duration_since(now) * 3 / 4);
        let until = now + patience.unwrap_or(REPLAY_WITHIN).min(REPLAY_WITHIN);
        let compared = self.compare(&put.target, (present, recording), put.policy, until);
        Ok(write(&put.target, compared.await?))
    }

    /// The target and its recording at the same moment.
    async fn read_recording(
        &self,
        target: &TargetName,
    ) -> Result<(Option<Present>, Option<Recording>), WireError> {
        let group = self.groups().group(self.shards.shard_of(target));
        // The read confirms that this node leads. If it does so in a later term, that has another recording.
        self.read_shard(target, |_, _| ()).await?;
        let group = group.ok_or_else(|| internal("a leader without its group"))?;
        let (term, now) = (group.positions().term, group.now());
        let wall = (self.groups().host().wall)().as_micros();
        let (now, present) = group.peek(|state| {
            // The shard's thread may have applied an entry since.
            let now = now.max(state.now());
            let time = (now, u64::try_from(wall).unwrap_or(0));
            (now, Present::read(state, target, time, zones::ends))
        });
        Ok((
            present,
            self.shards.recordings().of((group, term), target, now),
        ))
    }

    async fn compare(
        &self,
        target: &TargetName,
        (mut present, recording): (Present, Recording),
        policy: Policy,
        until: Instant,
    ) -> Result<Comparison, WireError> {
        let permit = self
            .replay_permits
            .clone()
            .try_acquire_owned()
            .map_err(|_| {
                let message = "this node is busy with other replays; try again in a few seconds";
                WireError::new(Reason::Overloaded, message).retry_after(RETRY_HINT_MAX)
            })?;
        let (demand, permit) = self.offload(permit, move || Demand::of(&recording)).await?;
        let (group, callers) = (
            self.groups().group(self.shards.shard_of(target)),
            demand.callers_to_read(),
        );
        for first in (0..callers).step_by(CALLERS_PER_READ) {
            let some = first..callers.min(first + CALLERS_PER_READ);
            let read = |state: &State| present.read_accounts(state, &demand, some);
            group.map(|it| it.peek(read)).unwrap_or_default();
            tokio::task::yield_now().await;
        }
        let stop = Stop::default();
        let must_stop = stop.0.clone();
        let mut work = pin!(self.offload(permit, move || {
            weir_replay::compare(&demand, &present, &policy, &|| {
                must_stop.load(Ordering::Relaxed)
            })
        }));
        let (compared, _) = match timeout_at(until, &mut work).await {
            Ok(done) => done?,
            Err(_) => {
                drop(stop);
                work.await?
            }
        };
        compared.map_err(|error| {
            if error == ReplayError::Stopped {
                return WireError::new(Reason::DeadlineExceeded, error.to_string());
            }
            internal(&error.to_string())
        })
    }

    /// Works on another thread, which keeps the permit even if the caller leaves.
    async fn offload<T: Send + 'static>(
        &self,
        permit: OwnedSemaphorePermit,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<(T, OwnedSemaphorePermit), WireError> {
        let done = self
            .groups()
            .host()
            .threads
            .offload(move || Ok((work(), permit)));
        done.await.map_err(|error| internal(&error.to_string()))
    }
}

fn write(target: &TargetName, comparison: Comparison) -> wire::ReplayResponse {
    let result = |summary| (comparison.calls > 0).then(|| write_result(summary));
    wire::ReplayResponse {
        target: target.to_string(),
        version: comparison.version,
        calls: comparison.calls,
        span_us: comparison.span,
        observed: result(comparison.observed),
        current: result(comparison.current),
        proposed: result(comparison.proposed),
        notes: comparison.notes,
    }
}

fn write_result(summary: Summary) -> wire::ReplayResult {
    let limits = summary.limits.into_iter().map(|it| wire::ReplayedLimit {
        name: it.name.to_string(),
        dimension: it.dimension.to_string(),
        cap: it.cap,
        peak: it.peak,
        held: it.held,
    });
    let upstreams = (summary.upstreams.into_iter()).map(|it| wire::ReplayedUpstream {
        name: it.calls.name,
        admitted: it.calls.admitted,
        wait_p50_us: it.calls.wait_p50,
        wait_p95_us: it.calls.wait_p95,
        used: write_used(it.used),
    });
    wire::ReplayResult {
        all: Some(write_calls(summary.all)),
        priorities: summary.priorities.into_iter().map(write_calls).collect(),
        tenants: summary.tenants.into_iter().map(write_calls).collect(),
        limits: limits.collect(),
        used: write_used(summary.used),
        upstreams: upstreams.collect(),
    }
}

fn write_used(used: BTreeMap<DimensionName, u64>) -> BTreeMap<String, u64> {
    BTreeMap::of(
        used.into_iter()
            .map(|(name, units)| (name.to_string(), units)),
    )
}

fn write_calls(calls: Calls) -> wire::ReplayedCalls {
    wire::ReplayedCalls {
        name: calls.name,
        calls: calls.calls,
        admitted: calls.admitted,
        rejected: calls.rejected,
        given_up: calls.given_up,
        waiting: calls.waiting,
        deferred: calls.deferred,
        wait_p50_us: calls.wait_p50,
        wait_p95_us: calls.wait_p95,
        limit: calls.limit.map(|it| it.to_string()).unwrap_or_default(),
    }
}
