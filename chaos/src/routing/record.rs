//! What the upstreams have counted and invoiced, and what the service was told. Times are microseconds of simulated time.

use std::collections::BTreeMap;

/// The side of a run that the service and its upstreams see.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Traffic {
    /// Each version of the policy that the operator has begun to put, as the terms of its upstreams.
    pub revisions: Vec<BTreeMap<&'static str, Terms>>,
    /// How many of them the cluster has acknowledged.
    pub acknowledged: usize,
    /// Every call that has reached an upstream, in order. No call does so twice.
    pub arrivals: Vec<Arrival>,
    /// How often a call could not connect.
    pub failed_connections: u64,
    /// The calls that have reached no upstream.
    pub given_up: u64,
    /// The upper bounds in tokens of those, and of the calls that went out ungated. Each may have a grant that nobody has heard of.
    pub unheard_tokens_max: u64,
    /// The answers that no valid ask may get.
    pub wrong_answers: Vec<String>,
    /// The ledger after the last call; `None` if a request was never answered.
    pub ledger: Option<Vec<Row>>,
    /// The calls that may run at once at [`WITH_SLOTS`](super::WITH_SLOTS), if that has a limit.
    pub slots: Option<u64>,
    /// The micro-USD that the tenants' credit counts just after the ledger was read, if they have credit.
    pub credit_used: Option<u64>,
}

/// What an upstream allows in a period, and what it charges.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Terms {
    /// Its cap on the calls that reach it.
    pub requests: u64,
    /// Its cap on the tokens that it serves.
    pub tokens: u64,
    /// The price of a token, in pico-USD.
    pub price: u64,
}

/// A call at an upstream.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Arrival {
    /// The upstream's name.
    pub upstream: &'static str,
    /// The call's id.
    pub call: String,
    /// When it arrived.
    pub at_us: u64,
    /// When it was answered, or its caller stopped waiting.
    pub ended_us: u64,
    /// Its upper bound.
    pub tokens_max: u64,
    /// The tokens that it has used; `None` if the upstream hung.
    pub served: Option<u64>,
    /// True if it went out in an outage, to an upstream that its client has drawn.
    pub is_ungated: bool,
    /// The upstream's terms. There are several if they have changed since the call's first ask, since any of those may have
    /// been in force at its grant. There are none if the policy has lacked the upstream all that time.
    /// An ungated call has all later ones too, and the target's for a policy that lacks the upstream.
    pub terms: Vec<Terms>,
}

/// The row of one call in the ledger.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Row {
    /// The call's id.
    pub call: String,
    /// The number of calls that the row claims to have.
    pub bookings: u64,
    /// What it adds up to.
    pub pico_usd: i128,
}

impl Arrival {
    /// True if its upstream's invoice can have this amount for it. Nobody learns what a call has cost that was never answered,
    /// so any estimate up to its bound is right for that.
    pub fn may_cost(&self, pico_usd: i128) -> bool {
        self.terms.iter().any(|terms| match self.served {
            Some(tokens) => pico_usd == i128::from(tokens * terms.price),
            None => (0..=i128::from(self.tokens_max * terms.price)).contains(&pico_usd),
        })
    }
}

impl Traffic {
    /// How often each thing has happened, if it has.
    pub fn counts(&self) -> BTreeMap<String, u64> {
        let hung = self.arrivals.iter().filter(|it| it.served.is_none());
        let hung = hung.count() as u64;
        let ungated = self.arrivals.iter().filter(|it| it.is_ungated);
        let counts = [
            ("routed-call-served", self.arrivals.len() as u64 - hung),
            ("routed-call-timed-out", hung),
            ("routed-call-ungated", ungated.count() as u64),
            ("routed-call-given-up", self.given_up),
            ("upstream-unreachable", self.failed_connections),
            (
                "upstreams-changed",
                self.acknowledged.saturating_sub(1) as u64,
            ),
        ];
        let happened = counts.into_iter().filter(|(_, count)| *count > 0);
        happened
            .map(|(name, count)| (name.to_owned(), count))
            .collect()
    }
}
