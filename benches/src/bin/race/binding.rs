//! Prepaid calls under a cap that binds: the fullest window, the use of the cap, the shares, and what a lone call waits.
//!
//! Three tenants with the weights 1, 2 and 3 call as fast as they may, each with a client and a thread of its own, and a fourth
//! makes a call now and then. The same runs beside it with single asks, under a cap that those can reach, to show what the
//! lone call waits without prepaid grants.

use crate::cluster::Cluster;
use crate::load::{PATIENCE, TOKENS_ESTIMATED, TOKENS_USED, up_to};
use crate::report::Bound::{AtLeast, AtMost};
use crate::report::{self, Verdict, table};
use crate::{tools, weir};
use anyhow::Context;
use std::time::{Duration, Instant};
use tokio::task::JoinSet;
use weir_admission::limits::HORIZON_DEFAULT;
use weir_client::wire::Policy;
use weir_client::{Client, Error, Mode, Options, Outcome};
use weir_kit::stats::{percentile, worst_window};

const WEIGHTS: [(&str, u32); 3] = [("light", 100), ("middle", 200), ("heavy", 300)];
/// Of each of these tenants.
const CALLERS: u32 = 16;
/// Calls a second that the cap allows where they ask singly.
const SINGLE_RATE: u32 = 500;
const LONE_PAUSE: Duration = Duration::from_millis(50);
/// The first begins with an empty window and is not judged, except that it must keep the cap.
const PERIODS: u32 = 3;

#[derive(clap::Args)]
pub(crate) struct Plan {
    /// Periods of the cap that binds, in seconds. Each runs for three of them
    #[arg(long, value_delimiter = ',', default_value = "2,10,60", value_parser = up_to(120))]
    periods: Vec<u32>,
    /// Calls a second that this cap allows
    #[arg(long, default_value = "100000", value_parser = up_to(1_000_000))]
    rate: u32,
}

/// One target under its load.
#[derive(Clone)]
struct Run {
    options: Options,
    target: String,
    cap: u64,
    period: Duration,
    begun: Instant,
}

/// What one tenant saw: when each call was sent, in microseconds, and how long it had waited.
#[derive(Default)]
struct Sent {
    at_us: Vec<u64>,
    waits_ms: Vec<f64>,
}

struct Figures {
    /// Parts of the cap.
    fullest: f64,
    used: f64,
    /// They should be 1, 2 and 3.
    shares: Vec<f64>,
    /// The median and the 90th percentile.
    lone_ms: [f64; 2],
}

pub(crate) async fn run(plan: &Plan) -> anyhow::Result<()> {
    let mut cluster = Cluster::start(&tools::weir()?, 1, "").await?;
    let mut verdicts = Vec::new();
    table("cap | asks | fullest window | used | shares | lone call, p50 / p90, ms");
    for (number, seconds) in plan.periods.iter().enumerate() {
        let mut prepare = async |rate: u32, prepaid: bool| {
            let target = format!("binding/{number}-{prepaid}");
            let cap = u64::from(rate) * u64::from(*seconds);
            let period = Duration::from_secs((*seconds).into());
            let client = &cluster.client;
            let put = async || {
                Ok(client
                    .put_target(&target, policy(cap, period), None)
                    .await?)
            };
            cluster.nodes.retry(PATIENCE, put).await?;
            anyhow::Ok(Run {
                options: cluster.nodes.options().mode(Mode::Closed).prepaid(prepaid),
                target,
                cap,
                period,
                begun: Instant::now(),
            })
        };
        let single = prepare(plan.rate.min(SINGLE_RATE), false).await?;
        let prepaid = prepare(plan.rate, true).await?;
        let (with, without) = tokio::try_join!(prepaid.measure(), single.measure())?;
        with.print(&prepaid, "prepaid");
        without.print(&single, "single");
        verdicts.extend(with.judge(&without, *seconds));
    }
    report::verdicts(&verdicts);
    Ok(())
}

/// With the default burst, after which capacity comes in waves.
fn policy(cap: u64, period: Duration) -> Policy {
    let mut policy = weir::policy();
    for (limit, each) in policy.limits.iter_mut().zip([1, TOKENS_ESTIMATED]) {
        limit.cap = cap * u64::from(each);
        (limit.per_us, limit.burst_us) = (micros(period), None);
    }
    policy.tenant_weights = WEIGHTS.map(|(name, it)| (name.to_owned(), it)).into();
    policy
}

fn micros(time: Duration) -> u64 {
    u64::try_from(time.as_micros()).unwrap_or(u64::MAX)
}

impl Run {
    async fn measure(&self) -> anyhow::Result<Figures> {
        let floods = WEIGHTS.map(|(tenant, _)| self.spawn(tenant, CALLERS, None));
        let lone = self.spawn("lone", 1, Some(LONE_PAUSE));
        let mut sent = Vec::new();
        for tenant in floods {
            sent.push(tenant.await.context("a tenant's thread failed")??.at_us);
        }
        let lone = lone.await.context("a tenant's thread failed")??;
        Ok(Figures::of(&sent, &lone, self.cap, micros(self.period)))
    }

