//! Sends the releases that are [kept](crate::outage::kept) through an outage, and amends those that a node refuses.

use super::{Destination, Shared, follow_hints};
use crate::background::{BackgroundJob, BackgroundJobKind};
use crate::call::guard::release_of;
use crate::limits::{PROBE_MAX, PROBE_MIN, REPORT_RETRY_MAX, RETRY_IN_MAX};
use crate::lock::lock;
use crate::outage::kept::{KeptRelease, aged};
use crate::provider::local;
use crate::routing::shard_table::ShardKey;
use crate::transport::failure::Failure;
use std::collections::BTreeMap;
use std::sync::{Arc, atomic::Ordering};
use std::time::Duration;
use tokio::time::Instant;
use weir_proto::v1::CallOutcome;
use weir_proto::v1::ReleaseRequest;

impl Shared {
    /// True if a release or a report would fail again later. One without a valid token waits for the next, if one may come.
    pub(crate) fn is_final(&self, failure: &Failure) -> bool {
        let follows_token = &self.connections.dialer.follows_token;
        failure.is_fault() && !(failure.lacks_token && follows_token.load(Ordering::Relaxed))
    }

    /// Keeps the release of a job, after this `failure` if it was sent. False if the job is not worth keeping, or has no room.
    pub(crate) fn keep_release(&self, job: &BackgroundJob, failure: Option<&Failure>) -> bool {
        let BackgroundJobKind::Release(request, _) = &job.kind else {
            return false;
        };
        // The last step of a prepaid grant has the totals of all earlier ones.
        let has_successor = (request.prepaid.as_ref()).is_some_and(|it| it.ended < it.started);
        if has_successor || failure.is_some_and(|it| self.is_final(it)) || !self.bills_calls() {
            return false;
        }
        let release = KeptRelease {
            target: job.target.clone(),
            request: ReleaseRequest::clone(request),
            ended_at: job.queued_at,
        };
        let shard = self.shard_of(&job.target);
        let is_kept = lock(&self.kept).keep(shard, release);
        match failure {
            Some(failure) if is_kept => self.stall_releases(shard, failure),
            Some(_) => self.warn_of_loss("too many releases wait for the cluster"),
            None => {}
        }
        is_kept
    }

    /// The kept releases to send now. Those of a shard that is out wait for its probes.
    pub(crate) fn due_releases(&self, now: Instant) -> Vec<(ShardKey, KeptRelease)> {
        let shards = lock(&self.kept).shards();
        let mut due = Vec::new();
        for shard in shards {
            if !self.shard_table.is_out(shard) {
                let heard_at = self.shard_table.heard_at(shard);
                let mut kept = lock(&self.kept);
                while let Some(release) = kept.take_due(shard, heard_at, now) {
                    due.push((shard, release));
                }
            }
        }
        due
    }

    /// Tries a kept release once, and puts it back if it gets no answer.
    pub(crate) async fn send_kept(self: Arc<Self>, shard: ShardKey, release: KeptRelease) {
        let age = release.ended_at.elapsed();
        if age >= REPORT_RETRY_MAX {
            lock(&self.kept).end(shard, &release, false);
            self.warn_of_loss("the cluster has not answered for 24 hours");
            self.job_done(false);
            return;
        }
        let mut request = aged(release.request.clone(), age);
        let destination = Destination::Target(release.target.clone());
        // Nobody waits for it, and a slow shard must not get it twice.
        let timeout = self.try_timeout(shard).max(self.options.patience()) * 2;
        let sent = loop {
            let sent = follow_hints(|| self.send_to(&destination, &request, timeout)).await;
            match sent {
                Err(failure) if self.amend(&mut request, &failure, &BTreeMap::new()) => {}
                sent => break sent,
            }
        };
        let is_delivered = sent.is_ok();
        match sent {
            Ok(answer) => {
                self.ignored_names.note(&request, &answer);
            }
            Err(failure) if self.is_final(&failure) => {
                self.warn_of_loss(&failure.into_error().to_string());
            }
            Err(failure) => {
                lock(&self.counts).retries += 1;
                self.stall_releases(shard, &failure);
                lock(&self.kept).put_back(shard, release);
                return;
            }
        }
        lock(&self.kept).end(shard, &release, true);
        self.job_done(is_delivered);
    }

    /// Turns a release that a node has refused as invalid into one that ends its grant all the same, since a mistake in the result
    /// must not keep the call's slots taken. False after any other `failure`, if there is nothing to leave out, and for the step of
    /// a prepaid grant, which needs its sums.
    ///
    /// A cluster before feature level 5 may only insist on an outcome, so it first gets the use as this client reads it. So does
    /// any cluster if the caller has stated a use, which may be valid.
    pub(crate) fn amend(
        &self,
        release: &mut ReleaseRequest,
        failure: &Failure,
        charged: &BTreeMap<String, u64>,
    ) -> bool {
        if !failure.is_invalid() || release.prepaid.is_some() {
            return false;
        }
        let refused = release.clone();
        if let Some(response) = release.response.take() {
            if release.outcome() == CallOutcome::Unspecified {
                let read = release_of(local::outcome(&response), BTreeMap::new(), None);
                (release.outcome, release.retry_after_us) = (read.outcome, read.retry_after_us);
            }
            if !self.bills_calls() || !release.actual.is_empty() {
                local::add_usage(&response, charged, &mut release.actual);
                return true;
            }
        }
        release.actual.clear();
        release.throttled_dimension.clear();
        release.connection_failed = false;
        let is_amended = *release != refused;
        if is_amended && lock(&self.kept).is_warning_due(Instant::now()) {
            let why = failure.clone().into_error();
            tracing::warn!("a call keeps its estimate, because its result was refused: {why}");
        }
        is_amended
    }

    fn stall_releases(&self, shard: ShardKey, failure: &Failure) {
        let named = failure.retry_in.unwrap_or(Duration::ZERO).min(RETRY_IN_MAX);
        let pause = named + self.rng.between(PROBE_MIN, PROBE_MAX);
        lock(&self.kept).stall(shard, pause, Instant::now());
    }

    /// Warns of a release that is given up, unless that was done a moment ago.
    pub(crate) fn warn_of_loss(&self, why: &str) {
        let is_due = lock(&self.kept).is_warning_due(Instant::now());
        if is_due {
            tracing::warn!("a release is given up, so its call stays at its estimate: {why}");
        }
    }
}
