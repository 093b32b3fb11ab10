//! A grant in the hands of its caller: the checks of the client rule, and what the cluster learns of them.

use crate::call::attempt::Resumption;
use crate::call::lateness::{Lateness, given_us};
use crate::clock::Moment;
use crate::lock::lock;
use crate::routing::latency::SampleId;
use crate::routing::shard_table::ShardKey;
use crate::shared::{Destination, Shared};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::task::AbortHandle;
use weir_proto::v1::{self, ExtendRequest};

/// The released name of this module in log filters.
const LOG: &str = "weir_client::guard::held";

/// A grant that has a guard, shared with the tasks that confirm its use and send its heartbeats.
pub(crate) struct LiveGrant {
    pub(crate) id: v1::Grant,
    pub(crate) shard: ShardKey,
    /// The number of prepaid calls; 0 for an ordinary grant.
    pub(crate) calls: u32,
    pub(crate) validity_us: u64,
    pub(crate) usage_rules: Option<Box<v1::UsageRules>>,
    pub(crate) resumption: Resumption,
    /// The clock is read under this lock, so that no check succeeds after the lateness was told.
    pub(crate) lateness: Mutex<Lateness>,
    /// The sample that the grant's answer has in the shard's latency.
    pub(crate) sample: Mutex<SampleId>,
}

/// Work for a running call: its confirmation or its heartbeats. Dropping it calls the work off.
pub(super) struct GuardTask(AbortHandle);

impl GuardTask {
    pub(super) fn spawn(
        shared: &Shared,
        work: impl Future<Output = ()> + Send + 'static,
    ) -> GuardTask {
        GuardTask(shared.runtime.spawn(work).abort_handle())
    }
}

impl Drop for GuardTask {
    fn drop(&mut self) {
        self.0.abort();
    }
}

impl LiveGrant {
    /// True if the call may be sent now.
    pub(super) fn check(&self, shared: &Shared) -> bool {
        let is_current = lock(&self.lateness).check(Moment::now());
        // A check that fails counts only when the grant is given back: it may have been made long after the call.
        if is_current {
            self.count_last_check(shared);
        }
        is_current
    }

    /// Lets later reply windows allow for the time until the last check.
    pub(super) fn count_last_check(&self, shared: &Shared) {
        let late_by = lock(&self.lateness).late_by();
        let mut sample = lock(&self.sample);
        *sample = shared
            .shard_table
            .latency(self.shard, |it| it.used(*sample, late_by));
    }

    pub(super) fn extend_request(&self) -> ExtendRequest {
        let sent_late = lock(&self.lateness).close(Moment::now());
        ExtendRequest {
            target: self.resumption.target().as_str().to_owned(),
            grant: Some(self.id),
            sent_late_us: sent_late.map_or(0, given_us),
        }
    }

    /// Tells the cluster how late the call was sent, `delay` after its start; never if that is zero. Sent only once:
    /// without it the call merely counts a little longer.
    pub(super) fn confirm_after(
        self: &Arc<Self>,
        delay: Duration,
        shared: &Arc<Shared>,
    ) -> Option<GuardTask> {
        if delay.is_zero() {
            return None;
        }
        let due_at = lock(&self.lateness).closed_after(delay)?;
        let (grant, sender) = (self.clone(), shared.clone());
        Some(GuardTask::spawn(shared, async move {
            tokio::time::sleep_until(due_at).await;
            grant.confirm(&sender).await;
        }))
    }

    async fn confirm(&self, shared: &Shared) {
        if shared.shard_table.is_out(self.shard) {
            return;
        }
        let destination = Destination::Target(self.resumption.target().clone());
        let timeout = shared.try_timeout(self.shard);
        if let Err(failure) = shared
            .send_to(&destination, &self.extend_request(), timeout)
            .await
        {
            tracing::debug!(target: LOG, ?failure, "a long call was not confirmed");
        }
    }
}
