//! Plays recorded calls through the rules in simulated time, and prints 429s, use and waits as Markdown.

use clap::Parser;
use std::io::Write;
use std::path::PathBuf;
use std::process::ExitCode;
use weir_admission::{Kind, Rules};
use weir_benches::fleet::{Counts, Figures, GroupFigures, Referee, SECOND};
use weir_benches::trace::{Replay, Trace};

/// Plays recorded calls of a language model through Weir's rules, against a provider with a cap on tokens.
///
/// The policy has that cap and default settings. Time is simulated, so the figures are the same on every machine.
#[derive(Parser)]
#[command(name = "replay")]
struct Arguments {
    /// CSV files with the columns TIMESTAMP, ContextTokens and GeneratedTokens. Each is a priority, the highest first
    #[arg(required = true)]
    files: Vec<PathBuf>,
    #[command(flatten)]
    replay: Replay,
    /// When the provider counts output; each gets a row
    #[arg(long, value_delimiter = ',', default_value = "arrival,produced,end")]
    counts: Vec<Counts>,
    /// The provider has a token bucket instead of a sliding window
    #[arg(long)]
    bucket: bool,
    /// The seconds of pause that the provider asks for with a 429 [default: none]
    #[arg(long)]
    retry_after: Option<u16>,
    /// The version of the rules
    #[arg(long, value_parser = rules, default_value_t = Rules::NEWEST)]
    rules: Rules,
    /// Decides the delays of the network
    #[arg(long, default_value_t = 1)]
    seed: u64,
}

fn rules(text: &str) -> Result<Rules, String> {
    let known = text.parse().ok().and_then(Rules::from_number);
    known.ok_or_else(|| format!("the versions are 1 to {}", Rules::NEWEST))
}

fn main() -> ExitCode {
    match run(&Arguments::parse()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error:#}");
            ExitCode::FAILURE
        }
    }
}

fn run(arguments: &Arguments) -> anyhow::Result<()> {
    let traces = arguments.files.iter().map(|path| Trace::read(path));
    let traces = traces.collect::<anyhow::Result<Vec<_>>>()?;
    let kind = if arguments.bucket {
        Kind::Bucket
    } else {
        Kind::Sliding
    };
    let retry_after = arguments
        .retry_after
        .map(|seconds| u64::from(seconds) * SECOND / arguments.replay.speed);
    let mut out = std::io::stdout();
    for (number, &counts) in arguments.counts.iter().enumerate() {
        let load = arguments.replay.load(
            &traces,
            Referee {
                kind,
                counts,
                retry_after,
            },
        )?;
        if number == 0 {
            let waits =
                (1..=traces.len()).map(|file| format!(" file {file}: wait p50, p95, p99, s |"));
            let waits: String = waits.collect();
            writeln!(
                out,
                "| output is counted | sent | rejected | 429s % | cap used % while calls wait |{waits}"
            )?;
            writeln!(out, "|---{}|", "|--:".repeat(4 + traces.len()))?;
        }
        let seen = load.run(arguments.rules, arguments.seed);
        writeln!(
            out,
            "| {} | {} |",
            counts.name(),
            cells(&seen, arguments.replay.speed).join(" | ")
        )?;
    }
    Ok(())
}

/// Waits are in the seconds of the trace, at any `speed`.
fn cells(seen: &Figures, speed: u64) -> Vec<String> {
    let sent: usize = seen.groups.iter().map(|group| group.calls).sum();
    let percent = |share: Option<f64>, decimals: usize| {
        share.map_or("-".into(), |share| format!("{:.decimals$}", 100.0 * share))
    };
    let waits = |group: &GroupFigures| {
        let waits = [group.wait_p50, group.wait_p95, group.wait_p99];
        waits
            .map(|wait| format!("{:.2}", (wait * speed) as f64 / SECOND as f64))
            .join(", ")
    };
    let totals = [
        sent.to_string(),
        seen.rejected.to_string(),
        percent((sent > 0).then_some(seen.throttled), 2),
        percent(seen.used_while_waiting, 1),
    ];
    totals
        .into_iter()
        .chain(seen.groups.iter().map(waits))
        .collect()
}
