//! Plans and applies changes of policies, for `weir ctl` and for the HTTP API alike.
//!
//! 1. [`plan_all`] reads each target of a file from the [`Cluster`] and compares it with the file. The result is a `plan`:
//!    the keys that change, and the [`warnings`] for the file's author.
//! 2. The caller shows the plans, and may stop there.
//! 3. [`put_all`] puts them. Each replaces only the version that it was compared with, so that nobody overwrites a change
//!    that they have not seen.
//!
//! The planner needs no server. Its caller says how the cluster is reached, at what `pace`, and what happens
//! [after a failed put](AfterFailure).

mod pace;
mod plan;
#[cfg(test)]
mod tests;
pub mod warnings;

pub use self::pace::{Order, Pace};
pub use self::plan::{Applied, Planned, Warning};

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::sync::atomic::{AtomicBool, Ordering};
use weir_policy::FileTarget;
use weir_proto::v1 as wire;

/// The requests that the planner makes of a cluster.
pub trait Cluster: Sync {
    /// Why a request has failed.
    type Error: Send;

    /// The target with its policy in force; `None` if it does not exist.
    fn get(
        &self,
        target: &str,
    ) -> impl Future<Output = Result<Option<wire::Target>, Self::Error>> + Send;

    /// Puts the plan's policy if the target has the `expected` version, where 0 means that it does not exist.
    fn put(
        &self,
        plan: &Planned,
        expected: u64,
    ) -> impl Future<Output = Result<wire::PutTargetResponse, Self::Error>> + Send;

    /// Fails if the nodes have no profile for the `provider` of the plan's policy. A file alone cannot tell that.
    fn check_provider(
        &self,
        plan: &Planned,
        provider: &str,
    ) -> impl Future<Output = Result<(), Self::Error>> + Send;

    /// Runs [`Planned::of_file`]. That takes long for a large policy, so a node does it on another thread.
    fn compare(
        &self,
        current: wire::Target,
        file: FileTarget,
    ) -> impl Future<Output = Result<Planned, Self::Error>> + Send {
        async move { Ok(Planned::of_file(&current, file)) }
    }
}

/// What becomes of the remaining plans once a put has failed. Puts that have begun are finished in both cases.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AfterFailure {
    /// They are put. This suits a caller that reports a result for each target.
    Continue,
    /// They are not put. This suits a caller that answers with one error, which should not wait for many more timeouts.
    Stop,
}

/// A plan for each of the valid `targets` of a file, in their order. Changes nothing.
///
/// # Errors
/// A target could not be read or compared, or names an unknown provider.
pub async fn plan_all<C: Cluster>(
    cluster: &C,
    targets: Vec<FileTarget>,
    pace: Pace,
) -> Result<Vec<Planned>, C::Error> {
    let plan = |file: FileTarget| async move {
        let current = cluster.get(&file.name).await?;
        cluster.compare(current.unwrap_or_default(), file).await
    };
    let plans = pace.request_each(targets, |it| &it.name, plan).await?;
    let mut checked = BTreeSet::new();
    for plan in &plans {
        if let Some(provider) = plan.policy.provider.clone()
            && checked.insert(provider.clone())
        {
            cluster.check_provider(plan, &provider).await?;
        }
    }
    Ok(plans)
}

/// Puts the `plans`, and returns their results in the same order. A plan that [`AfterFailure::Stop`] skips has no result.
///
/// Each put replaces the `expected` version, or without one the version that its plan was compared with. A plan without
/// changes is put too, so that it fails if somebody has changed the target since.
pub async fn put_all<C: Cluster>(
    cluster: &C,
    plans: Vec<Planned>,
    expected: Option<u64>,
    pace: Pace,
    after_failure: AfterFailure,
) -> Vec<Applied<C::Error>> {
    let has_failed = &AtomicBool::new(false);
    let put = |plan: Planned| async move {
        if after_failure == AfterFailure::Stop && has_failed.load(Ordering::Relaxed) {
            return Ok::<_, Infallible>(None);
        }
        let result = cluster.put(&plan, expected.unwrap_or(plan.in_force)).await;
        has_failed.fetch_or(result.is_err(), Ordering::Relaxed);
        Ok(Some(plan.with_result(result)))
    };
    let Ok(results) = pace.request_each(plans, |it| &it.target, put).await;
    results.into_iter().flatten().collect()
}
