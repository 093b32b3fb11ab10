//! A trial: callers in a closed loop, in a process of their own.
//!
//! That process gets a [`Load`] as JSON. It warms up and prints an empty line, waits for one, runs, prints a [`Tally`],
//! and ends with its input. So the servers are idle whenever their counters are read.
//! `client/python/benches/race_load.py` does the same in Python.

pub(crate) mod http;

use crate::{valkey, weir};
use anyhow::{Context, ensure};
use clap::ValueEnum;
use futures::future::try_join_all;
use serde::{Deserialize, Serialize};
use std::process::Stdio;
use std::time::{Duration, Instant};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader, Lines};
use tokio::process::{Child, ChildStdout};
use tokio::task::JoinSet;
use weir_kit::stats::percentile;
use weir_kit::{Program, cpu_time};

/// The longest wait for servers to start, elect or move replicas; generous, for Valgrind and busy machines.
pub(crate) const PATIENCE: Duration = Duration::from_secs(180);
/// Every call is one request and is admitted for so many tokens ...
pub(crate) const TOKENS_ESTIMATED: u32 = 800;
/// ... of which it uses these.
pub(crate) const TOKENS_USED: u32 = 700;
/// Active tenants, unless their number is what is measured.
pub(crate) const TENANTS: u32 = 6;

/// What a caller repeats.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Work {
    Admit,
    AdmitRelease,
    /// An admission of a call to a language model. Only Weir's client in Rust makes this and the next.
    #[value(skip)]
    AdmitModel,
    /// The same, and a release with the provider's response.
    #[value(skip)]
    AdmitRespond,
}

/// Whom the callers ask.
#[derive(Serialize, Deserialize)]
#[serde(tag = "system", rename_all = "lowercase")]
pub(crate) enum Gate {
    Weir(weir::Gate),
    Http(http::Gate),
    Valkey(valkey::Gate),
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Load {
    pub(crate) gate: Gate,
    pub(crate) work: Work,
    pub(crate) outstanding: u32,
    /// Calls take them in turn.
    pub(crate) tenants: u32,
    /// Callers go on until this time has passed and each has made `rounds` calls. The warm-up takes a fifth of the time.
    pub(crate) seconds: f64,
    pub(crate) rounds: u32,
}

/// Parses the length of a trial. Every latency is kept, so there is a limit.
pub(crate) fn seconds(text: &str) -> anyhow::Result<f64> {
    let seconds = text.parse()?;
    ensure!(
        (0.01..=600.0).contains(&seconds),
        "must be from 0.01 to 600"
    );
    Ok(seconds)
}

/// Parses a number from 1 to `most`.
pub(crate) fn up_to(most: i64) -> clap::builder::RangedI64ValueParser<u32> {
    clap::value_parser!(u32).range(1..=most)
}

impl Load {
    /// The tenants of one of the outstanding calls and of its successors.
    pub(crate) fn tenants_of(&self, caller: u32) -> Tenants {
        Tenants {
            next: caller,
            step: self.outstanding,
            count: self.tenants,
        }
    }
}

pub(crate) struct Tenants {
    next: u32,
    step: u32,
    count: u32,
}

impl Tenants {
    pub(crate) fn take(&mut self) -> String {
        tenant(self.take_number())
    }

    pub(crate) fn take_number(&mut self) -> u32 {
        let number = self.next % self.count;
        self.next = number + self.step;
        number
    }
}

pub(crate) fn tenant(number: u32) -> String {
    format!("tenant-{number}")
}

/// What the callers saw.
#[derive(Serialize, Deserialize)]
pub(crate) struct Tally {
    /// Admissions and releases.
    pub(crate) operations: f64,
    pub(crate) seconds: f64,
    /// Of admissions.
    pub(crate) p50_us: f64,
    pub(crate) p99_us: f64,
}

/// Keeps one or more calls outstanding.
pub(crate) trait Caller: Send + 'static {
    /// Makes its calls once, and adds how long each admission took.
    fn round(
        &mut self,
        work: Work,
        latencies: &mut Vec<Duration>,
    ) -> impl Future<Output = anyhow::Result<()>> + Send;

    /// The calls that it has made without timing them, since it was last asked.
    fn take_untimed(&mut self) -> usize {
        0
    }
}

/// Callers that begin each round together.
pub(crate) struct InStep<C>(Vec<C>);

impl<C: Caller> Caller for InStep<C> {
    async fn round(&mut self, work: Work, latencies: &mut Vec<Duration>) -> anyhow::Result<()> {
        let rounds = self.0.iter_mut().map(|caller| async move {
            let mut own = Vec::new();
            caller.round(work, &mut own).await.map(|()| own)
        });
        latencies.extend(try_join_all(rounds).await?.into_iter().flatten());
        Ok(())
    }
}

