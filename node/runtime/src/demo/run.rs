//! Runs the demo: once with retries only and beside it the halving of a limit and the death of an upstream, once through the
//! cluster, then the report.

use super::cluster::Cluster;
use super::dying::{self, Dying};
use super::fleet::chat::Chat;
use super::fleet::gated::{Gate, Gated};
use super::fleet::ungated::Ungated;
use super::fleet::{Activity, Fleet};
use super::gap::GapWatch;
use super::halving::{self, Halving};
use super::limits::DRAIN_MAX;
use super::plan::{DemoArgs, Plan};
use super::progress::report_until_end;
use super::provider::Provider;
use super::report::{Failover, Measured, Report, Summary, wrapped};
use anyhow::Context as _;
use futures::future::LocalBoxFuture;
use serde::Serialize;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use weir_node::signals;

/// What `--json` prints.
#[derive(Serialize)]
struct Printed {
    #[serde(flatten)]
    summary: Summary,
    halving: Halving,
    dying: Dying,
}

/// Runs the fleets and returns the report to print. Progress goes to stderr.
///
/// # Errors
/// The demo cannot start or is interrupted, or its figures are not valid.
pub fn run(args: DemoArgs) -> LocalBoxFuture<'static, anyhow::Result<String>> {
    Box::pin(run_and_report(args))
}

async fn run_and_report(args: DemoArgs) -> anyhow::Result<String> {
    let plan = Plan::new(&args);
    eprintln!("{}\n", wrapped(&plan.words()));
    let (report, halving, dying) = tokio::select! {
        biased;
        () = signals::stop_or_hangup() => anyhow::bail!("interrupted"),
        report = run_both(&args, &plan) => report?,
    };
    let overruns = report.fleets().map(|(_, fleet)| fleet.counts.overruns);
    anyhow::ensure!(
        overruns.iter().all(|count| *count == 0),
        "the provider's records overflowed, so the run is not valid"
    );
    if args.json {
        let printed = Printed {
            summary: report.summary(),
            halving,
            dying,
        };
        return Ok(serde_json::to_string_pretty(&printed)? + "\n");
    }
    let parts = [
        report.tables(),
        wrapped(&report.words()),
        wrapped(&report.notes()),
        halving.table(),
        wrapped(&halving.words()),
        dying.table(),
        wrapped(&dying.words()),
    ];
    Ok(format!("\n{}\n", parts.join("\n\n")))
}

async fn run_both(args: &DemoArgs, plan: &Plan) -> anyhow::Result<(Report, Halving, Dying)> {
    let (ungated, halving, dying) = tokio::try_join!(
        run_ungated(plan),
        halving::run(args.nodes, plan),
        dying::run(plan)
    )?;
    let cluster = Cluster::start(args.nodes, plan).await?;
    Ok((run_gated(plan, cluster, ungated).await?, halving, dying))
}

/// Runs the fleet with retries only.
pub(crate) async fn run_ungated(plan: &Plan) -> anyhow::Result<Measured> {
    let provider =
        Provider::start(plan.provider.clone()).context("cannot start the mock provider")?;
    let activity = Arc::new(Ungated::new(Chat::new(provider.address())));
    let fleet = start(plan, &provider, &activity)?;
    report_until_end("ungated", plan, &provider).await;
    let (counts, asks) = (provider.counts(), activity.sends());
    let figures = fleet.stop(DRAIN_MAX).await;
    Ok(Measured {
        counts,
        figures,
        asks,
        span: plan.span(),
        failover: None,
    })
}

fn start<A: Activity>(
    plan: &Plan,
    provider: &Provider,
    activity: &Arc<A>,
) -> anyhow::Result<Fleet<A>> {
    let warm = provider.epoch() + Duration::from_secs(plan.warm_seconds);
    Ok(Fleet::start(
        plan.workload.clone(),
        Arc::clone(activity),
        warm,
    )?)
}

/// Runs a woken and a sleeping copy of the fleet through a cluster, and returns the report on all three.
pub(crate) async fn run_gated(
    plan: &Plan,
    mut cluster: Cluster,
    ungated: Measured,
) -> anyhow::Result<Report> {
    let woken = GatedRun::start(plan, &cluster, Gate::WOKEN)?;
    let sleeping = GatedRun::start(plan, &cluster, Gate::SLEEPING)?;
    let half_way = plan.half_way(woken.provider.epoch());
    let watches = [Arc::clone(&woken.gaps), Arc::clone(&sleeping.gaps)];
    let kill = async {
        if plan.kill_leader {
            tokio::time::sleep_until(half_way).await;
            for gaps in watches {
                gaps.killed(Instant::now());
            }
            let leader = cluster.kill_leader().await?;
            eprintln!("killed node {leader}, which led the targets' shard");
        }
        anyhow::Ok(())
    };
    let (killed, woken, sleeping) = tokio::join!(kill, woken.finish(plan), sleeping.finish(plan));
    killed.context("cannot kill the leader")?;
    Ok(Report {
        workload: plan.workload.clone(),
        window: plan.provider.window,
        weir: woken.measured,
        sleeping: sleeping.measured,
        ungated,
        failover: woken.failover,
        ungated_calls: woken.ungated_calls,
        sleeping_ungated_calls: sleeping.ungated_calls,
    })
}

/// A running fleet behind the cluster, with a provider of its own.
pub(super) struct GatedRun {
    gate: Gate,
    provider: Provider,
    gaps: Arc<GapWatch>,
    activity: Arc<Gated>,
    fleet: Fleet<Gated>,
}

/// The result of a [`GatedRun`].
pub(super) struct GatedResult {
    pub(super) measured: Measured,
    failover: Option<Failover>,
    pub(super) ungated_calls: u64,
}

impl GatedRun {
    pub(super) fn start(plan: &Plan, cluster: &Cluster, gate: Gate) -> anyhow::Result<GatedRun> {
        let provider =
            Provider::start(plan.provider.clone()).context("cannot start the mock provider")?;
        let gaps = Arc::new(GapWatch::new(Instant::now()));
        let clients = cluster.clients(plan.workload.workers)?;
        let (chat, counts) = (Chat::new(provider.address()), plan.provider.counts);
        let activity = Arc::new(Gated::new(gate, counts, chat, clients, Arc::clone(&gaps)));
        let fleet = start(plan, &provider, &activity)?;
        Ok(GatedRun {
            gate,
            provider,
            gaps,
            activity,
            fleet,
        })
    }

    /// Waits for the end of the run.
    pub(super) async fn finish(self, plan: &Plan) -> GatedResult {
        report_until_end(self.gate.name, plan, &self.provider).await;
        let gap = self.gaps.longest(Instant::now());
        let (counts, asks) = (self.provider.counts(), self.activity.asks());
        let figures = self.fleet.stop(DRAIN_MAX).await;
        self.activity.log_stats();
        let epoch = self.provider.epoch();
        let seconds = |at: Instant| usize::try_from((at - epoch).as_secs()).unwrap_or(usize::MAX);
        let killed = self.gaps.killed_at().zip(gap);
        let failover = killed.map(|(at, gap)| seconds(at)..seconds(gap.to).saturating_add(1));
        GatedResult {
            measured: Measured {
                counts,
                figures,
                asks,
                span: plan.span(),
                failover,
            },
            failover: gap.map(|gap| Failover { gap: gap.length() }),
            ungated_calls: self.activity.ungated(),
        }
    }
}
