//! The scene in which the provider halves its limit on calls.
//!
//! Two woken fleets have a provider each. The policy of one has the caps that were right at first. That of the other has
//! none: its workers pass on the responses, and the cluster follows them. [`report`] judges both by what their providers
//! counted. The scene has a cluster of its own and plays during the run without one, so the demo takes no longer for it.

mod report;

pub(crate) use self::report::Halving;
use super::cluster::Cluster;
use super::fleet::gated::{Caps, Gate, Waiting};
use super::plan::Plan;
use super::policy::{following, policy};
use super::provider::ProviderConfig;
use super::run::GatedRun;
use std::time::Duration;

const TYPED: Gate = Gate {
    name: "typed",
    target: "mock/typed",
    waiting: Waiting::Woken,
    caps: Caps::Typed,
};

const FOLLOWED: Gate = Gate {
    name: "followed",
    target: "mock/followed",
    waiting: Waiting::Woken,
    caps: Caps::Followed,
};

/// Plays the scene on a new cluster of so many nodes.
pub(crate) async fn run(nodes: usize, plan: &Plan) -> anyhow::Result<Halving> {
    let plan = Plan {
        provider: provider(plan),
        ..plan.clone()
    };
    let policies = [
        (TYPED.target, policy(&plan.workload, &plan.provider)),
        (FOLLOWED.target, following(&plan.workload, &plan.provider)),
    ];
    let cluster = Cluster::with_policies(nodes, policies).await?;
    let typed = GatedRun::start(&plan, &cluster, TYPED)?;
    let followed = GatedRun::start(&plan, &cluster, FOLLOWED)?;
    let (typed, followed) = tokio::join!(typed.finish(&plan), followed.finish(&plan));
    cluster.shutdown().await;
    let counts = [&typed.measured.counts, &followed.measured.counts];
    anyhow::ensure!(
        counts.iter().all(|it| it.overruns == 0),
        "the provider's records overflowed, so the run is not valid"
    );
    let ungated_calls = typed.ungated_calls + followed.ungated_calls;
    Ok(Halving::judge(&plan, counts, ungated_calls))
}

/// The plan's provider, with a window of whole seconds, since its headers can state no other.
fn provider(plan: &Plan) -> ProviderConfig {
    let config = &plan.provider;
    let window = Duration::from_secs(config.window_s());
    let scaled = |cap: u64| (cap as f64 * window.div_duration_f64(config.window)).round() as u64;
    ProviderConfig {
        cap_requests: scaled(config.cap_requests),
        cap_tokens: scaled(config.cap_tokens),
        window,
        halves_after: Some(Duration::from_secs(plan.halving_second())),
        ..config.clone()
    }
}
