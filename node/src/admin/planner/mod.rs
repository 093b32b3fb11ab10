//! Plans and applies changes of policies, for `weir ctl` and for the HTTP API alike.
//!
//! 1. [`plan_all`] reads the targets of a file from the [`Cluster`], many from a `listing`, and compares them with the file.
//!    The result is a `plan` for each: the keys that change, and the [`warnings`] for the file's author.
//! 2. The caller shows the plans, and may stop there. It has to if one [would be refused](Planned::refused_credit), so that a
//!    file is not applied in part.
//! 3. [`put_all`] `put`s those that change something, in batches. Each replaces only the version that it was compared
//!    with, so that nobody overwrites a change that they have not seen.
//!
//! The planner needs no server. Its caller says how the cluster is reached, at what `pace`, and what happens
//! [after a failed put](AfterFailure).

mod inheritance;
mod listing;
mod pace;
mod plan;
mod put;
#[cfg(test)]
mod tests;
pub mod warnings;

pub use self::listing::Listing;
pub use self::pace::Pace;
pub use self::plan::{Applied, Planned, Warning};
pub use self::put::{AfterFailure, put_all};

use self::listing::Listed;
use crate::access::confinement_warning;
use std::collections::BTreeSet;
use weir_policy::FileTarget;
use weir_proto::v1 as wire;

/// What became of a put in a batch. `None` if it is to be made singly, for example because the node was too old for batches.
pub type Batched<E> = Option<Result<wire::PutTargetResponse, E>>;

/// The requests that the planner makes of a cluster.
pub trait Cluster: Sync {
    /// Why a request has failed.
    type Error: Send;

    /// The target with its policy in force; `None` if it does not exist.
    fn get(
        &self,
        target: &str,
    ) -> impl Future<Output = Result<Option<wire::Target>, Self::Error>> + Send;

    /// Adds the cluster's targets to the `listing`, as far as that takes reading about `most` of them. A failure only
    /// leaves it incomplete.
    fn list(&self, listing: &mut Listing, most: usize) -> impl Future<Output = ()> + Send;

    /// True if the caller is known to have the role for puts. Otherwise no put is skipped, so that the cluster refuses it.
    fn may_put(&self) -> impl Future<Output = bool> + Send;

    /// Puts several `plans` for the same shard in one request, each in place of the version that it was compared with.
    /// Returns what became of them, in their order.
    fn put_batch(
        &self,
        plans: &[&Planned],
    ) -> impl Future<Output = Vec<Batched<Self::Error>>> + Send;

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

    /// What the plan's policy would do to the target's quotas and its credit; `None` if the cluster cannot tell. A put must not fail for that.
    fn preview(
        &self,
        plan: &Planned,
    ) -> impl Future<Output = Option<wire::PreviewTargetResponse>> + Send;

    /// The status of all nodes; empty if the cluster cannot tell. A put must not fail for that.
    fn nodes(&self) -> impl Future<Output = Vec<wire::NodeStatus>> + Send;

    /// The patterns of the targets that confined clients may call; empty if the cluster does not tell. A put must not fail for that.
    fn confined_targets(&self) -> impl Future<Output = Vec<String>> + Send;

    /// Runs [`Planned::of_file`]. That takes long for a large policy, so a node does it on another thread.
    fn compare(
        &self,
        current: wire::Target,
        file: FileTarget,
    ) -> impl Future<Output = Result<Planned, Self::Error>> + Send {
        async move { Ok(Planned::of_file(&current, file)) }
    }
}

/// Adds to a plan what its limits inherit and which credit it loses, if any limit that this concerns has changed.
pub async fn preview(cluster: &impl Cluster, plan: &mut Planned) {
    if plan.changes_quotas
        && let Some(preview) = cluster.preview(plan).await
    {
        plan.add_preview(preview);
    }
}

/// Warns if any of the `plans` asks for notices that some node cannot send. The remedy is the same for all, so only the first
/// gets the warning.
pub async fn warn_of_webhooks(cluster: &impl Cluster, plans: &mut [Planned]) {
    let mut plans = plans.iter_mut();
    if let Some(plan) = plans.find(|it| warnings::asks_for_notices(&it.policy)) {
        let warning = warnings::of_webhooks(&cluster.nodes().await);
        plan.warnings.extend(warning.map(Warning::OfEffect));
    }
}

/// Warns in each of the `plans` that changes a policy and leaves a confined tenant without limits of its own.
pub async fn warn_of_confined(cluster: &impl Cluster, plans: &mut [Planned]) {
    if plans.iter().all(|it| it.changes.is_empty()) {
        return;
    }
    let mut confined = cluster.confined_targets().await;
    confined.sort();
    confined.dedup();
    for plan in plans.iter_mut().filter(|it| !it.changes.is_empty()) {
        let warning = confinement_warning(&plan.target, &plan.policy, &confined);
        plan.warnings.extend(warning.map(Warning::OfEffect));
    }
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
    let names = targets.iter().map(|it| it.name.clone()).collect();
    let mut listing = Listing::read(cluster, names).await;
    let targets = Vec::from_iter(targets.into_iter().map(|it| (listing.take(&it.name), it)));
    let plan = |(listed, file): (Listed, FileTarget)| async move {
        let current = listed.or_get(cluster, &file.name).await?;
        let mut plan = cluster.compare(current, file).await?;
        preview(cluster, &mut plan).await;
        Ok(plan)
    };
    let mut plans = pace.request_each(targets, |it| &it.1.name, plan).await?;
    warn_of_webhooks(cluster, &mut plans).await;
    warn_of_confined(cluster, &mut plans).await;
    let mut checked = BTreeSet::new();
    for plan in &plans {
        let mut names = Vec::from_iter(plan.policy.provider.clone());
        names.extend((plan.policy.upstreams.iter()).filter_map(|it| it.profile.clone()));
        for name in names {
            if checked.insert(name.clone()) {
                cluster.check_provider(plan, &name).await?;
            }
        }
    }
    Ok(plans)
}
