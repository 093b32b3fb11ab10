//! One simulation, and its story.

use crate::case::Case;
use crate::pool;
use crate::summary::Summary;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use std::io::{self, Write};
use tracing_subscriber::EnvFilter;
use tracing_subscriber::fmt::format::Writer;
use weir_chaos::world;

/// Processor time after which a simulation counts as an endless loop, in seconds. One takes a few.
const CPU_SECONDS_MAX: u64 = 300;

/// What to run, and what to tell of it.
#[derive(clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    case: Case,
    /// Also print every operation of the callers and every entry of the logs.
    #[arg(long)]
    verbose: bool,
    /// Also print the log lines of nodes and clients that pass this filter, such as weir_raft=debug.
    #[arg(long, value_name = "FILTER", value_parser = |text: &str| EnvFilter::try_new(text).map(|_| text.to_owned()))]
    log: Option<String>,
    /// Print the plan and the timeline, as `replay` always does.
    #[arg(long, hide = true)]
    tell: bool,
}

/// Has a case simulated and told: on standard output, or on standard error if the other is for JSON.
pub(crate) fn replay(args: &Args, json: bool) -> anyhow::Result<Summary> {
    let mut arguments = vec!["--tell".to_owned()];
    arguments.extend(args.verbose.then(|| "--verbose".to_owned()));
    arguments.extend(args.log.iter().map(|filter| format!("--log={filter}")));
    let told = if json {
        io::stderr().into()
    } else {
        io::stdout().into()
    };
    let mut summary = Summary::default();
    summary.add(
        &args.case,
        pool::simulate_with(&args.case, &arguments, told)?,
    );
    Ok(summary)
}

/// Simulates a case in this process. The report goes to standard output, all else to standard error.
pub(crate) fn simulate(args: &Args) -> anyhow::Result<()> {
    let allowed = getrlimit(Resource::Cpu);
    let current = Some(CPU_SECONDS_MAX.min(allowed.current.unwrap_or(u64::MAX)));
    setrlimit(Resource::Cpu, Rlimit { current, ..allowed })?;
    if let Some(bug) = args.case.bug {
        bug.plant();
    }
    let plan = args.case.plan();
    if args.tell {
        tell!("{plan}");
        start_log(args.log.as_deref());
    }
    let run = world::run(&plan, weir_clock::set);
    if args.verbose {
        drop(tell_all(&run));
    }
    Ok(serde_json::to_writer(io::stdout(), &run.report)?)
}

/// Prints what callers saw and what replicas applied, in order of time.
fn tell_all(run: &world::Run) -> io::Result<()> {
    let mut lines = [run.record.lines(), run.logs.lines()].concat();
    lines.sort_by_key(|(at_us, _)| *at_us);
    let mut out = io::BufWriter::new(io::stderr());
    writeln!(out, "\nWhat callers saw and replicas applied:")?;
    for (at_us, line) in lines {
        writeln!(out, " {:6.3} {line}", at_us as f64 / 1e6)?;
    }
    out.flush()
}

/// Prints the timeline while it is made, so that a panic leaves what led to it.
fn start_log(filter: Option<&str>) {
    // turmoil's span names the host. Its events come while it cannot be asked for the time.
    let filter = format!(
        "{},weir_chaos=info,turmoil=off,turmoil::sim=info",
        filter.unwrap_or("off")
    );
    let time: fn(&mut Writer<'_>) -> std::fmt::Result = |to| match turmoil::sim_elapsed() {
        Some(now) => write!(to, " {:6.3}", now.as_secs_f64()),
        None => Ok(()),
    };
    tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_writer(io::stderr)
        .log_internal_errors(false)
        .with_timer(time)
        .with_ansi(false)
        .with_level(false)
        .with_target(false)
        .init();
}
