//! The record of a run: every call as seen by its caller and by the provider.
//!
//! Times are in microseconds since the start of the run. All callers share one clock, so their times can be compared:
//! that of the one process that makes the calls, or simulated time. Only [`Arrival::at_us`] may be from another.

use std::collections::BTreeMap;
use weir_client::Mode;

/// Units per dimension.
pub type Costs = BTreeMap<String, u64>;

/// Identifies a grant: shard, index of its log entry, offset in the entry.
pub type GrantName = (u32, u64, u32);

/// Everything recorded of the calls of a run.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct History {
    /// Each logical call once, in the order of their first asks.
    pub calls: Vec<RecordedCall>,
    /// Times of all answers from the cluster, in order. A simulation records whole replies instead.
    pub answers_us: Vec<u64>,
}

/// One logical call.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecordedCall {
    /// Its admission id, unique within the run.
    pub admission: String,
    /// What it calls.
    pub target: String,
    /// Who is charged.
    pub tenant: String,
    /// The outage mode of its client, if the run judges what the client library does in outages.
    pub mode: Option<Mode>,
    /// Time of the first ask.
    pub asked_us: u64,
    /// Each arrival at the provider.
    pub arrivals: Vec<Arrival>,
    /// How it ended.
    pub end: End,
    /// True if the library gave up on the whole call, and said that nothing has happened.
    pub is_refused: bool,
}

/// One arrival at the provider.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Arrival {
    /// The attempt it belongs to, as numbered by its caller.
    pub attempt: u64,
    /// When it left its caller.
    pub sent_us: u64,
    /// When it arrived, by the provider's clock.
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
    /// Still asking when the run ended.
    Waiting {
        /// Microseconds from the first ask until then.
        for_us: u64,
    },
}

impl RecordedCall {
    /// A call that has just begun to ask.
    pub fn new(admission: &str, target: &str, tenant: &str, asked_us: u64) -> RecordedCall {
        RecordedCall {
            admission: admission.to_owned(),
            target: target.to_owned(),
            tenant: tenant.to_owned(),
            mode: None,
            asked_us,
            arrivals: Vec::new(),
            end: End::Waiting { for_us: 0 },
            is_refused: false,
        }
    }
}

impl History {
    /// Every arrival with its call, in the order of the calls.
    pub fn arrivals(&self) -> impl Iterator<Item = (&RecordedCall, &Arrival)> {
        let calls = self.calls.iter();
        calls.flat_map(|call| call.arrivals.iter().map(move |arrival| (call, arrival)))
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
