//! Who calls which target, and how often.

use rand::Rng;
use rand::seq::IndexedRandom as _;
use std::f64::consts::TAU;
use std::time::Duration;

/// Demand swells and ebbs by this part of its mean, so that charts have a shape.
const SWELL: f64 = 0.3;
/// Seconds from one peak to the next.
const SWELL_EVERY_S: f64 = 150.0;

/// Calls of one kind, which arrive at random.
#[derive(Debug)]
pub(super) struct Flow {
    /// One of the targets in `policies.toml`.
    pub(super) target: &'static str,
    pub(super) priority: &'static str,
    /// The dimensions that the target counts.
    pub(super) dimensions: &'static [&'static str],
    /// The tenants, each with its part of the calls.
    tenants: &'static [(&'static str, u32)],
    /// The models, each with its part of the calls; empty for calls without that label.
    models: &'static [(&'static str, u32)],
    /// Mean number of calls a second.
    rate: f64,
    /// Mean size of a prompt.
    input_tokens: u64,
    pub(super) provider: Provider,
}

/// What answers a flow's calls.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Provider {
    /// Nothing is sent: the call only takes this long, on average.
    Pretended(Duration),
    /// Like `Pretended`, but the first call and then one in this many is answered with 429.
    Throttling(Duration, u64),
    /// The mock provider, over HTTP.
    Mock,
}

/// One call.
#[derive(Clone, Copy, Debug)]
pub(super) struct Job {
    pub(super) tenant: &'static str,
    pub(super) model: Option<&'static str>,
    /// The member of the tenant, where the target tells them apart.
    pub(super) user: Option<&'static str>,
    pub(super) input_tokens: u64,
    pub(super) output_tokens: u64,
    /// The call's duration as a multiple of the mean: 0.5 to 1.5.
    pub(super) slowness: f64,
}

const BOTH: &[(&str, u32)] = &[("large", 2), ("small", 3)];
const CHAT: &[&str] = &["requests", "input_tokens", "output_tokens"];
const QUICK: Duration = Duration::from_millis(150);
const STREAMED: Provider = Provider::Pretended(Duration::from_millis(1200));

/// The whole fleet: about 30 calls a second.
pub(super) const FLOWS: &[Flow] = &[
    Flow {
        target: "demo/assistant",
        priority: "interactive",
        dimensions: CHAT,
        tenants: &[
            ("acme", 5),
            ("globex", 3),
            ("initech", 2),
            ("umbrella", 2),
            ("hooli", 2),
        ],
        models: BOTH,
        rate: 6.5,
        input_tokens: 1_000,
        provider: STREAMED,
    },
    Flow {
        target: "demo/assistant",
        priority: "batch",
        dimensions: CHAT,
        tenants: &[("acme", 3), ("globex", 3), ("stark", 3)],
        models: BOTH,
        rate: 4.5,
        input_tokens: 2_000,
        provider: STREAMED,
    },
    Flow {
        target: "demo/assistant",
        priority: "background",
        dimensions: CHAT,
        tenants: &[("wayne", 2), ("initech", 1)],
        models: &[("small", 1)],
        rate: 2.0,
        input_tokens: 2_000,
        provider: STREAMED,
    },
    Flow {
        target: "demo/agents",
        priority: "default",
        dimensions: &["requests", "input_tokens", "output_tokens", "tokens"],
        tenants: &[("acme", 3), ("globex", 1), ("stark", 2)],
        models: BOTH,
        rate: 5.0,
        input_tokens: 600,
        provider: Provider::Mock,
    },
    Flow {
        target: "demo/embeddings",
        priority: "normal",
        dimensions: &["input_tokens"],
        tenants: &[("acme", 1), ("initech", 2), ("wayne", 1)],
        models: &[],
        rate: 9.0,
        input_tokens: 1_500,
        provider: Provider::Pretended(QUICK),
    },
    Flow {
        target: "demo/video",
        priority: "normal",
        dimensions: &["requests", "output_tokens"],
        tenants: &[("acme", 1), ("umbrella", 1)],
        models: &[("video", 1)],
        rate: 1.0,
        input_tokens: 100,
        provider: Provider::Pretended(Duration::from_secs(4)),
    },
    Flow {
        target: "demo/search",
        priority: "normal",
        dimensions: &["requests"],
        tenants: &[("globex", 2), ("hooli", 1)],
        models: &[],
        rate: 2.0,
        input_tokens: 20,
        provider: Provider::Throttling(QUICK, 40),
    },
    Flow {
        target: super::customers::TARGET,
        priority: "normal",
        dimensions: &["input_tokens", "output_tokens"],
        tenants: &[("acme", 4), ("umbrella", 1), ("hooli", 1)],
        models: &[("large", 1)],
        rate: 2.0,
        input_tokens: 1_000,
        provider: STREAMED,
    },
];

impl Job {
    /// The longest answer that a call allows.
    pub(super) const OUTPUT_TOKENS_MAX: u64 = 400;

    /// The call's cost in a dimension, if its answer has this length.
    pub(super) fn units(&self, dimension: &str, output_tokens: u64) -> u64 {
        match dimension {
            "input_tokens" => self.input_tokens,
            "output_tokens" => output_tokens,
            "tokens" => self.input_tokens + output_tokens,
            _ => 1,
        }
    }
}

impl Flow {
    /// The time until the next call, when the fleet has run for `age`.
    pub(super) fn pause(&self, age: Duration, random: &mut impl Rng) -> Duration {
        let swell = 1.0 + SWELL * (TAU * age.as_secs_f64() / SWELL_EVERY_S).sin();
        // Exponential, but without the long pauses that would leave a page empty.
        let drawn = -random.random_range(0.05..1.0_f64).ln();
        Duration::from_secs_f64(drawn / (self.rate * swell))
    }

    pub(super) fn job(&self, random: &mut impl Rng) -> Job {
        let mut pick = |names: &[(&'static str, u32)]| {
            let picked = names.choose_weighted(random, |it| it.1);
            picked.ok().map(|it| it.0)
        };
        Job {
            tenant: pick(self.tenants).unwrap_or_default(),
            model: pick(self.models),
            user: pick(super::customers::members_at(self.target)),
            input_tokens: random.random_range(self.input_tokens / 4..=self.input_tokens * 7 / 4),
            output_tokens: random.random_range(50..=Job::OUTPUT_TOKENS_MAX),
            slowness: random.random_range(0.5..1.5),
        }
    }
}
