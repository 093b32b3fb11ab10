//! Kills the leader of thousands of clients, each with its own connections, when all have a call to make: how long
//! until each is served, and what it costs the next leader.
//!
//! `cargo bench -p weir-chaos --bench reconnect -- --clients 10000` measures `target/dist/weir`, or `$WEIR_BIN`,
//! on loopback; `--files 256` limits the nodes' file descriptors. Clients and nodes share the machine, and with `--busy` a
//! thread spins for every core from the kill on.
#![allow(
    clippy::print_stdout,
    reason = "a program that prints what it measured"
)]

use anyhow::{Context, ensure};
use std::collections::BTreeMap;
use std::process::Stdio;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader, Lines};
use tokio::process::{Child, ChildStdin, ChildStdout, Command};
use tokio::time::Instant;
use weir_chaos::load::client_fleet::ClientFleet;
use weir_chaos::load::overload::{TARGET, policy};
use weir_chaos::optimized_program;
use weir_kit::stats::percentile;
use weir_kit::{Cluster, Spinners, cpu_time};

/// The clients share the machine with the nodes, so they should cost as little as they can.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Clients per process; each may have three connections.
const CLIENTS_PER_PROCESS: usize = 5_000;
/// The first calls are spread over this time per thousand clients.
const SPREAD_PER_THOUSAND: Duration = Duration::from_secs(1);

struct Plan {
    clients: usize,
    seconds: u64,
    files: Option<u32>,
    busy: bool,
    /// Set in a process of clients: its number, and the addresses of the cluster.
    part: Option<(usize, Vec<String>)>,
}

fn plan() -> anyhow::Result<Plan> {
    let mut plan = Plan {
        clients: 10_000,
        seconds: 60,
        files: None,
        busy: false,
        part: None,
    };
    let mut args = std::env::args().skip(1);
    while let Some(arg) = args.next() {
        let mut value = || args.next().context("a value is missing");
        match arg.as_str() {
            "--clients" => plan.clients = value()?.parse()?,
            "--seconds" => plan.seconds = value()?.parse()?,
            "--files" => plan.files = Some(value()?.parse()?),
            "--busy" => plan.busy = true,
            "--part" => {
                let number = value()?.parse()?;
                plan.part = Some((number, value()?.split(',').map(str::to_owned).collect()));
            }
            // cargo passes this to every bench.
            "--bench" => {}
            other => anyhow::bail!("unknown argument {other}"),
        }
    }
    Ok(plan)
}

/// One process of clients: makes the first calls, waits for the signal, makes the second calls, reports.
async fn part(number: usize, addresses: &[String], plan: &Plan) -> anyhow::Result<()> {
    let fleet = ClientFleet::new(addresses, plan.clients)?;
    let spread = SPREAD_PER_THOUSAND * u32::try_from(plan.clients)? / 1_000;
    let within = Duration::from_secs(plan.seconds);
    let first = fleet
        .call(TARGET, &format!("first.{number}"), spread, spread + within)
        .await;
    println!("{} unserved", first.unserved);
    signal().await?;
    let (begun, before) = (Instant::now(), fleet.counted());
    let second = fleet
        .call(TARGET, &format!("second.{number}"), Duration::ZERO, within)
        .await;
    let after = fleet.counted();
    println!("{}", micros(&second.after));
    println!("{}", micros(&fleet.connect_attempts_since(begun)));
    let counted = after
        .iter()
        .zip(before)
        .map(|(after, before)| after - before);
    println!("{:?}", counted.collect::<Vec<_>>());
    // Keeps the connections open until the nodes have been measured.
    signal().await?;
    Ok(())
}

/// Waits for a line from the parent process.
async fn signal() -> anyhow::Result<()> {
    let received = tokio::task::spawn_blocking(|| std::io::stdin().read_line(&mut String::new()));
    received.await??;
    Ok(())
}

fn micros(durations: &[Duration]) -> String {
    let all: Vec<String> = durations
        .iter()
        .map(|it| it.as_micros().to_string())
        .collect();
    all.join(" ")
}

/// A process of clients, as its parent sees it.
struct Part {
    child: Child,
    input: ChildStdin,
    output: Lines<BufReader<ChildStdout>>,
}

impl Part {
    fn start(
        number: usize,
        clients: usize,
        cluster: &Cluster,
        plan: &Plan,
    ) -> anyhow::Result<Part> {
        let mut child = Command::new(std::env::current_exe()?)
            .args(["--clients", &clients.to_string()])
            .args(["--seconds", &plan.seconds.to_string()])
            .args([
                "--part",
                &number.to_string(),
                &cluster.addresses().join(","),
            ])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .kill_on_drop(true)
            .spawn()?;
        let input = child.stdin.take().context("no stdin")?;
        let output = BufReader::new(child.stdout.take().context("no stdout")?).lines();
        Ok(Part {
            child,
            input,
            output,
        })
    }

    async fn next_line(&mut self) -> anyhow::Result<String> {
        self.output
            .next_line()
            .await?
            .context("a process of clients ended")
    }

