//! Plays recorded calls of a language model through the rules, in the simulation of a [`fleet`](crate::fleet).
//!
//! [`Trace::read`] turns a CSV file into calls. A [`Replay`] picks some minutes of several traces and makes a load of
//! them, in which each trace is a priority and each call has a caller of its own that waits for its wake.

mod csv_file;

use crate::fleet::loads::one_priority;
use crate::fleet::{
    Answers, Back, Cap, Dimension, Group, Load, MS, Output, Referee, SECOND, TracedCall,
};
use anyhow::{Result, bail, ensure};
use weir_admission::Micros;
use weir_admission::limits::{PERIOD_MIN, PRIORITIES_MAX, UNITS_MAX, WEIGHT_MAX};

const MINUTE: Micros = 60 * SECOND;

/// The calls of one file.
#[derive(Clone, Debug)]
pub struct Trace {
    /// The file, as the user named it.
    pub name: String,
    /// In the order of their times, which count from 1970.
    pub calls: Vec<TracedCall>,
}

/// How traces are played.
#[derive(Clone, Debug, clap::Args)]
pub struct Replay {
    /// The provider's cap, in input and output tokens a minute
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..=UNITS_MAX))]
    pub cap: u64,
    /// The first minute to play, counted from the minute of the earliest call
    #[arg(long, default_value_t = 0)]
    pub from_minute: u32,
    /// How many minutes to play [default: all]
    #[arg(long)]
    pub minutes: Option<u32>,
    /// The weights of the files' priorities, such as 9,1 [default: 1 for each]
    #[arg(long, value_delimiter = ',', value_parser = clap::value_parser!(u32).range(1..=i64::from(WEIGHT_MAX)))]
    pub weights: Vec<u32>,
    /// The bound on its output that each call names
    #[arg(long, default_value_t = 4_096)]
    pub max_tokens: u32,
    /// How long a call takes for each token of its output, in milliseconds
    #[arg(long, default_value_t = 30, value_parser = clap::value_parser!(u64).range(0..=1_000))]
    pub token_ms: u64,
    /// Shortens the trace, the calls and the provider's minute by this factor, but not the network's delays
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u64).range(1..=MINUTE / PERIOD_MIN))]
    pub speed: u64,
}

impl Replay {
    /// The load of these traces, the highest priority first. Its times are shorter by `speed`.
    ///
    /// # Errors
    /// If the settings do not suit the traces, or leave no call to play.
    pub fn load(&self, traces: &[Trace], referee: Referee) -> Result<Load> {
        let (files, weights) = (traces.len(), self.weights.len());
        ensure!(
            files <= PRIORITIES_MAX,
            "each file is a priority, and a target has at most {PRIORITIES_MAX}; join some of the {files} files"
        );
        ensure!(
            weights == 0 || weights == files,
            "--weights needs one number for each file, which makes {files}, but has {weights}"
        );
        let times = traces.iter().flat_map(|it| &it.calls).map(|call| call.at);
        let zero = times.clone().min().unwrap_or(0) / MINUTE * MINUTE;
        let from = zero + u64::from(self.from_minute) * MINUTE;
        let group = |(priority, trace)| self.group(priority, trace, from);
        let groups: Vec<_> = traces
            .iter()
            .enumerate()
            .map(group)
            .collect::<Result<_>>()?;
        if groups.iter().all(|group| group.callers == 0) {
            let last = times.max().unwrap_or(0).saturating_sub(zero) / MINUTE;
            bail!(
                "--from-minute and --minutes leave no call; the calls lie in minutes 0 to {last}"
            );
        }
        let cap = Cap {
            of: Dimension::Tokens,
            units: self.cap,
            per: MINUTE / self.speed,
        };
        Ok(Load {
            weights: (0..files)
                .map(|file| *self.weights.get(file).unwrap_or(&1))
                .collect(),
            referee: Some(referee),
            ..one_priority(cap, groups, 0..Micros::MAX)
        })
    }

    fn group(&self, priority: usize, trace: &Trace, from: Micros) -> Result<Group> {
        let until = self
            .minutes
            .map_or(Micros::MAX, |it| from + u64::from(it) * MINUTE);
        let chosen = trace
            .calls
            .iter()
            .filter(|call| (from..until).contains(&call.at));
        let played = |call: &TracedCall| TracedCall {
            at: (call.at - from) / self.speed,
            ..*call
        };
        let calls: Vec<_> = chosen.map(played).collect();
        let longest = calls.iter().map(|call| call.output).max().unwrap_or(0);
        ensure!(
            longest <= u64::from(self.max_tokens),
            "{:?} has a call with {longest} tokens of output; raise --max-tokens to that",
            trace.name
        );
        Ok(Group {
            priority,
            callers: calls.len(),
            back: Back::Woken,
            bounds: 0..=u64::from(self.max_tokens),
            service: 0..=0,
            answers: Some(Answers {
                output: Output::Traced(calls),
                per_token: self.token_ms * MS / self.speed,
            }),
            ..Group::default()
        })
    }
}
