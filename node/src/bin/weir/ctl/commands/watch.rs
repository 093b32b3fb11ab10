//! `watch`: live rates and queues, sampled repeatedly.

use crate::ctl::args::parse_duration;
use crate::ctl::progress::Progress;
use crate::ctl::show::{self, Seen};
use crate::ctl::{CtlError, Form};
use clap::Args;
use std::collections::BTreeMap;
use std::io::{IsTerminal, Write as _, stdout};
use std::time::Duration;
use tokio::time::{Instant, MissedTickBehavior, interval};
use weir_client::{Client, TargetList};
use weir_node::admin::targets::summary::Activity;
use weir_node::exit::Exit;
use weir_node::signals;
use weir_proto::v1 as wire;

/// Shortest and longest sampling interval: each sample lists all targets of every leader.
const INTERVAL_MIN: Duration = Duration::from_millis(200);
/// See [`INTERVAL_MIN`].
const INTERVAL_MAX: Duration = Duration::from_secs(3_600);

#[derive(Clone, Debug, Args)]
pub(in crate::ctl) struct WatchArgs {
    /// Only targets whose name begins with this. Default: all.
    #[arg(default_value = "", hide_default_value = true)]
    prefix: String,
    /// Refresh interval, 200ms to 1h.
    #[arg(long, value_parser = parse_interval, default_value = "2s")]
    interval: Duration,
    /// Show one interval and exit.
    #[arg(long)]
    once: bool,
}

fn parse_interval(text: &str) -> Result<Duration, String> {
    let interval = parse_duration(text)?;
    if (INTERVAL_MIN..=INTERVAL_MAX).contains(&interval) {
        Ok(interval)
    } else {
        Err("must be 200ms to 1h".into())
    }
}

/// The state of all targets at one moment.
pub(in crate::ctl) struct Sample {
    at: Instant,
    targets: BTreeMap<String, wire::Target>,
    /// Leader of each shard that has one.
    leaders: BTreeMap<u32, u64>,
    missing_shards: Vec<u32>,
}

pub(in crate::ctl) async fn run(
    client: &Client,
    args: WatchArgs,
    form: Form,
) -> Result<(String, Exit), CtlError> {
    let first = {
        let _progress = Progress::start("the cluster");
        sample(client, &args.prefix).await?
    };
    let mut ticks = interval(args.interval);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    // The first tick completes immediately.
    ticks.tick().await;
    if args.once {
        ticks.tick().await;
        let seen = between(&first, &sample(client, &args.prefix).await?);
        return Ok((show::watched(&seen, form), exit_of(&seen)));
    }
    let screen = form == Form::Table && stdout().is_terminal();
    let watching = async {
        let mut last = first;
        loop {
            ticks.tick().await;
            match sample(client, &args.prefix).await {
                Ok(next) => {
                    let text = show::watched(&between(&last, &next), form);
                    if print(&text, screen).is_err() {
                        // The reader closed the pipe.
                        return;
                    }
                    last = next;
                }
                // Keep trying: rates then cover the time since the last successful sample.
                Err(error) => eprintln!("error: {error}"),
            }
        }
    };
    tokio::select! {
        () = watching => {}
        () = signals::stop() => {}
    }
    Ok((String::new(), Exit::Success))
}

fn print(text: &str, screen: bool) -> std::io::Result<()> {
    let mut out = stdout().lock();
    if screen {
        // Move the cursor to the top left and clear the screen.
        write!(out, "\x1b[H\x1b[2J")?;
    }
    write!(out, "{text}")?;
    out.flush()
}

/// A view that lacks a shard is not a success.
fn exit_of(seen: &Seen) -> Exit {
    if seen.missing_shards.is_empty() {
        Exit::Success
    } else {
        Exit::Unavailable
    }
}

async fn sample(client: &Client, prefix: &str) -> Result<Sample, CtlError> {
    let TargetList {
        targets,
        missing_shards,
    } = client.list_targets().await?;
    let routes = client.routes().await?.routes.into_iter();
    Ok(Sample {
        at: Instant::now(),
        targets: targets
            .into_iter()
            .filter(|target| target.name.starts_with(prefix))
            .map(|target| (target.name.clone(), target))
            .collect(),
        leaders: routes
            .filter(|route| route.leader != 0)
            .map(|route| (route.shard, route.leader))
            .collect(),
        missing_shards,
    })
}

fn between(last: &Sample, next: &Sample) -> Seen {
    let rows = next.targets.values().map(|target| {
        let leader = next.leaders.get(&target.shard).copied();
        Activity::between(last.targets.get(&target.name), target, leader)
    });
    Seen {
        elapsed: next.at.saturating_duration_since(last.at),
        rows: rows.collect(),
        missing_shards: next.missing_shards.clone(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample_of(at: Instant, counts: &[(&str, u64)]) -> Sample {
        let target = |(name, count): &(&str, u64)| {
            let priority = |admitted| wire::PriorityUse {
                admitted,
                throttled: 1,
                ..wire::PriorityUse::default()
            };
            let target = wire::Target {
                name: (*name).into(),
                shard: 1,
                priorities: vec![priority(*count), priority(7)],
                ..wire::Target::default()
            };
            ((*name).to_owned(), target)
        };
        Sample {
            at,
            targets: counts.iter().map(target).collect(),
            leaders: [(1, 3)].into(),
            missing_shards: Vec::new(),
        }
    }

    #[test]
    fn rates_cover_the_time_between_two_samples() {
        let start = Instant::now();
        let last = sample_of(start, &[("again", 50), ("gone", 1), ("known", 10)]);
        let later = start + Duration::from_secs(2);
        let next = sample_of(later, &[("again", 5), ("known", 25), ("new", 9)]);
        let seen = between(&last, &next);
        let rows: Vec<_> = seen
            .rows
            .iter()
            .map(|row| {
                (
                    row.target.name.as_str(),
                    row.admitted,
                    row.throttled,
                    row.leader,
                )
            })
            .collect();
        assert_eq!(
            rows,
            [
                ("again", 0, 0, Some(3)),
                ("known", 15, 0, Some(3)),
                ("new", 0, 0, Some(3))
            ]
        );
        assert_eq!(seen.elapsed, Duration::from_secs(2));
    }

    #[test]
    fn intervals_are_bounded() {
        assert_eq!(parse_interval("200ms"), Ok(INTERVAL_MIN));
        for wrong in ["199ms", "2h", "2", ""] {
            assert!(parse_interval(wrong).is_err(), "{wrong:?}");
        }
    }
}
