//! Races Weir against a gate on one Valkey primary, with real processes on loopback. Needs Linux.
//!
//! Absolute figures say more about the machine than about either system, so each command compares things that ran side by
//! side, and prints Markdown. `docs/performance.md` has the results.
//!
//! The unit of measurement is a trial ([`load`]): callers in a closed loop, in a process of their own, so that their CPU
//! time can be told from the servers'. [`weir`], [`http`] and [`valkey`] are the kinds of caller. A [`cluster`] of Weir or a
//! Valkey server runs through many trials, and idles between them. [`tools`] builds or installs the programs.
//!
//! | command | measures |
//! |---|---|
//! | none, `targets` ([`speed`]) | throughput, latency and CPU time of each case, in rounds that run every case once |
//! | [`binding`] | prepaid calls under a cap that binds: its fullest window, its use, and the shares |
//! | [`failover`] | the gap after a `kill -9`, and the calls that were lost or charged twice in it |
//! | [`scale`] | how CPU time depends on shards and nodes |
//! | [`scale::grow`] | what more nodes gain under even and skewed load, by the busiest node's CPU time |
//! | [`threads`] | the CPU time of each of a leader's threads, and so what more cores can gain |
//! | [`quiet`] | the CPU time of idle nodes, and the time to apply many targets |
//! | [`counts`] | instructions, allocations and copied bytes per admission, which do not depend on the machine's load |
//! | [`decision`] | a deferral in the rules alone, among few and many tenants |

mod binding;
mod cluster;
mod counts;
mod decision;
mod failover;
mod load;
mod quiet;
mod report;
mod scale;
mod speed;
mod threads;
mod tools;
mod valkey;
mod weir;

use clap::{Parser, Subcommand};
use tokio::signal::unix::{SignalKind, signal};

/// The same as the nodes'.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Races three nodes of Weir against a gate on one Valkey primary. Without a command, measures their speed.
///
/// Builds Weir and installs what else it needs, unless WEIR_BIN, VALKEY_BIN, VALGRIND_BIN or PYTHON_BIN name the
/// programs. Data goes to TMPDIR, which should be on the disk that is to be measured. A missed target is no error.
#[derive(Parser)]
#[command(name = "race", args_conflicts_with_subcommands = true)]
struct Arguments {
    #[command(subcommand)]
    command: Option<Command>,
    #[command(flatten)]
    speed: speed::Plan,
}

#[derive(Subcommand)]
enum Command {
    /// Measures just what the targets for speed compare; then, unless the output is JSON, runs `binding`
    Targets {
        #[command(flatten)]
        rounds: speed::Rounds,
        #[command(flatten)]
        binding: binding::Plan,
    },
    /// Floods a cap with prepaid calls of three tenants, and checks its windows and shares
    Binding(binding::Plan),
    /// Times a deferral among few and many tenants, in this process
    Decision(decision::Plan),
    /// Kills Weir's leader and Valkey's primary under load
    Failover(failover::Plan),
    /// Measures CPU time by shards and leaders, fits a model, and checks it on a larger cluster
    Scale(scale::Plan),
    /// Measures what a cluster gains when it grows, by the CPU time of its busiest node
    Grow(scale::grow::Plan),
    /// Measures the CPU time of each thread of a leader
    Threads(threads::Plan),
    /// Measures idle nodes, and `weir ctl apply` of many targets
    Quiet(quiet::Plan),
    /// Counts instructions, allocations and copied bytes under Valgrind
    Counts(counts::Plan),
    /// Counts what prices add to a leader's instructions for a release with a response
    Pricing(counts::pricing::Plan),
    /// The client's process of a trial
    #[command(hide = true)]
    Load { json: String },
    /// The process in which decisions are counted
    #[command(hide = true)]
    Decide { built: u32, applied: u32 },
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> anyhow::Result<()> {
    let arguments = Arguments::parse();
    let mut terminate = signal(SignalKind::terminate())?;
    let mut hangup = signal(SignalKind::hangup())?;
    // Returning drops the servers, which ends them and removes their data.
    tokio::select! {
        result = run(arguments) => result,
        _ = tokio::signal::ctrl_c() => anyhow::bail!("interrupted"),
        _ = terminate.recv() => anyhow::bail!("terminated"),
        _ = hangup.recv() => anyhow::bail!("hung up"),
    }
}

async fn run(arguments: Arguments) -> anyhow::Result<()> {
    match arguments.command {
        None => speed::run(arguments.speed.cases(), &arguments.speed.rounds).await,
        Some(Command::Targets { rounds, binding }) => {
            speed::run(speed::targets::cases(), &rounds).await?;
            if rounds.json {
                return Ok(());
            }
            binding::run(&binding).await
        }
        Some(Command::Binding(plan)) => binding::run(&plan).await,
        Some(Command::Decision(plan)) => decision::run(&plan),
        Some(Command::Failover(plan)) => failover::run(&plan).await,
        Some(Command::Scale(plan)) => scale::run(&plan).await,
        Some(Command::Grow(plan)) => scale::grow::run(&plan).await,
        Some(Command::Threads(plan)) => threads::run(&plan).await,
        Some(Command::Quiet(plan)) => quiet::run(&plan).await,
        Some(Command::Counts(plan)) => counts::run(&plan).await,
        Some(Command::Pricing(plan)) => counts::pricing::run(&plan).await,
        Some(Command::Load { json }) => load::serve(&serde_json::from_str(&json)?).await,
        Some(Command::Decide { built, applied }) => decision::admit_batches(built, applied),
    }
}