/// The client's side of a trial.
pub(crate) async fn serve(load: &Load) -> anyhow::Result<()> {
    match &load.gate {
        Gate::Weir(gate) if gate.is_in_step => {
            serve_with(vec![InStep(gate.callers(load)?)], load).await
        }
        Gate::Weir(gate) => serve_with(gate.callers(load)?, load).await,
        Gate::Http(gate) => serve_with(gate.callers(load).await?, load).await,
        Gate::Valkey(gate) => serve_with(vec![gate.caller(load).await?], load).await,
    }
}

async fn serve_with(mut callers: Vec<impl Caller>, load: &Load) -> anyhow::Result<()> {
    let wait = || std::io::stdin().read_line(&mut String::new());
    repeat(&mut callers, load.work, load.seconds / 5.0, 1).await?;
    println!();
    wait()?;
    let tally = repeat(&mut callers, load.work, load.seconds, load.rounds).await?;
    println!("{}", serde_json::to_string(&tally)?);
    wait()?;
    Ok(())
}

async fn repeat(
    callers: &mut Vec<impl Caller>,
    work: Work,
    seconds: f64,
    rounds: u32,
) -> anyhow::Result<Tally> {
    let begun = Instant::now();
    let until = begun + Duration::try_from_secs_f64(seconds)?;
    let tasks = callers.drain(..).map(|mut caller| async move {
        let mut latencies = Vec::new();
        for _ in (0..).take_while(|round| *round < rounds || Instant::now() < until) {
            caller.round(work, &mut latencies).await?;
        }
        anyhow::Ok((caller, latencies))
    });
    let results = JoinSet::from_iter(tasks).join_all().await;
    let seconds = begun.elapsed().as_secs_f64();
    let (mut latencies_us, mut untimed) = (Vec::new(), 0);
    for result in results {
        let (mut caller, latencies) = result?;
        untimed += caller.take_untimed();
        callers.push(caller);
        latencies_us.extend(latencies.iter().map(|it| it.as_secs_f64() * 1e6));
    }
    let per_call = match work {
        Work::Admit | Work::AdmitModel => 1.0,
        Work::AdmitRelease | Work::AdmitRespond => 2.0,
    };
    Ok(Tally {
        operations: (latencies_us.len() + untimed) as f64 * per_call,
        seconds,
        p50_us: percentile(latencies_us.iter().copied(), 50),
        p99_us: percentile(latencies_us, 99),
    })
}

/// A client's process that has warmed up.
pub(crate) struct Trial {
    child: Child,
    lines: Lines<BufReader<ChildStdout>>,
    timeout: Duration,
}

/// The result of a trial. CPU times are per operation.
pub(crate) struct Sample {
    pub(crate) tally: Tally,
    pub(crate) client_us: f64,
    pub(crate) servers_us: Vec<f64>,
    pub(crate) log: Option<LogWrites>,
}

/// What Weir's logs took.
#[derive(Clone, Copy, Default)]
pub(crate) struct LogWrites {
    /// Of all shards.
    pub(crate) entries: f64,
    /// Of all nodes.
    pub(crate) syncs: f64,
}

impl Sample {
    pub(crate) fn ops_s(&self) -> f64 {
        self.tally.operations / self.tally.seconds
    }
}

impl Trial {
    pub(crate) async fn warm_up(client: &Program, load: &Load) -> anyhow::Result<Trial> {
        let mut child = client
            .command()
            .arg(serde_json::to_string(load)?)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .with_context(|| format!("starting {client:?}"))?;
        let lines = BufReader::new(child.stdout.take().context("no pipe")?).lines();
        let timeout = PATIENCE + Duration::from_secs_f64(load.seconds);
        let mut trial = Trial {
            child,
            lines,
            timeout,
        };
        trial.line().await?;
        Ok(trial)
    }

    /// Runs it, and measures the processes `servers` meanwhile.
    pub(crate) async fn run(mut self, servers: &[u32]) -> anyhow::Result<Sample> {
        let client = self.child.id().context("the client has ended")?;
        let cpu = || {
            anyhow::Result::<Vec<_>>::from_iter(
                [client].iter().chain(servers).copied().map(cpu_time),
            )
        };
        let before = cpu()?;
        self.child
            .stdin
            .as_mut()
            .context("no pipe")?
            .write_all(b"\n")
            .await?;
        let tally: Tally = serde_json::from_str(&self.line().await?)?;
        let both = cpu()?.into_iter().zip(before);
        let mut spent =
            both.map(|(after, before)| (after - before).as_secs_f64() * 1e6 / tally.operations);
        ensure!(self.child.wait().await?.success(), "the client failed");
        Ok(Sample {
            client_us: spent.next().unwrap_or_default(),
            servers_us: spent.collect(),
            tally,
            log: None,
        })
    }

    async fn line(&mut self) -> anyhow::Result<String> {
        let line = tokio::time::timeout(self.timeout, self.lines.next_line()).await;
        line.context("the client hangs")??
            .context("the client failed")
    }
}
