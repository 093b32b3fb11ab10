//! Arguments of the demo, and the settings shared by both runs.

use super::fleet::workload::Workload;
use super::limits::{SECONDS_MAX, SECONDS_MIN, WINDOW_MAX, WINDOW_MIN};
use super::provider::window::WindowKind;
use super::provider::{ProviderConfig, ProviderCounts};
use std::ops::Range;
use std::time::Duration;
use tokio::time::Instant;

/// `weir demo`.
#[derive(Clone, Debug, clap::Args)]
pub struct DemoArgs {
    /// Print one JSON object instead of tables.
    #[arg(long)]
    pub(crate) json: bool,
    /// Duration of each of the two runs in seconds, including warm-up.
    #[arg(long, default_value_t = 50, value_parser = clap::value_parser!(u64).range(SECONDS_MIN..=SECONDS_MAX))]
    pub(crate) seconds: u64,
    /// Length of the provider's window, for example 10s or 1500ms.
    #[arg(long, default_value = "10s", value_parser = parse_window)]
    pub(crate) window: Duration,
    /// How the provider's window advances.
    #[arg(long, value_enum, default_value_t = WindowKind::Sliding)]
    pub(crate) kind: WindowKind,
    /// Which tokens the provider counts; the policy says the same.
    #[arg(long, value_enum, default_value_t = ProviderCounts::Use)]
    pub(crate) provider_counts: ProviderCounts,
    /// Do not kill the leader half way.
    #[arg(long)]
    pub(crate) keep_leader: bool,
    /// Number of nodes: 1, 3 or 5. A single node cannot survive the loss of its leader.
    #[arg(long, default_value_t = 3, value_parser = parse_nodes)]
    pub(crate) nodes: usize,
    /// Seed for prompts, completions, service times and timers.
    #[arg(long, default_value_t = 7)]
    pub(crate) seed: u64,
}

fn parse_nodes(text: &str) -> Result<usize, String> {
    match text.parse() {
        Ok(nodes @ (1 | 3 | 5)) => Ok(nodes),
        Ok(_) | Err(_) => Err("must be 1, 3 or 5".into()),
    }
}

fn parse_window(text: &str) -> Result<Duration, String> {
    let (digits, unit) = text.split_at(
        text.find(|c: char| !c.is_ascii_digit())
            .unwrap_or(text.len()),
    );
    let number: u64 = digits
        .parse()
        .map_err(|_| "must be a number with s or ms".to_owned())?;
    let window = match unit {
        "s" | "" => Duration::from_secs(number),
        "ms" => Duration::from_millis(number),
        _ => return Err("must end in s or ms".into()),
    };
    if (WINDOW_MIN..=WINDOW_MAX).contains(&window) {
        Ok(window)
    } else {
        Err(format!("must be {WINDOW_MIN:?} to {WINDOW_MAX:?}"))
    }
}

/// The settings shared by both runs.
#[derive(Clone, Debug)]
pub(crate) struct Plan {
    /// The load.
    pub(crate) workload: Workload,
    /// The provider. Each run starts a new one, with counters at zero.
    pub(crate) provider: ProviderConfig,
    /// Duration of a run.
    pub(crate) seconds: u64,
    /// Warm-up, not measured: one window, since a fresh provider grants its first cap at once, but at most a
    /// third of the run.
    pub(crate) warm_seconds: u64,
    /// Whether the leader is killed half way.
    pub(crate) kill_leader: bool,
}

/// The provider's cap on calls per second: 60 as in the paper.
const CALLS_PER_S: u64 = 60;
/// The provider's cap on tokens per second: 200 per call as in the paper. Calls use about 160, so requests bind.
const TOKENS_PER_S: u64 = 12_000;

