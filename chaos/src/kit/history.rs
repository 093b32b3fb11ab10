//! The record of a run: every call as seen by its caller and by the provider.
//!
//! Times are in microseconds since the start of the run, from the monotonic clock of the one process that makes the
//! calls, so they can be compared.

use std::collections::BTreeMap;

/// Units per dimension.
pub type Costs = BTreeMap<String, u64>;

/// Identifies a grant: shard, index of its log entry, offset in the entry.
pub type GrantName = (u32, u64, u32);

/// Everything recorded for one target in a run.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct History {
    /// Each logical call once, in any order.
    pub calls: Vec<Call>,
    /// Times of all answers from the cluster, in order.
    pub answers_us: Vec<u64>,
}

/// One logical call.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Call {
    /// Its admission id, unique within the run.
    pub admission: String,
    /// Time of the first ask.
    pub asked_us: u64,
    /// Each arrival at the provider.
    pub arrivals: Vec<Arrival>,
    /// How it ended.
    pub end: End,
}

/// One arrival at the provider.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Arrival {
    /// The attempt it belongs to, as numbered by its caller.
    pub attempt: u64,
    /// When it arrived.
    pub at_us: u64,
    /// Why it was sent.
    pub basis: Basis,
    /// What it costs at the provider.
    pub costs: Costs,
}

/// Why a call was sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Basis {
    /// A known grant.
    Grant(GrantName),
    /// A grant whose id the client library does not reveal.
    Granted,
    /// Ungated: sent without a decision.
    Ungated,
}

/// How a logical call ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum End {
    /// Sent, answered and released.
    Served,
    /// The caller stopped asking, for example at its deadline.
    GivenUp,
    /// The cluster rejected it for good.
    Rejected,
    /// Still asking when the run ended, this many microseconds after the first ask.
    Waiting {
        /// See above.
        for_us: u64,
    },
}

impl History {
    /// All arrivals, ordered by time.
    pub fn arrivals(&self) -> Vec<&Arrival> {
        let mut arrivals: Vec<_> = self.calls.iter().flat_map(|call| &call.arrivals).collect();
        arrivals.sort_by_key(|arrival| arrival.at_us);
        arrivals
    }

    /// The longest time from `since_us` to `until_us` without an answer from the cluster: its start and length, in
    /// microseconds.
    pub fn longest_silence_us(&self, since_us: u64, until_us: u64) -> (u64, u64) {
        let inside = self.answers_us.iter().copied();
        let inside = inside.filter(|at| (since_us..until_us).contains(at));
        let mut last = since_us;
        let mut longest = (since_us, 0);
        for at in inside.chain([until_us]) {
            let silence = at.saturating_sub(last);
            if silence > longest.1 {
                longest = (last, silence);
            }
            last = at;
        }
        longest
    }
}
