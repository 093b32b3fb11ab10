//! A fleet that always wants more than its provider allows, around the real rules, in virtual time.
//!
//! The provider (`provider.rs`) has limits that change, customers that bypass Weir, and bad days. Workers pass its
//! responses on, and some of them lie. [`cases`] has these situations, each with the figures that it should reach. All
//! figures come from what the provider saw. A [`FirstCall`] is a provider that does not state its period (`dialect.rs`),
//! and whose window is under way when the calls begin.

mod cases;
mod dialect;
mod phases;
mod provider;
mod run;

pub use cases::{Case, cases};
pub use dialect::Dialect;
pub use phases::FirstCall;

use super::SECOND;
use std::ops::Range;
use weir_admission::{Micros, ProviderWindow, Response, Rules, Verdict};

/// The usual period of limits.
const MINUTE: Micros = 60 * SECOND;
/// When things change.
const CHANGE: Micros = 3 * MINUTE;
/// The mean tokens of a call, a fifth of which are output.
const CALL_TOKENS: u64 = 1_000;
/// The usual limit in tokens: ten calls a second.
const LIMIT: u64 = 600 * CALL_TOKENS;

/// A value at each time.
type OverTime<T> = fn(Micros) -> T;

/// A provider, a policy and the workers between them.
#[derive(Clone, Debug)]
pub struct Load {
    /// How the provider counts.
    pub window: ProviderWindow,
    /// The version of the rules that decides.
    pub rules: Rules,
    /// The period of all its limits.
    period: Micros,
    /// When its first fixed window ends; `None` for any time.
    first_reset: Option<Micros>,
    /// The headers in which it writes its limits; `None` if the rules get readings that state the period.
    dialect: Option<Dialect>,
    /// Its limit in tokens at each time.
    limit: OverTime<u64>,
    /// Its other limits.
    others: &'static [(&'static str, u64)],
    /// What others use at each time, as a part of the limit.
    outside: OverTime<f64>,
    /// Which responses have readings.
    headers: Headers,
    retry_after: bool,
    /// Whether a 429 names its dimension.
    names_dimension: bool,
    /// The verdict of the percentage of calls that fail at a time, whatever the load.
    failure: OverTime<Option<(Verdict, u64)>>,
    /// What it does beyond the tokens that it can work off in a period.
    capacity: Option<(OverTime<u64>, Excess)>,
    /// The median time to a response.
    latency: Micros,
    /// The `start_cap` in tokens; `None` for a policy without limits.
    start_cap: Option<u64>,
    share: u32,
    slow_after: Option<Micros>,
    /// Models, each with limits of its own: the first has the load's, and each further one half of the one before.
    models: usize,
    /// Weights of the priorities.
    weights: &'static [u32],
    /// Whether callers know only bounds of their output.
    estimates: bool,
    workers: u64,
    /// What the first worker makes of its responses, which come at once.
    lie: Option<fn(&mut Response)>,
    /// The time that the figures are about.
    pub judged: Range<Micros>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Headers {
    All,
    In429s,
    None,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Excess {
    /// Calls wait, and those that wait too long are worthless.
    Queued,
    /// Calls are refused as overload.
    Shed,
}

/// What a provider has seen in the judged time.
#[derive(Clone, Copy, Debug, Default)]
pub struct Figures {
    /// Percentage of calls that were refused or too slow.
    pub failed: f64,
    /// Their number.
    pub failed_calls: f64,
    /// The calls that got a 429 in the whole run, also before the judged time.
    pub throttled_calls: f64,
    /// What was served, in percent of what the tightest limit left us. More than 100 is taken from others, or from
    /// what a bucket held.
    pub used: f64,
    /// Percentage of the calls of others that were refused.
    pub outside_failed: f64,
    /// The largest distance of a priority's part of the tokens from its part of the weights, in points.
    pub unfairness: f64,
}

impl Load {
    /// The means over some seeds.
    ///
    /// # Panics
    /// If an ask is refused, or the rules break an invariant.
    pub fn run(&self, seeds: &[u64]) -> Figures {
        let runs: Vec<_> = seeds.iter().map(|seed| run::run(self, *seed)).collect();
        let mean = |of: fn(&Figures) -> f64| runs.iter().map(of).sum::<f64>() / runs.len() as f64;
        Figures {
            failed: mean(|it| it.failed),
            failed_calls: mean(|it| it.failed_calls),
            throttled_calls: mean(|it| it.throttled_calls),
            used: mean(|it| it.used),
            outside_failed: mean(|it| it.outside_failed),
            unfairness: mean(|it| it.unfairness),
        }
    }
}