    async fn durations(&mut self) -> anyhow::Result<Vec<Duration>> {
        let line = self.next_line().await?;
        let micros = line.split_ascii_whitespace().map(str::parse::<u64>);
        micros.map(|it| Ok(Duration::from_micros(it?))).collect()
    }
}

/// Resource use of a node.
#[derive(Clone, Copy, Debug)]
struct Usage {
    cpu: Duration,
    mebibytes: u64,
    files: usize,
    open: u64,
    closed: Closed,
}

/// Connections closed at the limit, by reason.
#[derive(Clone, Copy, Debug)]
struct Closed {
    full: u64,
    unused: u64,
    idle: u64,
}

async fn usage(cluster: &Cluster, id: u64) -> anyhow::Result<Usage> {
    let (node, metrics) = (cluster.node(id)?, cluster.host(id).metrics().await?);
    let sum = |name, labels: &str| metrics.sum(name, labels).unwrap_or(0.0) as u64;
    let closed = |reason| {
        let labels = format!("port=\"client\",reason=\"{reason}\"");
        sum("weir_closed_connections_total", &labels)
    };
    Ok(Usage {
        cpu: cpu_time(node.pid())?,
        mebibytes: node.resident_bytes()? / (1024 * 1024),
        files: node.open_files()?,
        open: sum("weir_connections", "port=\"client\""),
        closed: Closed {
            full: closed("full"),
            unused: closed("unused"),
            idle: closed("idle"),
        },
    })
}

async fn usage_of_all(cluster: &Cluster, ids: &[u64]) -> anyhow::Result<BTreeMap<u64, Usage>> {
    let mut usages = BTreeMap::new();
    for id in ids {
        usages.insert(*id, usage(cluster, *id).await?);
    }
    Ok(usages)
}

fn print_times(name: &str, of: usize, sorted: &[Duration]) {
    let [p50, p99, last] = [50, 99, 100].map(|rank| percentile(sorted.iter().copied(), rank));
    println!(
        "{name}: {} of {of}; p50 {p50:.2?}, p99 {p99:.2?}, last {last:.2?}",
        sorted.len()
    );
}

fn print_node(id: u64, was: &Usage, now: &Usage) {
    println!(
        "node {id}: {:.2?} of CPU time, {} -> {} MiB, {} -> {} files, {} -> {} connections; closed: {} full, {} \
         unused, {} idle",
        now.cpu.saturating_sub(was.cpu),
        was.mebibytes,
        now.mebibytes,
        was.files,
        now.files,
        was.open,
        now.open,
        now.closed.full - was.closed.full,
        now.closed.unused - was.closed.unused,
        now.closed.idle - was.closed.idle
    );
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> anyhow::Result<()> {
    let plan = plan()?;
    if let Some((number, addresses)) = &plan.part {
        return part(*number, addresses, &plan).await;
    }
    // One shard, so that one node leads for all clients.
    let mut cluster = Cluster::new(optimized_program(), 1)?;
    if let Some(files) = plan.files {
        cluster.limit_files(files);
    }
    cluster.start().await?;
    cluster.client()?.put_target(TARGET, policy(), None).await?;
    let leader = cluster.leader(TARGET).await?;
    let mut parts = Vec::new();
    let mut left = plan.clients;
    while left > 0 {
        let clients = left.min(CLIENTS_PER_PROCESS);
        parts.push(Part::start(parts.len(), clients, &cluster, &plan)?);
        left -= clients;
    }
    for part in &mut parts {
        println!("clients are connected: {}", part.next_line().await?);
    }
    for (id, usage) in usage_of_all(&cluster, &cluster.ids()).await? {
        let role = if id == leader { "leads" } else { "follows" };
        println!("node {id} {role}: {usage:?}");
    }
    let others: Vec<u64> = cluster
        .ids()
        .into_iter()
        .filter(|id| *id != leader)
        .collect();
    let before = usage_of_all(&cluster, &others).await?;
    let _spinners = plan.busy.then(Spinners::start);
    cluster.take(leader)?.kill().await?;
    for part in &mut parts {
        part.input.write_all(b"go\n").await?;
    }
    let (mut served, mut attempts, mut asks) = (Vec::new(), Vec::new(), Vec::new());
    for part in &mut parts {
        served.append(&mut part.durations().await?);
        attempts.append(&mut part.durations().await?);
        asks.push(part.next_line().await?);
    }
    served.sort_unstable();
    attempts.sort_unstable();
    print_times("served", plan.clients, &served);
    print_times("connection attempts", plan.clients, &attempts);
    println!("asks, retries, suppressed retries, late answers, local deferrals: {asks:?}");
    for (id, now) in usage_of_all(&cluster, &others).await? {
        let was = before.get(&id).context("an unknown node")?;
        print_node(id, was, &now);
    }
    for part in &mut parts {
        part.input.write_all(b"end\n").await?;
        ensure!(
            part.child.wait().await?.success(),
            "a process of clients failed"
        );
    }
    // Checks that the cluster recovers.
    cluster.start().await
}
