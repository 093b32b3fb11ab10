//! `kill -9` of the node that decides, while workers call. Afterwards its successor's books are compared with theirs.

use crate::cluster::Cluster;
use crate::load::{PATIENCE, TENANTS, TOKENS_ESTIMATED, tenant, up_to};
use crate::report::{self, Bound, Verdict};
use crate::valkey::{self, Connection, Durability, Script, Valkey};
use crate::{tools, weir};
use anyhow::Context;
use futures::future::try_join_all;
use std::cell::Cell;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};
use weir_client::Client;
use weir_kit::stats::percentile;
use weir_kit::{Program, Signal};

const WORKERS: u32 = 64;
/// A worker's call to its provider.
const CALL: Duration = Duration::from_millis(5);
/// Load before the kill, in milliseconds. It varies, so that the kill falls anywhere between two heartbeats.
const LEAD_IN_MS: std::ops::Range<u64> = 300..400;
/// How often Valkey's watchdog pings: as often as Weir's leader is heard. It promotes at the first failure, which is
/// faster than a real one could safely be.
const PING_EVERY: Duration = Duration::from_millis(100);

#[derive(clap::Args)]
pub(crate) struct Plan {
    /// Kills of each system
    #[arg(long, default_value = "10", value_parser = up_to(500))]
    kills: u32,
}

/// What the workers saw of one kill.
#[derive(Default)]
struct Witness {
    killed_at: Cell<Option<Instant>>,
    /// From the kill to the first admission that was asked for after it.
    gap: Cell<Option<Duration>>,
    admitted: Cell<f64>,
    ungated: Cell<f64>,
}

struct Kill {
    gap_s: f64,
    admitted: f64,
    ungated: f64,
    charged: f64,
}

impl Witness {
    /// Calls until the gap is over. `ask` returns false for a call that goes out ungated.
    async fn work(&self, mut ask: impl AsyncFnMut() -> anyhow::Result<bool>) -> anyhow::Result<()> {
        while self.gap.get().is_none() {
            let killed_at = self.killed_at.get();
            if ask().await? {
                self.admitted.update(|count| count + 1.0);
                self.gap
                    .update(|gap| gap.or(killed_at.map(|at| at.elapsed())));
            } else {
                self.ungated.update(|count| count + 1.0);
            }
            sleep(CALL).await;
        }
        Ok(())
    }

    /// Runs the workers, and `kill` once they are under way.
    async fn watch<W: Future<Output = anyhow::Result<()>>>(
        &self,
        worker: impl Fn(String) -> W,
        kill: impl FnOnce() -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        let workers = try_join_all((0..WORKERS).map(|number| worker(tenant(number % TENANTS))));
        let killer = async {
            sleep(Duration::from_millis(rand::random_range(LEAD_IN_MS))).await;
            self.killed_at.set(Some(Instant::now()));
            kill()
        };
        let both = timeout(PATIENCE, async { tokio::try_join!(workers, killer) });
        both.await.context("no successor")?.map(drop)
    }

    fn against(&self, charged: f64) -> Kill {
        Kill {
            gap_s: self.gap.get().map_or(f64::NAN, |gap| gap.as_secs_f64()),
            admitted: self.admitted.get(),
            ungated: self.ungated.get(),
            charged,
        }
    }
}

