//! `history`: past use of a target.

use crate::ctl::args::parse_duration;
use crate::ctl::show::{self, By, Range};
use crate::ctl::unknown::Reference;
use crate::ctl::when::{self, When};
use crate::ctl::{CtlError, Form};
use clap::Args;
use std::io::{IsTerminal, stdout};
use std::time::Duration;
use weir_client::{Client, Error, History};
use weir_node::admin::targets::summary::dimensions;
use weir_node::exit::Exit;
use weir_proto::v1 as wire;

/// Default step lengths in seconds. The shortest is chosen that needs at most `STEPS_SHOWN` steps.
const STEPS_S: [u64; 8] = [60, 300, 900, 3_600, 10_800, 21_600, 43_200, 86_400];
const STEPS_SHOWN: u64 = 60;

#[derive(Clone, Debug, Args)]
pub(in crate::ctl) struct HistoryArgs {
    /// The target. Removed targets keep their history.
    target: String,
    /// Start: how long ago (90m), or a minute in UTC (2026-11-30T13:45).
    #[arg(long, value_parser = when::parse, default_value = "1h", value_name = "WHEN")]
    from: When,
    /// End: how long ago, or a minute in UTC. Default: now.
    #[arg(
        long,
        value_parser = when::parse,
        default_value = "0s",
        hide_default_value = true,
        value_name = "WHEN"
    )]
    to: When,
    /// Length of a time step in whole minutes, for example 5m. Default: chosen to show at most 60 steps.
    #[arg(long, value_parser = parse_duration)]
    step: Option<Duration>,
    /// Show only this tenant.
    #[arg(long, default_value = "", hide_default_value = true)]
    tenant: String,
    /// Show only this priority.
    #[arg(long, default_value = "", hide_default_value = true)]
    priority: String,
    /// One row per tenant or priority.
    #[arg(long, value_enum)]
    by: Option<By>,
    /// Draw admitted and deferred calls as bars, with the current cap as a mark.
    #[arg(long, conflicts_with = "by")]
    plot: bool,
    /// Draw the use of this dimension instead of calls.
    #[arg(long, requires = "plot")]
    dimension: Option<String>,
}

impl HistoryArgs {
    /// The target and the priority that the arguments name, which may have existed only in the past.
    pub(in crate::ctl) fn reference(&self) -> Reference {
        Reference::Priority {
            target: self.target.clone(),
            priority: self.priority.clone(),
        }
    }
}

pub(in crate::ctl) async fn history(
    client: &Client,
    args: HistoryArgs,
    form: Form,
) -> Result<(String, Exit), CtlError> {
    let range = range(&args, when::now_s())?;
    let history = client.read_history(&range.query()).await?;
    // A partial history is not a success.
    let exit = if history.missing_nodes.is_empty() {
        Exit::Success
    } else {
        Exit::Unavailable
    };
    if args.plot && form == Form::Json {
        let flags = match args.dimension {
            Some(_) => "--plot and --dimension have",
            None => "--plot has",
        };
        eprintln!("warning: {flags} no effect on JSON; for a plot, use --output table");
    }
    if !args.plot || form == Form::Json {
        return Ok((show::history(&range, &history, form), exit));
    }
    let policy = match client.get_target(&range.target).await {
        Ok(target) => target.policy.unwrap_or_default(),
        Err(Error::TargetUnknown { .. }) => wire::Policy::default(),
        Err(error) => return Err(error.into()),
    };
    if let Some(dimension) = &args.dimension
        && !counts(&policy, &history, dimension)
    {
        let target = &range.target;
        let unknown = format!("target {target:?} has no use of dimension {dimension:?}");
        return Err(CtlError::Usage(unknown));
    }
    let paper = show::Paper {
        width: show::Paper::width_of_terminal(),
        colors: stdout().is_terminal()
            && std::env::var_os("NO_COLOR").is_none_or(|value| value.is_empty()),
    };
    let text = show::plot(&range, &history, &policy, args.dimension.as_deref(), paper);
    Ok((text, exit))
}

/// True if a limit counts the dimension, or did within the history.
fn counts(policy: &wire::Policy, history: &History, dimension: &str) -> bool {
    let mut points = history.points.iter();
    dimensions(policy).contains(dimension)
        || points.any(|point| point.charged.contains_key(dimension))
}

/// The range, extended to whole steps.
fn range(args: &HistoryArgs, now_s: u64) -> Result<Range, CtlError> {
    let (from_s, to_s) = (args.from.unix_s(now_s), args.to.unix_s(now_s));
    if from_s >= to_s {
        return Err(CtlError::usage("--to must be after --from"));
    }
    let step_s = match args.step {
        Some(step) if step.subsec_nanos() == 0 && step.as_secs() > 0 => step.as_secs(),
        Some(_) => return Err(CtlError::usage("--step must be whole minutes")),
        None => {
            let fits = |step: &&u64| (to_s - from_s).div_ceil(**step) <= STEPS_SHOWN;
            STEPS_S.iter().find(fits).copied().unwrap_or(86_400)
        }
    };
    if !step_s.is_multiple_of(60) {
        return Err(CtlError::usage("--step must be whole minutes"));
    }
    // Include the current minute, even in its first second.
    let end_s = match args.to {
        When::Ago(_) => to_s.saturating_add(1),
        When::At(_) => to_s,
    };
    Ok(Range {
        target: args.target.clone(),
        tenant: args.tenant.clone(),
        priority: args.priority.clone(),
        from_s: from_s - from_s % step_s,
        to_s: end_s.div_ceil(60) * 60,
        step_s,
        by: args.by,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Parser;

    #[derive(Debug, Parser)]
    struct Line {
        #[command(flatten)]
        args: HistoryArgs,
    }

    /// 13:46:30, half a minute before the end of the current minute.
    const NOW: u64 = 1_796_046_390;

    fn parsed_range(arguments: &[&str]) -> Result<(u64, u64, u64), String> {
        parsed_range_at(NOW, arguments)
    }

    fn parsed_range_at(now_s: u64, arguments: &[&str]) -> Result<(u64, u64, u64), String> {
        let line = Line::try_parse_from([&["history", "a/x"], arguments].concat());
        let range = range(&line.map_err(|error| error.to_string())?.args, now_s);
        let range = range.map_err(|error| error.to_string())?;
        Ok((range.from_s, range.to_s, range.step_s))
    }

    #[test]
    fn ranges_are_whole_steps() {
        let end = NOW + 30;
        assert_eq!(parsed_range(&[]), Ok((end - 3_660, end, 60)));
        assert_eq!(parsed_range_at(end - 1, &[]), Ok((end - 3_660, end, 60)));
        assert_eq!(parsed_range_at(end, &[]), Ok((end - 3_600, end + 60, 60)));
        let day = parsed_range(&["--from", "1d"]).unwrap();
        assert_eq!(day, (NOW - 86_400 - (NOW - 86_400) % 3_600, end, 3_600));
        let fixed = [
            "--from",
            "2026-11-30T12:00",
            "--to",
            "2026-11-30T13:00",
            "--step",
            "5m",
        ];
        assert_eq!(
            parsed_range(&fixed),
            Ok((1_796_040_000, 1_796_043_600, 300))
        );
        for wrong in [
            &["--from", "1h", "--to", "2h"][..],
            &["--step", "90s"],
            &["--step", "0s"],
            &["--step", "500ms"],
            &["--plot", "--by", "tenant"],
            &["--dimension", "tokens"],
            &["--from", "yesterday"],
        ] {
            assert!(parsed_range(wrong).is_err(), "{wrong:?}");
        }
    }
}