    /// Not a blocking task, for which an interrupted program would wait.
    fn spawn(
        &self,
        tenant: &'static str,
        callers: u32,
        pause: Option<Duration>,
    ) -> tokio::sync::oneshot::Receiver<anyhow::Result<Sent>> {
        let (run, (sender, result)) = (self.clone(), tokio::sync::oneshot::channel());
        let work = move || {
            let mut builder = tokio::runtime::Builder::new_current_thread();
            builder.enable_all().build()?.block_on(async {
                let client = Client::new(run.options.clone())?;
                let caller = |_| run.clone().call(client.clone(), tenant, pause);
                let mut all = Sent::default();
                for sent in (0..callers)
                    .map(caller)
                    .collect::<JoinSet<_>>()
                    .join_all()
                    .await
                {
                    let sent = sent?;
                    all.at_us.extend(sent.at_us);
                    all.waits_ms.extend(sent.waits_ms);
                }
                client.shutdown().await;
                Ok(all)
            })
        };
        std::thread::spawn(move || sender.send(work()).is_ok());
        result
    }

    async fn call(
        self,
        client: Client,
        tenant: &str,
        pause: Option<Duration>,
    ) -> anyhow::Result<Sent> {
        let (mut sent, until) = (Sent::default(), self.begun + PERIODS * self.period);
        loop {
            let asked_at = Instant::now();
            let Some(left) = until.checked_duration_since(asked_at) else {
                return Ok(sent);
            };
            let call = weir::call(&self.target, tenant.to_owned());
            let mut guard = match tokio::time::timeout(left, client.admit_wait(&call)).await {
                Ok(Err(Error::Unavailable { .. })) | Err(_) => continue,
                Ok(guard) => guard?,
            };
            // A time before a good check is one at which the call may be sent, however long this thread stalls.
            let mut at = Instant::now();
            while !guard.is_current() {
                guard = guard.renew().await?;
                at = Instant::now();
            }
            sent.at_us.push(micros(at - self.begun));
            guard
                .settle(Outcome::Ok, [("tokens", TOKENS_USED.into())])
                .await?;
            if let Some(pause) = pause {
                if asked_at >= self.begun + self.period {
                    sent.waits_ms.push((at - asked_at).as_secs_f64() * 1e3);
                }
                tokio::time::sleep(pause).await;
            }
        }
    }
}

impl Figures {
    fn of(floods: &[Vec<u64>], lone: &Sent, cap: u64, period_us: u64) -> Figures {
        let judged = period_us..u64::from(PERIODS) * period_us;
        let count = |at_us: &Vec<u64>| at_us.iter().filter(|at| judged.contains(at)).count() as f64;
        let flooded: f64 = floods.iter().map(count).sum();
        let all = floods.iter().flatten().chain(&lone.at_us);
        Figures {
            fullest: worst_window(all.map(|at| (*at, 1)), period_us).units as f64 / cap as f64,
            used: (flooded + count(&lone.at_us)) / f64::from(PERIODS - 1) / cap as f64,
            shares: floods.iter().map(|it| 6.0 * count(it) / flooded).collect(),
            lone_ms: [50, 90].map(|at| percentile(lone.waits_ms.iter().copied(), at)),
        }
    }

    fn print(&self, run: &Run, asks: &str) {
        let shares = Vec::from_iter(self.shares.iter().map(|it| format!("{it:.2}")));
        let [p50, p90] = self.lone_ms;
        println!(
            "| {} per {} s | {asks} | {:.4} | {:.1} % | {} | {p50:.1} / {p90:.1} |",
            run.cap,
            run.period.as_secs(),
            self.fullest,
            100.0 * self.used,
            shares.join(" : "),
        );
    }

    fn judge(&self, single: &Figures, seconds: u32) -> [Verdict; 4] {
        let errors = self.shares.iter().zip([1.0, 2.0, 3.0]);
        let errors = errors.map(|(share, due)| 100.0 * (share / due - 1.0).abs());
        let error = errors.max_by(f64::total_cmp).unwrap_or(f64::NAN);
        let ([_, with], [_, without]) = (self.lone_ms, single.lone_ms);
        let horizon_ms = HORIZON_DEFAULT as f64 / 1e3;
        [
            (
                "fullest window, % of the cap",
                100.0 * self.fullest,
                AtMost(100.0),
            ),
            ("cap used, %", 100.0 * self.used, AtLeast(98.0)),
            ("largest error of a share, %", error, AtMost(2.0)),
            (
                "further wait of a lone call, p90, ms",
                with - without,
                AtMost(horizon_ms),
            ),
        ]
        .map(|(what, figure, bound)| {
            Verdict::new(format!("per {seconds} s: {what}"), figure, bound)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_period_counts_only_for_the_fullest_window() {
        let floods = [
            vec![1, 2, 3, 4, 5, 100],
            vec![150, 200],
            vec![120, 250, 299, 300],
        ];
        let figures = Figures::of(&floods, &Sent::default(), 4, 100);
        assert_eq!((figures.fullest, figures.used), (1.5, 0.75));
        assert_eq!(figures.shares, [1.0, 2.0, 3.0]);
    }
}
