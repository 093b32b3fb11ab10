//! Puts plans with as few requests as possible: none for those that change nothing, and one for many of the others.
//!
//! Whatever is neither skipped nor decided in a batch is put singly. So the cluster itself words every refusal, and nodes that
//! know no batches are served too.

use super::listing::{Listed, Listing};
use super::{Applied, Batched, Cluster, Pace, Planned};
use crate::limits::APPLY_BATCH_BYTES_MAX;
use futures::{StreamExt, stream};
use prost::Message;
use std::convert::Infallible;
use std::sync::atomic::{AtomicBool, Ordering};
use weir_admission::ShardId;
use weir_admission::lean::LeanSort as _;
use weir_proto::limits::PUTS_MAX;
use weir_proto::v1 as wire;

/// What becomes of the remaining plans once a put has failed. Puts that have begun are finished in both cases.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AfterFailure {
    /// They are put. This suits a caller that reports a result for each target.
    Continue,
    /// They are not put. This suits a caller that answers with one error, which should not wait for many more timeouts.
    Stop,
}

/// A plan that is still to be put.
struct Pending<'a> {
    /// The position of the plan among all.
    place: usize,
    shard: Option<ShardId>,
    plan: &'a Planned,
}

/// Makes the requests of one [`put_all`].
struct Putter<'a, C> {
    cluster: &'a C,
    pace: Pace,
    after_failure: AfterFailure,
    has_failed: AtomicBool,
}

/// Puts the `plans`, and returns their results in the same order. A plan that [`AfterFailure::Stop`] skips has no result.
///
/// Each put replaces the `expected` version, or without one the version that its plan was compared with. A plan without
/// changes is not put, unless the cluster would refuse it: because somebody has changed the target since, for example.
pub async fn put_all<C: Cluster>(
    cluster: &C,
    plans: Vec<Planned>,
    expected: Option<u64>,
    pace: Pace,
    after_failure: AfterFailure,
) -> Vec<Applied<C::Error>> {
    let putter = &Putter {
        cluster,
        pace,
        after_failure,
        has_failed: AtomicBool::new(false),
    };
    let mut results = Vec::from_iter(plans.iter().map(|_| None));
    if plans
        .iter()
        .all(|it| expected.is_none_or(|version| version == it.in_force))
    {
        putter.skip_unchanged(&plans, &mut results).await;
        putter.put_in_batches(&plans, &mut results).await;
    }
    let put = |(plan, result): (Planned, Batched<C::Error>)| async move {
        let result = match result {
            Some(result) => Some(result),
            None => putter.put_singly(&plan, expected).await,
        };
        Ok::<_, Infallible>(result.map(|it| plan.with_result(it)))
    };
    let plans = Vec::from_iter(plans.into_iter().zip(results));
    let Ok(applied) = pace.request_each(plans, |it| &it.0.target, put).await;
    applied.into_iter().flatten().collect()
}

