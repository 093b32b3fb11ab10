//! `weir-chaos`: simulates clusters under faults, many at a time. `docs/internals/testing.md` describes its commands.
//!
//! Each command turns its arguments into cases, and a case is all that it takes to repeat a run. The `pool` runs each in
//! a process of its own, so that a panic ends only that one and no state passes from one to the next. The `summary` adds
//! up their reports, and prints for each failure the command that replays it.

/// `eprintln!` without its panic: a reader that has gone, such as `head`, is no failure of a run.
macro_rules! tell {
    ($($line:tt)*) => {{
        use std::io::Write as _;
        drop(writeln!(std::io::stderr(), $($line)*));
    }};
}

mod case;
mod commands;
mod mutants;
mod pool;
mod replay;
mod seeds;
mod summary;

use case::Case;
use clap::{Parser, Subcommand};
use seeds::Seeds;
use std::io::{self, Write};
use std::path::PathBuf;
use std::process::ExitCode;
use weir_chaos::world::Fault;

/// That of `weir`.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Not clap's 2, which means a violation of liveness here. It is `EX_USAGE` of sysexits.h.
const EXIT_USAGE: u8 = 64;
const EXIT_CODES: &str = "\
Exit codes:
   0  passed
   1  safety: something happened that never may
   2  liveness: the cluster did not recover in time
   3  crash: a panic, an endless loop, or a node that ended without a cause
   4  a wanted fault never took hold
  64  wrong arguments, or the runner itself could not work";
/// In the checkout that this program was built from.
const FAILED_SEEDS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/failed-seeds.txt");

/// Simulates whole Weir clusters under faults, a minute for each seed, and judges them.
#[derive(Parser)]
#[command(name = "weir-chaos", version, after_help = EXIT_CODES)]
struct Cli {
    #[command(subcommand)]
    command: Command,
    /// Simulations at a time, 1 to 1024. By default one for each processor.
    #[arg(long, global = true, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=1024))]
    jobs: Option<u16>,
    /// Print the summary as one JSON object. Progress stays on standard error.
    #[arg(long, global = true)]
    json: bool,
}

#[derive(Subcommand)]
enum Command {
    /// Run a range of seeds.
    #[command(group = case::newer_callers())]
    Run {
        /// N..M without M, N..=M with it, or one seed.
        #[arg(long, value_name = "N..M", default_value = "0..40")]
        seeds: Seeds,
        /// Faults for every seed, separated by commas, instead of those that it draws. A minute has room for about ten.
        #[arg(long, value_delimiter = ',')]
        faults: Vec<Fault>,
        /// Give every seed the callers whose bills are judged.
        #[arg(long)]
        bills: bool,
        /// Give every seed the customers who buy credit.
        #[arg(long)]
        credit: bool,
        /// Give every seed the calls that are routed among upstreams.
        #[arg(long)]
        routing: bool,
        /// Give the targets of these three all further features, instead of those that each seed draws.
        #[arg(long, requires = "callers")]
        mixed: bool,
        /// Where failing seeds are added.
        #[arg(long, value_name = "FILE", default_value = FAILED_SEEDS)]
        failed_seeds: PathBuf,
    },
    /// Run one seed and print what happened.
    Replay(replay::Args),
    /// Run seeds twice each, and compare all their bytes.
    Meta {
        /// Each with the faults that it draws; the first also with a killed leader.
        #[arg(long, value_name = "N..M", default_value = "0..4")]
        seeds: Seeds,
    },
    /// Plant each known bug, and show which checks catch it.
    Mutants {
        /// Tried in order, until one catches the bug.
        #[arg(long, value_name = "N..M", default_value = "0..50")]
        seeds: Seeds,
    },
    /// Run every scenario.
    Scenarios {
        /// For what the scripts leave open.
        #[arg(long, value_name = "N..M", default_value = "0")]
        seeds: Seeds,
    },
    /// Run every seed that has ever failed.
    Regressions {
        /// One seed on each line, with the options of `replay`.
        #[arg(long, value_name = "FILE", default_value = FAILED_SEEDS)]
        failed_seeds: PathBuf,
    },
    /// What the other commands run in a process of its own.
    #[command(hide = true)]
    Simulate(replay::Args),
}

fn main() -> ExitCode {
    let ran = match Cli::try_parse() {
        Ok(cli) => run(cli),
        Err(error) if error.use_stderr() => error.print().map(|()| EXIT_USAGE).map_err(Into::into),
        Err(help) => help.exit(),
    };
    ExitCode::from(ran.unwrap_or_else(|error| {
        tell!("error: {error:#}");
        EXIT_USAGE
    }))
}

fn run(cli: Cli) -> anyhow::Result<u8> {
    let pool = pool::Pool::new(cli.jobs);
    let summary = match cli.command {
        Command::Run {
            seeds,
            faults,
            bills,
            credit,
            routing,
            mixed,
            failed_seeds,
        } => {
            let cases = seeds.iter().map(|seed| Case {
                faults: faults.clone(),
                bills,
                credit,
                routing,
                mixed,
                ..Case::of(seed)
            });
            commands::run(&pool, cases, Some(&failed_seeds))?
        }
        Command::Replay(args) => replay::replay(&args, cli.json)?,
        Command::Meta { seeds } => commands::meta(&pool, &seeds)?,
        Command::Mutants { seeds } => mutants::hunt(&pool, &seeds)?,
        Command::Scenarios { seeds } => commands::scenarios(&pool, &seeds)?,
        Command::Regressions { failed_seeds } => {
            commands::run(&pool, case::read_all(&failed_seeds)?.into_iter(), None)?
        }
        Command::Simulate(args) => return replay::simulate(&args).map(|()| 0),
    };
    let text = if cli.json {
        serde_json::to_string(&summary)?
    } else {
        summary.to_string()
    };
    match writeln!(io::stdout(), "{text}") {
        Err(error) if error.kind() != io::ErrorKind::BrokenPipe => Err(error.into()),
        Ok(()) | Err(_) => Ok(summary.exit_code()),
    }
}
