//! Overloads three nodes tenfold for two minutes: how much is still decided, how long a light client waits, and how
//! much memory it takes.
//!
//! `cargo bench -p weir-chaos --bench overload -- --seconds 120 --times 10` measures `target/dist/weir`, or
//! `$WEIR_BIN`, on loopback. Clients and nodes share the machine, so nodes on separate machines do better.
#![allow(
    clippy::print_stdout,
    reason = "a program that prints what it measured"
)]

use anyhow::Context;
use std::time::{Duration, Instant};
use tokio::task::JoinHandle;
use weir_chaos::load::overload::{Load, Loaded, Pace, Results};
use weir_chaos::optimized_program;
use weir_kit::stats::percentile;

const PEAK_SECONDS: u64 = 10;
/// Fails if the nodes are not back to normal after this.
const NORMAL_WITHIN: Duration = Duration::from_secs(60);
/// Number of memory measurements during the overload.
const SAMPLES: u64 = 8;

struct Plan {
    seconds: u64,
    times: u64,
}

fn plan() -> anyhow::Result<Plan> {
    let mut plan = Plan {
        seconds: 120,
        times: 10,
    };
    let mut args = std::env::args().skip(1);
    while let Some(arg) = args.next() {
        let mut number = || -> anyhow::Result<u64> {
            let value = args.next().context("a value is missing")?;
            value.parse().with_context(|| format!("{arg} {value}"))
        };
        match arg.as_str() {
            "--seconds" => plan.seconds = number()?.max(SAMPLES),
            "--times" => plan.times = number()?,
            // cargo passes this to every bench.
            "--bench" => {}
            other => anyhow::bail!("unknown argument {other}"),
        }
    }
    Ok(plan)
}

fn start(load: Load) -> JoinHandle<anyhow::Result<Results>> {
    tokio::spawn(load.run_in_thread())
}

/// CPU use of all nodes together, in total and per decided and released ask.
fn spent(cpu: Duration, seconds: u64, decided: u64) -> String {
    let processors = cpu.as_secs_f64() / seconds as f64;
    let each = cpu.as_secs_f64() * 1e6 / decided.max(1) as f64;
    format!("{processors:.2} CPUs, {each:.1} us per decided and released ask")
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> anyhow::Result<()> {
    let plan = plan()?;
    let loaded = Loaded::start(&optimized_program()).await?;
    let load = |name, sessions, pace, seconds| loaded.load(name, sessions, pace, seconds);
    let closed = |outstanding| Pace::Closed { outstanding };
    let mebibytes = || anyhow::Ok(loaded.resident_bytes()? / (1024 * 1024));

    start(load("warm", 4, closed(512), 3)).await??;
    let alone = start(load("alone", 1, closed(16), PEAK_SECONDS)).await??;
    println!("light session alone: {}", alone.summary(PEAK_SECONDS));
    let begun = loaded.cpu_time()?;
    let peak = start(load("peak", 4, closed(512), PEAK_SECONDS)).await??;
    let peak_cpu = loaded.cpu_time()?.saturating_sub(begun);
    println!("peak: {}", peak.summary(PEAK_SECONDS));
    let at_peak = mebibytes()?;

    let per_second = peak.decided / PEAK_SECONDS * plan.times;
    let begun = loaded.cpu_time()?;
    let over = start(load("over", 24, Pace::Open { per_second }, plan.seconds));
    let light = start(load("light", 1, closed(16), plan.seconds));
    let mut memory = Vec::new();
    for _ in 0..SAMPLES {
        tokio::time::sleep(Duration::from_secs(plan.seconds / SAMPLES)).await;
        memory.push(mebibytes()?);
    }
    let (over, light) = (over.await??, light.await??);
    let over_cpu = loaded.cpu_time()?.saturating_sub(begun);
    println!(
        "over, {per_second} offered/s: {}",
        over.summary(plan.seconds)
    );
    println!("light session meanwhile: {}", light.summary(plan.seconds));
    let goodput = over.decided * PEAK_SECONDS * 100 / (peak.decided * plan.seconds).max(1);
    println!("goodput: {goodput} % of peak");
    let both = over.decided + light.decided;
    println!(
        "nodes at peak: {}",
        spent(peak_cpu, PEAK_SECONDS, peak.decided)
    );
    println!(
        "nodes under overload: {}",
        spent(over_cpu, plan.seconds, both)
    );
    println!("memory of the leader: {at_peak} MiB at the peak, then {memory:?} MiB");
    println!(
        "releases refused: {}",
        over.releases_overloaded + light.releases_overloaded
    );

    let (begun, normal_us) = (
        Instant::now(),
        percentile(alone.decision_us.iter().copied(), 95),
    );
    loop {
        let after = start(load("after", 1, closed(16), 1)).await??;
        if after.overloaded + after.unanswered == 0
            && percentile(after.decision_us.iter().copied(), 95) <= normal_us * 2
        {
            break;
        }
        anyhow::ensure!(
            begun.elapsed() < NORMAL_WITHIN,
            "not back to normal in {NORMAL_WITHIN:?}"
        );
    }
    println!(
        "back to normal, within a factor of 2, after {:.1?}",
        begun.elapsed()
    );
    Ok(())
}