impl Plan {
    /// Describes the runs to the user.
    pub(crate) fn words(&self) -> String {
        let window_s = self.provider.window.as_secs_f64();
        format!(
            "A mock provider allows {} calls and {} tokens in {} of {window_s} s. {} workflows of six \
             tenants in three priorities (5:3:2) call it from {} slots: {} s with retries only, then {} s \
             through a cluster, as two fleets with a provider each: one is woken, the other sleeps on timers. \
             During the first run, the providers of two more fleets halve their limit: one fleet has typed caps, and for \
             the other they are followed from the responses. Meanwhile, one of two upstreams of further calls dies \
             and comes back.",
            self.provider.cap_requests,
            self.provider.cap_tokens,
            match self.provider.kind {
                WindowKind::Sliding => "any window",
                WindowKind::Fixed => "fixed windows",
            },
            self.workload.workflows(),
            self.workload.workers * self.workload.slots,
            self.seconds,
            self.seconds,
        )
    }

    /// The plan for the given arguments.
    pub(crate) fn new(args: &DemoArgs) -> Plan {
        let per_window = |per_s: u64| {
            let millis = u64::try_from(args.window.as_millis()).unwrap_or(u64::MAX);
            per_s.saturating_mul(millis) / 1_000
        };
        let provider = ProviderConfig {
            cap_requests: per_window(CALLS_PER_S),
            cap_tokens: per_window(TOKENS_PER_S),
            window: args.window,
            kind: args.kind,
            counts: args.provider_counts,
            rejected_counts: true,
            latency: (Duration::from_millis(50), Duration::from_millis(150)),
            completion_percent: (10, 70),
            halves_after: None,
            seed: args.seed,
        };
        let warm_seconds = provider.window_s().min(args.seconds / 3);
        let workload = Workload::cross_priority(args.seed);
        Plan {
            workload,
            provider,
            seconds: args.seconds,
            warm_seconds,
            kill_leader: !args.keep_leader,
        }
    }

    /// The measured seconds.
    pub(crate) fn span(&self) -> Range<usize> {
        let second = |s: u64| usize::try_from(s).unwrap_or(usize::MAX);
        second(self.warm_seconds)..second(self.seconds)
    }

    /// The second at which a provider halves its limit: a quarter into the measured time, which leaves most of it for
    /// what follows.
    pub(crate) fn halving_second(&self) -> u64 {
        self.warm_seconds + (self.seconds - self.warm_seconds).div_ceil(4)
    }

    /// The middle of the measured time.
    pub(crate) fn half_way(&self, epoch: Instant) -> Instant {
        let half = Duration::from_secs(self.seconds + self.warm_seconds) / 2;
        epoch + half
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Parser;

    #[derive(Parser)]
    struct Typed {
        #[command(flatten)]
        demo: DemoArgs,
    }

    fn typed(flags: &str) -> Result<Plan, clap::Error> {
        let words = std::iter::once("demo").chain(flags.split_whitespace());
        Ok(Plan::new(&Typed::try_parse_from(words)?.demo))
    }

    #[test]
    fn the_default_run_takes_one_to_two_minutes() {
        let plan = typed("").unwrap();
        assert!((60..=120).contains(&(plan.seconds * 2)));
        assert_eq!(
            (plan.provider.cap_requests, plan.provider.cap_tokens),
            (600, 120_000)
        );
        assert_eq!(plan.span(), 10..50);
        assert_eq!(plan.halving_second(), 20);
        assert!(plan.kill_leader);
    }

    #[test]
    fn caps_scale_with_the_window_and_warm_up_is_at_most_a_third() {
        let plan = typed("--window 1500ms --seconds 12 --kind fixed --keep-leader").unwrap();
        assert_eq!(
            (plan.provider.cap_requests, plan.provider.cap_tokens),
            (90, 18_000)
        );
        assert_eq!(plan.span(), 2..12);
        assert!(!plan.kill_leader);
        assert_eq!(typed("--window 60 --seconds 30").unwrap().span(), 10..30);
        let epoch = Instant::now();
        assert_eq!(plan.half_way(epoch) - epoch, Duration::from_secs(7));
    }

    #[test]
    fn invalid_flags_are_refused() {
        for flags in [
            "--window 999ms",
            "--window 601s",
            "--window 5m",
            "--window s",
            "--window 99999999999999999999s",
            "--seconds 5",
            "--seconds 3001",
            "--kind bucket",
            "--nodes 2",
        ] {
            assert!(typed(flags).is_err(), "{flags}");
        }
    }
}
