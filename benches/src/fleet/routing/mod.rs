//! Callers of a target with several upstreams, around the real rules, in virtual time.
//!
//! A [`Load`] names the upstreams and the [tenants](Tenant), and a [`Setting`] how the calls are made. `run.rs` plays them and
//! records where and when each call has started. The figures in `seen.rs` come from that record alone, and [`cases`] has the
//! loads of the benchmark `routing`. The upstreams serve every call, and the policy has their caps.

pub mod cases;
mod run;
mod seen;

pub use seen::Seen;

use super::SECOND;
use std::ops::Range;
use weir_admission::Micros;

const MINUTE: Micros = 60 * SECOND;
/// The turns of a conversation.
const TURNS: u64 = 12;
/// The tokens of its first turn, and how many more each further turn has.
const TURN_TOKENS: (u64, u64) = (4_000, 1_000);
/// The mean tokens of any other call.
const CALL_TOKENS: u64 = 800;

/// An upstream's caps in a minute.
#[derive(Clone, Copy, Debug)]
pub struct Caps {
    /// Requests.
    pub requests: u64,
    /// Tokens.
    pub tokens: u64,
}

/// When a tenant's calls come.
#[derive(Clone, Copy, Debug)]
pub enum Demand {
    /// At random, this many in a minute, whether or not earlier ones have started.
    PerMinute(u64),
    /// This many always wait.
    Backlog(u64),
    /// This many conversations go on at once. The next turn comes 4 to 16 s after the last has started.
    Conversations(u64),
}

/// One tenant's calls.
#[derive(Clone, Copy, Debug)]
pub struct Tenant {
    /// When they come.
    pub demand: Demand,
    /// The weight of the tenant, or of its priority.
    pub weight: u32,
    /// The position of the only upstream that they can reach; `None` if they reach all.
    pub pinned: Option<usize>,
}

/// How calls are made.
#[derive(Clone, Copy, Debug, Default)]
pub struct Setting {
    /// True if callers do not route, but draw an upstream by its capacity and name it in the label `provider`.
    pub draws: bool,
    /// True if a call names only its input and an upper bound.
    pub estimates: bool,
    /// True if each tenant has a priority of its own, with the tenant's weight.
    pub has_priorities: bool,
    /// True if nobody is woken. Callers then sleep for as long as they are told, and up to 50 ms more.
    pub sleeps: bool,
}

/// A target and its callers.
#[derive(Clone, Debug)]
pub struct Load {
    /// The upstreams.
    pub upstreams: Vec<Caps>,
    /// The tenants.
    pub tenants: Vec<Tenant>,
    /// How they call.
    pub setting: Setting,
    /// How long a call may wait, if that is bounded.
    pub deadline: Option<Micros>,
    /// The policy's key of this name.
    pub affinity_wait: Micros,
    /// The time that is judged. The run goes on for another minute, so that its last calls can start.
    pub judged: Range<Micros>,
}

impl Load {
    /// Plays the load.
    ///
    /// # Panics
    /// If the rules refuse its policy or an ask, or break an invariant.
    pub fn run(&self, seed: u64) -> Seen {
        Seen {
            load: self.clone(),
            calls: run::run(self, seed),
        }
    }

    /// The most calls of this mean size that all upstreams together allow in a minute.
    fn capacity(&self, mean_tokens: f64) -> f64 {
        let requests: u64 = self.upstreams.iter().map(|it| it.requests).sum();
        let tokens: u64 = self.upstreams.iter().map(|it| it.tokens).sum();
        (requests as f64).min(tokens as f64 / mean_tokens)
    }
}

/// One call, and what has become of it.
#[derive(Clone, Copy, Debug)]
struct RoutedCall {
    /// The position of its tenant.
    tenant: usize,
    arrives: Micros,
    /// Its input and its output.
    tokens: u64,
    output: u64,
    /// The hash of its conversation, or 0.
    conversation: u64,
    /// The position of the only upstream that it may use.
    pinned: Option<usize>,
    /// The number of its next ask.
    ask: u32,
    start: Option<Start>,
}

#[derive(Clone, Copy, Debug)]
struct Start {
    at: Micros,
    upstream: usize,
    /// The tokens that the upstream still had from an earlier turn.
    cached: u64,
}