pub(crate) async fn run(plan: &Plan) -> anyhow::Result<()> {
    let program = tools::valkey()?;
    let mut cluster = Cluster::start(&tools::weir()?, 1, "").await?;
    let (mut weir, mut valkey) = (Vec::new(), Vec::new());
    for _ in 0..plan.kills {
        weir.push(kill_leader(&mut cluster).await?);
        valkey.push(kill_primary(&program).await?);
    }
    let gap_s = |kills: &[Kill], percent| percentile(kills.iter().map(|it| it.gap_s), percent);
    let sum = |kills: &[Kill], figure: fn(&Kill) -> f64| {
        kills.iter().map(|it| figure(it).max(0.0)).sum::<f64>()
    };
    let surplus = |it: &Kill| it.charged - it.admitted - it.ungated;
    report::table(
        "system | kills | first answer: p50 / p99, s | admitted | ungated | sent, but not charged | charged twice",
    );
    for (system, kills) in [("Weir", &weir), ("Valkey", &valkey)] {
        println!(
            "| {system} | {} | {:.2} / {:.2} | {} | {} | {} | {} |",
            kills.len(),
            gap_s(kills, 50),
            gap_s(kills, 99),
            sum(kills, |it| it.admitted),
            sum(kills, |it| it.ungated),
            sum(kills, |it| it.admitted + it.ungated - it.charged),
            sum(kills, surplus),
        );
    }
    report::verdicts(&[
        Verdict::new(
            "p99 of Weir's first answer, s",
            gap_s(&weir, 99),
            Bound::AtMost(1.5),
        ),
        Verdict::new(
            "calls that Weir charged twice",
            sum(&weir, surplus),
            Bound::AtMost(0.0),
        ),
    ]);
    Ok(())
}

/// Nodes and client have their default settings.
async fn kill_leader(cluster: &mut Cluster) -> anyhow::Result<Kill> {
    cluster.lead_from_first().await?;
    let client = &cluster.client.clone();
    let target = &cluster.targets.first().context("no target")?.clone();
    let before = requests_used(client, target).await?;
    let witness = Witness::default();
    let worker = |tenant: String| {
        witness.work(async move || {
            let guard = client
                .admit_wait(&weir::call(target, tenant.clone()))
                .await?;
            Ok(guard.detach().is_some())
        })
    };
    witness
        .watch(worker, || cluster.nodes.node(1)?.signal(Signal::KILL))
        .await?;
    // Delivers the reports of ungated calls.
    client.clone().shutdown().await;
    let charged = requests_used(client, target).await? - before;
    cluster.restart(1).await?;
    Ok(witness.against(charged))
}

async fn requests_used(client: &Client, target: &str) -> anyhow::Result<f64> {
    let limits = client.get_target(target).await?.limits;
    let requests = limits.iter().find(|limit| limit.name == "requests");
    Ok(requests.context("no limit")?.used as f64)
}

/// The replica follows asynchronously. A worker that gets no answer sends its call anyway.
async fn kill_primary(program: &Program) -> anyhow::Result<Kill> {
    let valkey = Valkey::start(program, Durability::Wait).await?;
    let mut gate = valkey.prepare(Script::Literal, 0).await?;
    gate.durability = Durability::None;
    let successor = valkey.replica.context("no replica")?;
    let mut replica = Connection::open(successor).await?;
    Script::Literal.load(&mut replica).await?;
    let (gate, primary, witness) = (&gate, &Cell::new(gate.address), Witness::default());
    let worker = |tenant: String| {
        let mut kept = None;
        witness.work(async move || {
            let ask = async {
                let mut connection = match kept.take() {
                    Some(connection) => connection,
                    None => Connection::open(primary.get()).await?,
                };
                // Time stands still, so that the bucket's level counts the charges.
                gate.push(
                    &mut connection,
                    "admit",
                    "0",
                    &tenant,
                    &TOKENS_ESTIMATED.to_string(),
                );
                gate.confirm(&mut connection, 1).await.map(|()| connection)
            };
            kept = ask.await.ok();
            Ok(kept.is_some())
        })
    };
    let watchdog = async {
        let mut watched = Connection::open(gate.address).await?;
        while watched.call(&["PING"]).await.is_ok() {
            sleep(PING_EVERY).await;
        }
        replica.call(&["REPLICAOF", "NO", "ONE"]).await?;
        primary.set(successor);
        Ok(())
    };
    let kill = || {
        valkey
            .servers
            .first()
            .context("no primary")?
            .signal(Signal::KILL)
    };
    tokio::try_join!(witness.watch(worker, kill), watchdog)?;
    Ok(witness.against(valkey::charged(&mut replica).await?))
}