impl<C: Cluster> Putter<'_, C> {
    /// Gives a result to each of the `plans` that changes nothing, if its target still has the version that it was compared with.
    async fn skip_unchanged(&self, plans: &[Planned], results: &mut [Batched<C::Error>]) {
        let unchanged = plans.iter().enumerate();
        let unchanged = unchanged.filter(|(_, it)| it.changes.is_empty());
        let unchanged = Vec::from_iter(unchanged.map(|(place, it)| (place, it.target.clone())));
        if unchanged.is_empty() || !self.cluster.may_put().await {
            return;
        }
        // If nothing changes, nobody was asked to confirm, and the versions have only just been read.
        let versions = if unchanged.len() == plans.len() {
            Vec::from_iter(plans.iter().map(|it| Some(it.in_force)).enumerate())
        } else {
            self.read_versions(unchanged).await
        };
        for (place, version) in versions {
            if let Some(version) = version.filter(|it| *it == plans[place].in_force) {
                let changed = false;
                results[place] = Some(Ok(wire::PutTargetResponse { version, changed }));
            }
        }
    }

    /// The version of each of these named targets, after its place; `None` if it cannot be read.
    async fn read_versions(&self, targets: Vec<(usize, String)>) -> Vec<(usize, Option<u64>)> {
        let names = targets.iter().map(|it| it.1.clone()).collect();
        let mut listing = Listing::read(self.cluster, names).await;
        let targets = targets.into_iter();
        let targets = Vec::from_iter(targets.map(|(place, it)| (place, listing.take(&it), it)));
        // Each read of a shard without a quorum takes a whole timeout, so the first failure ends them.
        let has_failed = &AtomicBool::new(false);
        let read = |(place, listed, name): (usize, Listed, String)| async move {
            if matches!(listed, Listed::Unknown) && has_failed.load(Ordering::Relaxed) {
                return Ok::<_, Infallible>((place, None));
            }
            let target = listed.or_get(self.cluster, &name).await.ok();
            has_failed.fetch_or(target.is_none(), Ordering::Relaxed);
            Ok((place, target.map(|it| it.version)))
        };
        let Ok(versions) = self.pace.request_each(targets, |it| &it.2, read).await;
        versions
    }

    /// Puts those `plans` that have no result yet and share a shard with another. At most [`PUTS_MAX`] are in flight.
    async fn put_in_batches(&self, plans: &[Planned], results: &mut [Batched<C::Error>]) {
        let open = plans.iter().enumerate();
        let open = open.filter(|(place, _)| results[*place].is_none());
        let mut pending = Vec::from_iter(open.map(|(place, plan)| Pending {
            place,
            shard: self.pace.shard_of(&plan.target),
            plan,
        }));
        pending.lean_sort_by_key(|it| it.shard);
        for round in pending.chunks(PUTS_MAX) {
            let requests = Vec::from_iter(batches(round).into_iter().map(|it| self.put_batch(it)));
            let mut answers = stream::iter(requests).buffer_unordered(self.pace.at_once);
            while let Some(answer) = answers.next().await {
                for (place, result) in answer {
                    results[place] = result;
                }
            }
        }
    }

    /// What became of each plan of a batch, after its place.
    async fn put_batch(&self, batch: &[Pending<'_>]) -> Vec<(usize, Batched<C::Error>)> {
        if self.has_stopped() {
            return Vec::new();
        }
        let plans = Vec::from_iter(batch.iter().map(|it| it.plan));
        let results = self.cluster.put_batch(&plans).await;
        let has_failed = results.iter().flatten().any(Result::is_err);
        self.has_failed.fetch_or(has_failed, Ordering::Relaxed);
        batch.iter().map(|it| it.place).zip(results).collect()
    }

    /// `None` if the plan is not put because another has failed.
    async fn put_singly(
        &self,
        plan: &Planned,
        expected: Option<u64>,
    ) -> Option<Result<wire::PutTargetResponse, C::Error>> {
        if self.has_stopped() {
            return None;
        }
        let expected = expected.unwrap_or(plan.in_force);
        let result = self.cluster.put(plan, expected).await;
        self.has_failed.fetch_or(result.is_err(), Ordering::Relaxed);
        Some(result)
    }

    fn has_stopped(&self) -> bool {
        self.after_failure == AfterFailure::Stop && self.has_failed.load(Ordering::Relaxed)
    }
}

/// Divides plans that are sorted by shard into batches of one shard and at most [`APPLY_BATCH_BYTES_MAX`]. Leaves out a plan
/// that would be alone.
fn batches<'a, 'b>(mut pending: &'a [Pending<'b>]) -> Vec<&'a [Pending<'b>]> {
    let mut batches = Vec::new();
    while let Some(first) = pending.first() {
        let mut bytes = 0;
        let fitting = pending.iter().take_while(|it| {
            bytes += it.plan.policy.encoded_len();
            it.shard == first.shard && bytes <= APPLY_BATCH_BYTES_MAX
        });
        let (batch, rest) = pending.split_at(fitting.count().max(1));
        batches.extend((batch.len() > 1).then_some(batch));
        pending = rest;
    }
    batches
}
